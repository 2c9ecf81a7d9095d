// Package vendure runs the tests of the Vendure plugin, which is written in TypeScript.
package vendure

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
	"holdfast/sdk/sdktest"
	"holdfast/storage/pgtest"
)

func TestMain(m *testing.M) { sdktest.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestVendure packs the plugin, and runs the packed files in Vendure against three nodes.
func TestVendure(t *testing.T) {
	longtest.Extended(t, "vendure", "installs Vendure, and starts it four times")
	p := sdktest.NodeProject(t, "sdk/vendure")
	p.Run(t, "npm", "pack") // includes the strict type check
	installed := filepath.Join(p.Dir, "node_modules", "holdfast-vendure-plugin")
	must(t, os.Mkdir(installed, 0o755))
	p.Run(t, "tar", "-xzf", "holdfast-vendure-plugin-0.1.0.tgz", "--strip-components=1", "-C", installed)

	t.Run("readme", func(t *testing.T) { checkExamples(t, p) })
	t.Run("postgresql", func(t *testing.T) {
		runShop(t, p, "TEST_DATABASE="+pgtest.Start(t, "fsync = off").URL("postgres"))
	})
	t.Run("sqljs", func(t *testing.T) { runShop(t, p) })
	t.Run("without-plugin", func(t *testing.T) { runShop(t, p, "TEST_WITHOUT_PLUGIN=1") })
}

var example = regexp.MustCompile("(?s)```ts\n(.*?)```")

// checkExamples type-checks the README's examples against the packed declarations.
func checkExamples(t *testing.T, p *sdktest.Project) {
	readme, err := os.ReadFile(filepath.Join(p.Dir, "README.md"))
	must(t, err)
	examples := example.FindAllSubmatch(readme, -1)
	if len(examples) == 0 {
		t.Fatal("README.md has no example")
	}
	args := strings.Fields("node_modules/typescript/bin/tsc --noEmit --strict --skipLibCheck --experimentalDecorators --module node16 --types node")
	for i, match := range examples {
		name := fmt.Sprintf("example%d.ts", i+1)
		must(t, os.WriteFile(filepath.Join(p.Dir, name), match[1], 0o644))
		args = append(args, name)
	}
	p.Run(t, "node", args...)
}

// runShop runs the tests in test/shop.test.js with a new cluster.
func runShop(t *testing.T, p *sdktest.Project, env ...string) {
	cluster := sdktest.StartCluster(t, 3)
	commands, commandWriter, err := os.Pipe()
	must(t, err)
	defer commands.Close()
	cmd := p.Command(t, "node", "--test-reporter=spec", "test/shop.test.js")
	cmd.Env = append(append(cmd.Env, cluster.Env()...), append(env, "VENDURE_DISABLE_TELEMETRY=true")...)
	cmd.ExtraFiles = []*os.File{commandWriter}
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	replies, err := cmd.StdinPipe()
	must(t, err)
	must(t, cmd.Start())
	must(t, commandWriter.Close())
	serveFaults(t, cluster, commands, replies)
	must(t, cmd.Wait())
}

// serveFaults executes the commands of the Node.js process until it exits. Each is one line, and
// gets an empty line as its reply.
func serveFaults(t *testing.T, cluster *sdktest.Cluster, commands io.Reader, replies io.Writer) {
	var killed *fleettest.Node
	for lines := bufio.NewScanner(commands); lines.Scan(); {
		sku, kills := strings.CutPrefix(lines.Text(), "kill-leader ")
		switch {
		case kills && killed == nil:
			killed, _ = cluster.BusiestLeader([]string{sku})
			killed.Kill()
		case lines.Text() == "restart" && killed != nil:
			killed.Restart()
			cluster.AwaitSettled()
			killed = nil
		default:
			t.Errorf("unexpected command %q", lines.Text())
		}
		_, err := io.WriteString(replies, "\n")
		must(t, err)
	}
}
