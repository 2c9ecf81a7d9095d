// Package sdktest supports the tests of clients and shops in other languages.
//
// [StartCluster] starts real nodes. [NodeProject] prepares one of our Node.js projects, and
// [Python] the Python client. Each test works in a private copy of its project, so packages can be
// tested in parallel and leave nothing in the tree. Copying also opens every source file, which is
// how Go's test cache notices a changed .ts or .py file. [Java] builds sdk/java once for all tests.
package sdktest

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"holdfast/internal/testkit/programtest"
)

const (
	sdkDir     = "sdk/typescript"
	sdkPackage = "holdfast-sdk"
)

// Project is a Node.js project in a temporary directory.
type Project struct {
	Dir string
}

// TypeScript returns a built copy of the TypeScript client. It skips the type check, which the
// client's tests do.
func TypeScript(t testing.TB) *Project {
	t.Helper()
	p := NodeProject(t, sdkDir)
	p.Run(t, "node", "node_modules/typescript/bin/tsc", "--noCheck")
	return p
}

// NodeProject copies the sources of the project at dir, which is relative to the repository's root.
// The copy has links to the project's installed packages, except that holdfast-sdk is a new build.
// If Node.js or the packages are missing, NodeProject calls [programtest.Missing].
func NodeProject(t testing.TB, dir string) *Project {
	t.Helper()
	requireNode(t)
	programtest.Find(t, "npm", "npm")
	source := filepath.Join(Root(t), dir)
	installed := filepath.Join(source, "node_modules")
	// npm writes this file last, and changes it with every installation.
	if _, err := os.Stat(filepath.Join(installed, ".package-lock.json")); err != nil {
		programtest.Missing(t, "npm packages are not installed; run: npm ci --ignore-scripts --prefix "+dir)
	}
	p := &Project{Dir: filepath.Join(t.TempDir(), dir)}
	failOn(t, copySources(source, p.Dir))
	failOn(t, os.Mkdir(filepath.Join(p.Dir, "node_modules"), 0o755))
	packages, err := os.ReadDir(installed)
	failOn(t, err)
	for _, entry := range packages {
		target := filepath.Join(installed, entry.Name())
		if entry.Name() == sdkPackage {
			target = TypeScript(t).Dir
		}
		failOn(t, os.Symlink(target, filepath.Join(p.Dir, "node_modules", entry.Name())))
	}
	return p
}

// requireNode checks the version, because Debian 12 has Node.js 18. The tests use options of the
// test runner that came with 20.11.
func requireNode(t testing.TB) {
	t.Helper()
	version := strings.TrimSpace(output(t, exec.Command(programtest.Find(t, "node", "nodejs"), "--version")))
	var major, minor int
	_, err := fmt.Sscanf(version, "v%d.%d", &major, &minor)
	failOn(t, err)
	if major < 20 || (major == 20 && minor < 11) {
		programtest.Missing(t, "Node.js is "+version+"; put version 20.11 or later into PATH")
	}
}

// copySources copies all files except installed packages, build output and hidden directories.
func copySources(from, to string) error {
	files := os.DirFS(from)
	return fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && isGenerated(entry.Name()):
			return fs.SkipDir
		case entry.IsDir():
			return os.MkdirAll(filepath.Join(to, name), 0o755)
		case !entry.Type().IsRegular():
			return nil
		}
		content, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(to, name), content, 0o644)
	})
}

func isGenerated(dir string) bool {
	return dir == "node_modules" || dir == "dist" || dir == "target" || dir == "__pycache__" || strings.HasPrefix(dir, ".")
}

// Command returns a command that runs in the project's directory, and is killed when the test ends.
// npm gets an empty cache and no network.
func (p *Project) Command(t testing.TB, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = p.Dir
	cmd.Env = append(cmd.Environ(), "npm_config_cache="+t.TempDir(), "npm_config_offline=true",
		"npm_config_audit=false", "npm_config_fund=false", "npm_config_update_notifier=false")
	return cmd
}

// Run runs a command and returns its standard output. The test fails if the command fails.
func (p *Project) Run(t testing.TB, program string, args ...string) string {
	t.Helper()
	return output(t, p.Command(t, program, args...))
}

func output(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	var log strings.Builder
	cmd.Stderr = &log
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, log.String())
	}
	return string(out)
}

// Root returns the repository's root: the nearest directory upwards that has a go.mod.
func Root(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	failOn(t, err)
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	t.Fatal("no go.mod upwards of the working directory")
	return ""
}

func failOn(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
