package python

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/docstest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/programtest"
	"holdfast/sdk/sdktest"
)

func TestMain(m *testing.M) { sdktest.Main(m) }

// TestUnits runs the tests in the directory tests, which include the comparison with the contract.
func TestUnits(t *testing.T) {
	t.Parallel()
	p := sdktest.Python(t, "yaml")
	programtest.Find(t, "openssl", "openssl")
	// Python reads these two, which Go's test cache would not notice.
	docstest.Read(t, "api/openapi.yaml")
	docstest.Refreshing()
	p.Env = append(p.Env, "TEST_ROOT="+sdktest.Root(t))
	p.Run(t, "-m", "unittest", "discover", "--start-directory", "tests")
}

// TestServers runs the client in gunicorn's workers and under gevent.
func TestServers(t *testing.T) {
	longtest.Skip(t, "starts gunicorn four times")
	t.Parallel()
	programtest.Find(t, "openssl", "openssl")
	sdktest.Python(t, "gunicorn", "gevent", "uvicorn_worker").Run(t, "tests/servers.py")
}

// TestWheel uses the package as its users do: installed from a wheel, and by following the README.
func TestWheel(t *testing.T) {
	longtest.Skip(t, "builds a wheel and runs mypy")
	t.Parallel()
	source := sdktest.Python(t, "build", "hatchling", "mypy", "pip")
	source.Run(t, "-m", "build", "--wheel", "--no-isolation")
	user := install(t, source, filepath.Join(source.Dir, "dist", "holdfast_sdk-0.1.0-py3-none-any.whl"))
	readme := docstest.Read(t, "sdk/python/README.md")
	examples := codeBlocks(readme, "python")

	t.Run("first example", func(t *testing.T) {
		addrs := fleettest.Start(t, fleettest.Options{Nodes: 1, Shards: 1}).Nodes[0].Addrs
		// Apart from the addresses, only the timeout differs, so that a stall cannot fail the test.
		local := strings.NewReplacer("127.0.0.1:8080", addrs[0], "127.0.0.1:8081", addrs[1], "Holdfast(", "Holdfast(timeout=120, ")
		write(t, user, "first.py", local.Replace(examples[0]))
		want := codeBlocks(readme, "text")[0]
		for run := range 2 {
			if got := user.Run(t, "first.py"); got != want {
				t.Errorf("run %d printed %q, want %q", run+1, got, want)
			}
		}
	})
	t.Run("strict types", func(t *testing.T) {
		mypy := []string{"-m", "mypy", "--strict", "--python-version", "3.10", "--cache-dir", t.TempDir()}
		source.Run(t, append(mypy, "src/holdfast")...)
		write(t, user, "readme.py", strings.Join(examples, "\n"))
		write(t, user, "consumer.py", docstest.Read(t, "sdk/python/tests/consumer.py"))
		user.Run(t, append(mypy, "readme.py", "consumer.py")...)
	})
}

// install returns an empty project whose new virtual environment has the wheel. There is no
// network, so the wheel's dependencies are those of the source's interpreter.
func install(t *testing.T, source *sdktest.PythonProject, wheel string) *sdktest.PythonProject {
	dir := t.TempDir()
	source.Run(t, "-m", "venv", "--without-pip", filepath.Join(dir, "venv"))
	user := &sdktest.PythonProject{Dir: dir, Program: filepath.Join(dir, "venv", "bin", "python")}
	const printPackageDir = "import sysconfig; print(sysconfig.get_path('purelib'), end='')"
	link := filepath.Join(user.Run(t, "-c", printPackageDir), "dependencies.pth")
	if err := os.WriteFile(link, []byte(source.Run(t, "-c", printPackageDir)), 0o644); err != nil {
		t.Fatal(err)
	}
	user.Run(t, "-m", "pip", "--isolated", "install", "--no-index", "--no-cache-dir", "--disable-pip-version-check", wheel)
	return user
}

func codeBlocks(page, language string) (blocks []string) {
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(page, -1) {
		blocks = append(blocks, match[1])
	}
	return blocks
}

func write(t *testing.T, p *sdktest.PythonProject, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(p.Dir, name), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
