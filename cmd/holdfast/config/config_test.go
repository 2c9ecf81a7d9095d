package config

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
)

// sample has a flag of each kind of value.
func sample() *pflag.FlagSet {
	f := pflag.NewFlagSet("sample", pflag.ContinueOnError)
	f.String("node-id", "n1", "")
	f.String("http", "127.0.0.1:8080", "")
	f.String("sink", "sqlite", "")
	f.Int("shards", 4, "")
	f.Int64("max-body-bytes", 65536, "")
	f.Uint("seed", 1, "")
	f.Float64("share", 1, "")
	f.Bool("insecure", false, "")
	f.Duration("drain-timeout", 20*time.Second, "")
	return f
}

func TestParse(t *testing.T) {
	text := "# a node\nnode-id: n7\nhttp: :8080\n\nshards: 8 # many\r\nmax-body-bytes: 1024\nseed: 3\nshare: 0.5\n\"insecure\": true\ndrain-timeout: '1m30s'\nsink: ''\n"
	got, err := parse("f.yaml", []byte(text), sample())
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]Setting{}
	for name, at := range map[string][2]string{
		"node-id": {"n7", "2"}, "http": {":8080", "3"}, "shards": {"8", "5"}, "max-body-bytes": {"1024", "6"}, "seed": {"3", "7"}, "share": {"0.5", "8"},
		"insecure": {"true", "9"}, "drain-timeout": {"1m30s", "10"}, "sink": {"", "11"},
	} {
		want[name] = Setting{at[0], Origin{File, "f.yaml:" + at[1]}}
	}
	if !maps.Equal(got, want) {
		t.Errorf("%v\nwanted %v", got, want)
	}
}

func TestFileMaySetNothing(t *testing.T) {
	for _, text := range []string{"# comments only\n#node-id: n1\n", "{}\n", "# none\n"} {
		if got, err := parse("f.yaml", []byte(text), sample()); err != nil || len(got) != 0 {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}

func TestInvalidFilesAreRejected(t *testing.T) {
	const bomb = "http: &a [x, x]\nb: &b [*a, *a, *a, *a]\nc: &c [*b, *b, *b, *b]\n"
	for want, texts := range map[string][]string{
		"f.yaml: file is empty":            {"", " \n\n\t\n"},
		"larger than 1048576 bytes":        {"#" + strings.Repeat("x", maxFileBytes)},
		"f.yaml: yaml:":                    {"http: \xc3\x28\n", "node-id: n\x001\n", "node-id: @x\n", "http: *n\n"},
		"f.yaml: yaml: line 2":             {"node-id: n1\n\tshards: 4\n", "node-id: n1\nhttp: \"x\n", "node-id: n1\n  shards: 4\n"},
		"quote values":                     {"http: [::1]:8080\n"},
		"exceeded max depth":               {strings.Repeat("[", 20_000)},
		"expected lines such as":           {"node-id\n", "- node-id: n1\n", "---\n"},
		"a single YAML document":           {"node-id: n1\n---\nnode-id: n2\n", "node-id: n1\n...\nnode-id: n2\n"},
		"anchors, aliases and tags":        {"node-id: &n n1\n", "&n node-id: n1\nhttp: *n\n", "node-id: !!str 7\n", bomb},
		"f.yaml:1: unknown setting":        {"<<: {node-id: n1}\n", "1: x\n", "? [a]\n: b\n", "colour: red\n"},
		"did you mean node-id?":            {"nod-id: n1\n", "node_id: n1\n", "HOLDFAST_NODE_ID: n1\n"},
		"3: http: already set at f.yaml:1": {"http: a\nshards: 4\nhttp: b\n"},
		"missing value":                    {"node-id:\n", "shards: ~\n"},
		"expected a single value":          {"http:\n  port: 80\n", "http: [a, b]\n"},
		"in quotes":                        {"node-id: 7\n", "node-id: true\n", "node-id: 2030-01-01\n"},
		"remove the quotes":                {"shards: \"4\"\n"},
		"non-negative":                     {"seed: -1\n"},
		"true or false":                    {"insecure: yes\n", "insecure: 1\n", "insecure: t\n"},
		"a duration such as":               {"drain-timeout: 20\n", "drain-timeout: soon\n"},
		"unprintable":                      {"node-id: |\n  n1\n  n2\n", `node-id: "n\n1"`, `node-id: "\uFFFE"`},
		"f.yaml:1: shards: expected an integer": {
			"shards: many", "shards: 4.0", "shards: 1e3", "shards: 010", "shards: 0x10", "shards: 1_000",
			"shards: 9223372036854775808", "shards: 99999999999999999999999",
		},
	} {
		for _, text := range texts {
			if got, err := parse("f.yaml", []byte(text), sample()); got != nil || !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%.50q: %v, want %s", text, err, want)
			}
		}
	}
}

func TestAllErrorsAreReportedWithoutSecrets(t *testing.T) {
	text := "sinks: postgres://app:s3cret@db/x\nshards: postgres://app:s3cret@db/x\nnode-id: 7\napi-key: hf_s3cret\ninsecure: hf_s3cret\n"
	_, err := parse("f.yaml", []byte(text), sample())
	if err == nil || strings.Count(err.Error(), "\n") != 4 || !strings.HasPrefix(err.Error(), "f.yaml:1") {
		t.Errorf("not five lines: %v", err)
	}
	if strings.Contains(err.Error(), "s3cret") {
		t.Errorf("a secret is repeated: %v", err)
	}
	_, err = parse("f.yaml", []byte(strings.Repeat("x: 1\n", 1000)), sample())
	if n := strings.Count(fmt.Sprint(err), "\n"); n != maxErrors-1 {
		t.Errorf("%d lines", n+1)
	}
}

func TestRead(t *testing.T) {
	dir := t.TempDir()
	good, long := filepath.Join(dir, "good.yaml"), filepath.Join(dir, "long.yaml")
	for path, text := range map[string]string{good: "shards: 2\n", long: strings.Repeat("#\n", maxFileBytes)} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := Read(good, sample()); err != nil || got["shards"].Text != "2" || got["shards"].Origin.String() != "file "+good+":1" {
		t.Errorf("%v, %v", got, err)
	}
	for path, want := range map[string]string{
		long: "larger than", dir: "is a directory", filepath.Join(dir, "none.yaml"): "no such file", "/dev/zero": "larger than",
		"bad\x00name": "invalid argument",
	} {
		if _, err := Read(path, sample()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", path, err)
		}
	}
	closed := filepath.Join(dir, "closed.yaml")
	if err := os.WriteFile(closed, nil, 0); err != nil {
		t.Fatal(err)
	}
	if _, err := os.ReadFile(closed); err == nil {
		t.Log("this user reads every file; the unreadable one is not tried")
	} else if _, err := Read(closed, sample()); err == nil || !errors.Is(err, os.ErrPermission) {
		t.Errorf("%v", err)
	}
}

func TestSuggestFindsTheClosestName(t *testing.T) {
	names := []string{"node-id", "http", "admin", "admin-addr", "max-pending", "max-parked", "wal-soft-bytes", "wal-hard-bytes", "tls-key", "tls-cert"}
	for word, want := range map[string]string{
		"nodeid": "node-id", "nodeID": "node-id", "nide-id": "node-id", "max-pendign": "max-pending", "wal-soft": "wal-soft-bytes", "wal": "",
		"htpp": "http", "tls": "", "tls-cer": "tls-cert", "": "", "x": "", "colour": "", strings.Repeat("a", 10_000): "", "wal.soft.bytes": "wal-soft-bytes",
		"admin_addr": "admin-addr", "ädmin": "admin",
	} {
		if got := strings.TrimSuffix(strings.TrimPrefix(Suggest(word, names), "; did you mean "), "?"); got != want {
			t.Errorf("%q: %q, not %q", word, got, want)
		}
	}
}

func TestPrecedence(t *testing.T) {
	for mix := range 8 {
		flags := sample()
		var env, args []string
		var file map[string]Setting
		want := Setting{"4", Origin{Kind: Default}}
		if mix&1 != 0 {
			file = map[string]Setting{"shards": {"5", Origin{File, "f:1"}}}
			want = file["shards"]
		}
		if mix&2 != 0 {
			env = []string{"HOLDFAST_SHARDS=5", "HOLDFAST_SHARDS=6", "HOLDFAST_OTHER=9", "SHARDS=9", "HOLDFAST_shards=9"}
			want = Setting{"6", Origin{Environment, "HOLDFAST_SHARDS"}}
		}
		if mix&4 != 0 {
			args = []string{"--shards", "7"}
			want = Setting{"7", Origin{Flag, "--shards"}}
		}
		if err := flags.Parse(args); err != nil {
			t.Fatal(err)
		}
		got, err := Resolve(flags, env, file)
		if err != nil || got["shards"] != want {
			t.Errorf("mix %d: %v, %v; wanted %v", mix, got["shards"], err, want)
		}
		if text := flags.Lookup("shards").Value.String(); text != want.Text {
			t.Errorf("mix %d: the flag is %s", mix, text)
		}
		if other := got["node-id"]; len(got) != 9 || other != (Setting{"n1", Origin{Kind: Default}}) {
			t.Errorf("mix %d: %d settings; node-id %v", mix, len(got), other)
		}
	}
}

func TestInvalidVariableIsRejectedEvenIfOverridden(t *testing.T) {
	for env, want := range map[string]string{
		"HOLDFAST_SHARDS=many":         `HOLDFAST_SHARDS: expected an integer, got "many"`,
		"HOLDFAST_SHARDS=":             "expected an integer",
		"HOLDFAST_SHARDS":              "expected an integer",
		"HOLDFAST_INSECURE=perhaps":    "true or false",
		"HOLDFAST_DRAIN_TIMEOUT=20":    "a duration",
		"HOLDFAST_SEED=postgres://a:b": "(redacted)",
	} {
		flags := sample()
		if err := flags.Parse([]string{"--shards", "7"}); err != nil {
			t.Fatal(err)
		}
		_, err := Resolve(flags, []string{env}, nil)
		if err == nil || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v", env, err)
		}
	}
	if got, err := Resolve(sample(), []string{"HOLDFAST_SHARDS=0x10", "HOLDFAST_INSECURE=1"}, nil); err != nil || got["shards"].Text != "0x10" {
		t.Errorf("%v, %v", got, err)
	}
}

// rejectingFlag rejects every value.
type rejectingFlag struct{}

func (rejectingFlag) String() string   { return "" }
func (rejectingFlag) Set(string) error { return errors.New("never") }
func (rejectingFlag) Type() string     { return "stubborn" }

func TestCustomFlagCanRejectAValue(t *testing.T) {
	flags := sample()
	flags.Var(rejectingFlag{}, "mule", "")
	_, err := Resolve(flags, nil, map[string]Setting{"mule": {"go", Origin{File, "f:3"}}})
	if err == nil || !strings.HasPrefix(err.Error(), `f:3: invalid value "go"`) {
		t.Errorf("%v", err)
	}
}
