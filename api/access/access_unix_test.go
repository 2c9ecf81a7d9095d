//go:build unix

package access

import (
	"errors"
	"path/filepath"
	"syscall"
	"testing"

	"holdfast/internal/secrets"
)

func TestOnlyRegularFilesAreRead(t *testing.T) {
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{pipe, "/dev/zero", t.TempDir()} {
		if _, err := LoadKeys(path); !errors.Is(err, ErrKeysFile) || !errors.Is(err, secrets.ErrNotRegular) {
			t.Errorf("keys: %v", err)
		}
		if _, err := LoadCertificate(path, path); !errors.Is(err, ErrCertificate) || !errors.Is(err, secrets.ErrNotRegular) {
			t.Errorf("a certificate: %v", err)
		}
	}
}
