// Package programtest provides external programs and small disks to tests. A missing program skips
// the test, or fails it with CI=true.
package programtest

import (
	"os"
	"os/exec"
	"testing"
)

// Find returns the path of a program, or calls Missing with the name of its Debian package.
func Find(t testing.TB, program, debian string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		path, err = exec.LookPath("/usr/sbin/" + program) // not in a normal user's PATH
	}
	if err != nil {
		Missing(t, program+" is not installed (Debian: "+debian+")")
	}
	return path
}

// Missing skips the test, or fails it with CI=true.
func Missing(t testing.TB, why string) {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatal(why)
	}
	t.Skip("skipped: " + why)
}
