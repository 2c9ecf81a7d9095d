package java

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"holdfast/cmd/holdfast/fleettest"
	"holdfast/sdk/sdktest"
)

func TestMain(m *testing.M) { sdktest.Main(m) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestUnits(t *testing.T) { sdktest.Java(t).Test(t, "client") }

// readmeBlocks returns the README's code blocks in a language.
func readmeBlocks(t *testing.T, language string) []string {
	readme, err := os.ReadFile("README.md")
	must(t, err)
	var blocks []string
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllSubmatch(readme, -1) {
		blocks = append(blocks, string(match[1]))
	}
	if len(blocks) == 0 {
		t.Fatalf("README.md has no %s block", language)
	}
	return blocks
}

// The project runs the README's first example, and compiles the others, which are methods.
func TestClientWorksInANewProject(t *testing.T) {
	build := sdktest.Java(t)
	node := fleettest.Start(t, fleettest.Options{Nodes: 1, Shards: 1}).Nodes[0]
	// A stalled test machine must not look like a node that is down.
	local := strings.NewReplacer("127.0.0.1:8080", node.Addrs[0], "127.0.0.1:8081", node.Addrs[1],
		"HoldfastClient.builder()", "HoldfastClient.builder().timeout(java.time.Duration.ofMinutes(2))")
	examples := readmeBlocks(t, "java")
	const others = `import holdfast.*; import holdfast.model.*; import java.nio.file.*; import java.time.*;
		import java.util.*; import java.util.concurrent.*; import java.util.function.*;
		class Others { HoldfastClient holdfast;`

	project := t.TempDir()
	must(t, os.MkdirAll(filepath.Join(project, "src/main/java"), 0o755))
	for name, content := range map[string]string{
		"pom.xml":                       readmeBlocks(t, "xml")[0],
		"src/main/java/FirstOrder.java": local.Replace(examples[0]),
		"src/main/java/Others.java":     others + strings.Join(examples[1:], "") + "}",
	} {
		must(t, os.WriteFile(filepath.Join(project, name), []byte(content), 0o644))
	}
	out := build.Maven(t, project, "compile", "exec:java", "-Dexec.mainClass=FirstOrder")
	if want := readmeBlocks(t, "text")[0]; !strings.Contains(out, want) {
		t.Errorf("the README's first example printed:\n%sThe README shows:\n%s", out, want)
	}
	if strings.Contains(out, "will linger") {
		t.Errorf("the closed client has left a thread:\n%s", out)
	}
}
