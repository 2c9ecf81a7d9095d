package fleet

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestFindProgramPrefersNewestVersion(t *testing.T) {
	parent := t.TempDir()
	for _, version := range []string{"9", "15"} {
		dir := filepath.Join(parent, version, "bin")
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "holdfast-test-server"), []byte("#!/bin/sh\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	path, err := FindProgram("holdfast-test-server", "none", filepath.Join(parent, "*/bin"))
	if err != nil || path != filepath.Join(parent, "15", "bin", "holdfast-test-server") {
		t.Errorf("found %s, %v", path, err)
	}
	_, err = FindProgram("holdfast-no-such-server", "some-package", "")
	missing, ok := errors.AsType[*MissingError](err)
	if !ok || missing.Debian != "some-package" {
		t.Errorf("%v", err)
	}
}
