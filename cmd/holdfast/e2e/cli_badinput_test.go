package e2e

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast/internal/testkit/badinputtest"
)

// badStart is an invalid command line, environment or file.
type badStart struct {
	id   string
	args []string
	// variable is NAME=value; file is the content of given.yaml.
	variable, file string
}

// Invalid input is reported before the node touches its data directory.
func TestBadInputOfTheCommandLine(t *testing.T) {
	taken, err := net.Listen("tcp", anyPort)
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	var cases []badinputtest.Case
	for _, c := range []badStart{
		{id: "flag-unknown", args: []string{"--htp", anyPort}},
		{id: "flag-without-a-value", args: []string{"--http"}},
		{id: "argument-too-many", args: []string{"now"}},
		{id: "flag-sink", args: []string{"--sink", "mysql"}},
		{id: "flag-shards", args: []string{"--shards", "0"}},
		{id: "flag-bound", args: []string{"--max-conns", "0"}},
		{id: "flag-no-number", args: []string{"--max-conns", "many"}},
		{id: "flag-feed-bytes", args: []string{"--feed-bytes", "1000"}},
		{id: "flag-log-level", args: []string{"--log-level", "loud"}},
		{id: "flag-log-bounds", args: []string{"--wal-soft-bytes", "10", "--wal-hard-bytes", "5"}},
		{id: "flag-address", args: []string{"--http", "nonsense"}},
		{id: "flag-everywhere", args: []string{"--http", "0.0.0.0:0"}},
		{id: "flag-waiting-room-everywhere", args: []string{"--waiting-room", "0.0.0.0:0"}},
		{id: "flag-checkout-url", args: []string{"--checkout-url", "//elsewhere.example"}},
		{id: "flag-half-a-pair", args: []string{"--tls-cert", "given.yaml"}},
		{id: "keys-without-a-file", args: []string{"--api-keys", "none.yaml"}},
		{id: "keys-with-a-key", args: []string{"--api-keys", "given.yaml"}, file: "- {name: shop, role: order, sha256: hf_secret}\n"},
		{id: "keys-with-an-unknown-member", args: []string{"--api-keys", "given.yaml"}, file: "- {name: shop, rule: order}\n"},
		{id: "certificate-damaged", args: []string{"--tls-cert", "given.yaml", "--tls-key", "given.yaml"}, file: "x"},
		{id: "variable-unknown", variable: "HOLDFAST_NONSENSE=1"},
		{id: "variable-out-of-range", variable: "HOLDFAST_SHARDS=0"},
		{id: "config-unknown-key", args: []string{"--config", "given.yaml"}, file: "shards: 4\nnonsense: 1\n"},
		{id: "config-key-twice", args: []string{"--config", "given.yaml"}, file: "shards: 4\nshards: 8\n"},
		{id: "config-wrong-type", args: []string{"--config", "given.yaml"}, file: "shards: many\n"},
		{id: "config-out-of-range", args: []string{"--config", "given.yaml"}, file: "shards: 0\n"},
		{id: "config-no-yaml", args: []string{"--config", "given.yaml"}, file: "{[\n"},
		{id: "config-not-there", args: []string{"--config", "none.yaml"}},
		{id: "port-in-use", args: []string{"--http", taken.Addr().String()}},
	} {
		cases = append(cases, badinputtest.Case{ID: c.id, Do: c.refused})
	}
	badinputtest.Run(t, "command", cases)
}

func (c badStart) refused(t *testing.T, r badinputtest.Row) {
	dir := t.TempDir()
	t.Chdir(dir)
	if c.file != "" {
		if err := os.WriteFile("given.yaml", []byte(c.file), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if name, value, ok := strings.Cut(c.variable, "="); ok {
		t.Setenv(name, value)
	}
	code, text := runFailing(t, append(serveArgs("data"), c.args...)...)
	if code != r.Exit {
		t.Errorf("exit code %d: %s", code, text)
	}
	for _, want := range r.Want {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in the error: %s", want, text)
		}
	}
	if strings.Contains(text, "hf_secret") {
		t.Errorf("the error contains a key: %s", text)
	}
	if _, err := os.Stat(filepath.Join(dir, "data", "wal")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the data directory was touched: %v", err)
	}
}
