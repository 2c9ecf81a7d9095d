package sdktest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"holdfast/internal/testkit/programtest"
)

// hasModules fails if Python is too old or lacks one of the modules in its arguments. It imports
// none of them, because that is slow.
const hasModules = `import importlib.util, sys
sys.exit(sys.version_info < (3, 10) or not all(map(importlib.util.find_spec, sys.argv[1:])))`

// PythonProject is a temporary directory, and the interpreter that runs in it.
type PythonProject struct {
	Dir, Program string
	Env          []string // in addition to the test's environment
}

// Python returns a copy of the Python client, in which "import holdfast" finds that copy. Its
// interpreter has the client's dependencies and the given modules. If there is no such interpreter,
// Python calls [programtest.Missing].
func Python(t testing.TB, modules ...string) *PythonProject {
	t.Helper()
	program := findPython(t, append([]string{"httpx", "typing_extensions"}, modules...))
	dir := filepath.Join(t.TempDir(), "python")
	failOn(t, copySources(filepath.Join(Root(t), "sdk", "python"), dir))
	return &PythonProject{Dir: dir, Program: program, Env: []string{"PYTHONPATH=" + filepath.Join(dir, "src")}}
}

// findPython prefers the virtual environment that .ci/run creates.
func findPython(t testing.TB, modules []string) string {
	t.Helper()
	cache, _ := os.UserCacheDir() // Without it, the first candidate is missing.
	candidates := []string{filepath.Join(cache, "holdfast", "venv", "bin", "python"), "python3"}
	if chosen := os.Getenv("TEST_PYTHON"); chosen != "" {
		candidates = []string{chosen}
	}
	for _, program := range candidates {
		if exec.Command(program, append([]string{"-c", hasModules}, modules...)...).Run() == nil {
			return program
		}
	}
	programtest.Missing(t, "no Python 3.10 or later has the modules "+strings.Join(modules, ", ")+
		"; set TEST_PYTHON to such an interpreter, or run: .ci/run venv")
	return ""
}

// Command returns a command that runs the interpreter in the project's directory, and is killed
// when the test ends.
func (p *PythonProject) Command(t testing.TB, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), p.Program, args...)
	cmd.Dir = p.Dir
	cmd.Env = append(cmd.Environ(), p.Env...)
	return cmd
}

// Run runs the interpreter and returns its standard output. The test fails if the command fails.
func (p *PythonProject) Run(t testing.TB, args ...string) string {
	t.Helper()
	return output(t, p.Command(t, args...))
}
