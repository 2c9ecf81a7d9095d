// Package benchtest has the helpers that the tests below bench share.
//
// These tests cannot import the server, which is in a higher folder. So a test that needs nodes
// builds the holdfast binary, and is a long test.
package benchtest

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"holdfast/bench/fleet"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/programtest"
)

// buildDir disappears when the test binary exits.
var buildDir fleet.TempDir

var build = sync.OnceValues(func() (_ string, err error) {
	buildDir, err = fleet.MakeTempDir("", "holdfast-build-")
	if err != nil {
		return "", err
	}
	if err := listSources(); err != nil {
		return "", err
	}
	return fleet.Build(context.Background(), buildDir.Path)
})

// listSources reads the server's directories. The test cache does not see what "go build" reads, so
// it would otherwise repeat an old result after the server has changed.
func listSources() error {
	const ownDir = "{{if and .Module .Module.Main}}{{.Dir}}{{end}}"
	dirs, err := exec.Command("go", "list", "-deps", "-f", ownDir, "holdfast/cmd/holdfast").Output()
	if err != nil {
		return err
	}
	for dir := range strings.Lines(string(dirs)) {
		if _, err := os.ReadDir(strings.TrimSpace(dir)); err != nil {
			return err
		}
	}
	return nil
}

// SmallLog are the flags for nodes in tests, because a node fills its log segments with zeros.
var SmallLog = []string{"--wal-segment-bytes", "4194304"}

// Program returns the path of a holdfast binary. It skips a test in the everyday run.
func Program(tb testing.TB) string {
	tb.Helper()
	if t, ok := tb.(*testing.T); ok {
		longtest.SkipOutsideGate(t, "builds the holdfast binary")
	}
	path, err := build()
	Must(tb, err)
	return path
}

// Must ends the test after an error. It reports a missing program with programtest.Missing.
func Must(t testing.TB, err error) {
	t.Helper()
	if _, missing := errors.AsType[*fleet.MissingError](err); missing {
		programtest.Missing(t, err.Error())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// CloseAfterTest takes the results of a function that opens a target.
func CloseAfterTest(t testing.TB, target io.Closer, openErr error) {
	t.Helper()
	Must(t, openErr)
	t.Cleanup(func() {
		if err := target.Close(); err != nil {
			t.Error(err)
		}
	})
}

// EmptyAfterTest returns a directory that must be empty when the test ends.
func EmptyAfterTest(t *testing.T) string {
	dir := t.TempDir()
	t.Cleanup(func() {
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("files remain: %v, %v", left, err)
		}
	})
	return dir
}

// MustContain reports each part that text lacks.
func MustContain(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}
