package platform

import (
	"math"
	"net"
	"path/filepath"
	"syscall"
	"testing"
)

func TestIsMatchesTheSystemsErrors(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, err = net.Listen("tcp", l.Addr().String())
	if !Is(err, syscall.EADDRINUSE) || Is(err, syscall.ENOSPC) {
		t.Errorf("misclassified: %v", err)
	}
}

func TestFreeBytes(t *testing.T) {
	dir := t.TempDir()
	if free := FreeBytes(dir); free == 0 || free == math.MaxUint64 {
		t.Errorf("%d bytes free", free)
	}
	if free := FreeBytes(filepath.Join(dir, "missing")); free != math.MaxUint64 {
		t.Errorf("%d bytes free in a missing directory", free)
	}
}
