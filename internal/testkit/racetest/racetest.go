// Package racetest shortens tests under the race detector and collects race reports from child
// processes. The gate also runs all tests in full without the detector.
package racetest

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// Skip skips the test under the race detector.
func Skip(t testing.TB, why string) {
	t.Helper()
	if Detector {
		t.Skip("runs without the race detector only: " + why)
	}
}

// Checks sets the default of -rapid.checks under the race detector. Call it from init.
func Checks(few string) {
	if !Detector {
		return
	}
	if err := flag.Set("rapid.checks", few); err != nil {
		panic(err) // the package's tests do not use rapid
	}
}

// Children wraps a TestMain and fails the run if a child process reports a data race. Exit codes
// are not enough, because tests kill their children.
type Children struct {
	Tests interface{ Run() int }
}

// Run runs the tests and returns their exit code.
func (c Children) Run() int {
	if !Detector {
		return c.Tests.Run()
	}
	dir, err := os.MkdirTemp("", "races")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	// Without the first setting each process waits a second before it exits.
	if err := os.Setenv("GORACE", "atexit_sleep_ms=0 log_path="+filepath.Join(dir, "process")); err != nil {
		panic(err)
	}
	code := c.Tests.Run()
	reports, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		panic(err)
	}
	for _, path := range reports {
		report, err := os.ReadFile(path)
		fmt.Printf("FAIL: %s found a race: %s\n%v\n", filepath.Base(path), report, err)
		code = 1
	}
	return code
}
