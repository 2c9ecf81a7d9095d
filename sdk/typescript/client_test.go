package typescript

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/programtest"
	"holdfast/sdk/sdktest"
)

func TestMain(m *testing.M) { sdktest.Main(m) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	return string(content)
}

func write(t *testing.T, p *sdktest.Project, name, content string) {
	t.Helper()
	path := filepath.Join(p.Dir, name)
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, []byte(content), 0o644))
}

// addContract puts the API's contract where the copy of the client expects it.
func addContract(t *testing.T, p *sdktest.Project) {
	const contract = "../../api/openapi.yaml"
	write(t, p, contract, read(t, contract))
}

// TestUnits includes the check that every operation of the contract has a method.
func TestUnits(t *testing.T) {
	t.Parallel()
	programtest.Find(t, "openssl", "openssl")
	p := sdktest.TypeScript(t)
	addContract(t, p)
	files, err := filepath.Glob("test/*.test.mjs")
	must(t, err)
	p.Run(t, "node", append([]string{"--test", "--test-timeout=300000"}, files...)...)
}

func TestTypesMatchTheContract(t *testing.T) {
	t.Parallel()
	p := sdktest.NodeProject(t, "sdk/typescript")
	addContract(t, p)
	p.Run(t, "npm", "run", "generate")
	if read(t, filepath.Join(p.Dir, "src/schema.ts")) != read(t, "src/schema.ts") {
		t.Error("src/schema.ts is stale; run: npm run generate --prefix sdk/typescript")
	}
}

// firstExample matches the first code of the README, and the output that follows it.
var firstExample = regexp.MustCompile("(?s)```js\n(.*?)```.*?```text\n(.*?)```")

// firstOrder matches the two examples of the project's README.
var firstOrder = regexp.MustCompile("(?s)```sh\n(curl .*?)```.*?```ts\n(.*?)```")

func TestPackageWorksInAnEmptyProject(t *testing.T) {
	longtest.Skip(t, "packs, installs and compiles the client")
	t.Parallel()
	app := installPackage(t)
	example := firstExample.FindStringSubmatch(read(t, "README.md"))
	if example == nil {
		t.Fatal("README.md has no example with its output")
	}

	// The project has no types of Node.js, so the package's declarations must not need them.
	consumer := read(t, "test/consumer.ts")
	write(t, app, "consumer.mts", consumer)
	write(t, app, "consumer.cts", consumer)
	write(t, app, "readme.mts", example[1])
	front := firstOrder.FindStringSubmatch(read(t, "../../README.md"))
	if front == nil {
		t.Fatal("the project's README.md has no first order in curl and TypeScript")
	}
	write(t, app, "front.mts", front[2])
	tsc, err := filepath.Abs("node_modules/typescript/bin/tsc")
	must(t, err)
	app.Run(t, "node", tsc, "--strict", "--exactOptionalPropertyTypes", "--skipDefaultLibCheck",
		"--module", "node16", "--target", "es2022", "--typeRoots", "none", "consumer.mts", "consumer.cts", "readme.mts", "front.mts")
	for _, program := range []string{"consumer.mjs", "consumer.cjs"} {
		if out := app.Run(t, "node", program); out != "3 WebhookVerificationError\n" {
			t.Errorf("%s printed %q", program, out)
		}
	}

	node := fleettest.Start(t, fleettest.Options{Nodes: 1, Shards: 1}).Nodes[0]
	// A stalled test machine must not look like a node that is down.
	local := strings.NewReplacer("127.0.0.1:8080", node.Addrs[0], "127.0.0.1:8081", node.Addrs[1],
		"new Holdfast({", "new Holdfast({ timeoutMs: 120000,")
	write(t, app, "first.mjs", local.Replace(example[1]))
	if out := app.Run(t, "node", "first.mjs"); out != example[2] {
		t.Errorf("the README's first example printed:\n%sThe README shows:\n%s", out, example[2])
	}
	app.Run(t, "node", "first.mjs") // A reader runs it twice.

	programtest.Find(t, "curl", "curl")
	script := strings.ReplaceAll(local.Replace(front[1]), "curl ", "curl --retry 20 ")
	if out := app.Run(t, "sh", "-ec", script); !strings.Contains(out, `"state":"held"`) {
		t.Errorf("the first order in curl printed %s", out)
	}
	write(t, app, "front.mjs", local.Replace(front[2]))
	if out := app.Run(t, "node", "front.mjs"); out != "confirmed\n" {
		t.Errorf("the first order in TypeScript printed %s", out)
	}
}

// installPackage packs the client, which includes its strict type check, and installs the file into
// an empty project. npm has no network, so the project starts with copies of the dependencies.
func installPackage(t *testing.T) *sdktest.Project {
	sdk := sdktest.NodeProject(t, "sdk/typescript")
	app := &sdktest.Project{Dir: t.TempDir()}
	sdk.Run(t, "npm", "pack", "--ignore-scripts=false", "--pack-destination", app.Dir)

	var lock struct{ Packages map[string]struct{ Dev bool } }
	must(t, json.Unmarshal([]byte(read(t, "package-lock.json")), &lock))
	for dir, dependency := range lock.Packages {
		if dir != "" && !dependency.Dev {
			must(t, os.CopyFS(filepath.Join(app.Dir, dir), os.DirFS(dir)))
		}
	}
	write(t, app, "package.json", "{}")
	app.Run(t, "npm", "install", "--ignore-scripts", "./holdfast-sdk-0.1.0.tgz")
	return app
}
