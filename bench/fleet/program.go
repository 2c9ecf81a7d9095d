package fleet

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
)

// MissingError reports that a program is not installed.
type MissingError struct {
	Program string
	Debian  string // package that provides the program
}

// Error includes the command that installs the program.
func (e *MissingError) Error() string {
	return fmt.Sprintf("%s is not installed; on Debian: apt-get install %s", e.Program, e.Debian)
}

// FindProgram searches PATH and then the directories that match a pattern, newest version first.
func FindProgram(name, debian, pattern string) (string, error) {
	paths, _ := filepath.Glob(filepath.Join(pattern, name)) // fails only for a malformed pattern
	slices.SortFunc(paths, func(a, b string) int { return cmp.Or(len(b)-len(a), cmp.Compare(b, a)) })
	for _, path := range append([]string{name}, paths...) {
		if path, err := exec.LookPath(path); err == nil {
			return path, nil
		}
	}
	return "", &MissingError{Program: name, Debian: debian}
}

// Build compiles holdfast into dir, and returns the path of the binary. The working directory must
// be in a checkout.
func Build(ctx context.Context, dir string) (string, error) {
	cmd := exec.CommandContext(ctx, "go", "build", "-o", dir, "holdfast/cmd/holdfast")
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0") // like the released binary
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("build holdfast: %w\n%s", err, out)
	}
	return exec.LookPath(filepath.Join(dir, "holdfast")) // adds .exe on Windows
}
