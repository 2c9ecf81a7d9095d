package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/docstest"
	"holdfast/internal/testkit/longtest"
)

func TestFirstOrderInGo(t *testing.T) {
	longtest.Skip(t, "links a program")
	t.Parallel()
	example := regexp.MustCompile("(?s)```go\n(.*?)```\n\n```text\n(.*?)```").FindStringSubmatch(docstest.Read(t, "client/README.md"))
	if example == nil {
		t.Fatal("client/README.md has no example with its output")
	}
	n := fleettest.Start(t, fleettest.Options{Nodes: 1, Shards: 1}).Nodes[0]
	// Apart from the addresses, only the timeout differs, so that a stall cannot fail the test.
	local := strings.NewReplacer("127.0.0.1:8080", n.HTTP(), "127.0.0.1:8081", n.Admin(), "client.Config{", "client.Config{Timeout: 120e9,")
	source := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(source, []byte(local.Replace(example[1])), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{example[2], strings.Replace(example[2], "held", "confirmed", 1)} {
		got, err := exec.CommandContext(t.Context(), "go", "run", source).CombinedOutput()
		if err != nil || string(got) != want {
			t.Fatalf("the example printed %q, want %q: %v", got, want, err)
		}
	}
}
