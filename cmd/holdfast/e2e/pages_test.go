package e2e

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/bench/fleet/child"
	"holdfast/internal/testkit/docstest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/programtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage/pgtest"
)

// testedPages lists the pages whose commands are run.
var testedPages = []struct {
	page  string
	needs [][2]string // a program, and its Debian package
	// databases provides a PostgreSQL server for "sudo -u postgres".
	databases bool
	// loose compares only the kinds of lines, because leadership varies between runs.
	loose bool
	// guide marks a page that runs one node, and whose commands use the default addresses.
	guide bool
	// example is a package that is built into bin.
	example string
}{
	{page: "docs/guides/feed.md", needs: [][2]string{{"sqlite3", "sqlite3"}}, guide: true, example: "holdfast/sdk/examples/tickets"},
	{page: "docs/guides/webhooks.md", needs: [][2]string{{"sqlite3", "sqlite3"}, {"openssl", "openssl"}}, guide: true, example: "holdfast/sdk/examples/tickets"},
	{page: "docs/guides/ordering.md", needs: [][2]string{{"curl", "curl"}}, guide: true},
	{page: "docs/guides/catalogue.md", needs: [][2]string{{"curl", "curl"}, {"cut", "coreutils"}}, guide: true},
	{page: "docs/tutorials/carts.md", needs: [][2]string{{"curl", "curl"}, {"cut", "coreutils"}, {"jq", "jq"}}, guide: true},
	{page: "docs/tutorials/sneaker-drop.md", needs: [][2]string{{"curl", "curl"}, {"jq", "jq"}}, guide: true},
	{page: "docs/tutorials/concert.md", needs: [][2]string{{"curl", "curl"}, {"jq", "jq"}}, guide: true},
	{page: "docs/guides/variants.md", needs: [][2]string{{"curl", "curl"}, {"jq", "jq"}}, guide: true},
	{page: "docs/guides/promotions.md", needs: [][2]string{{"curl", "curl"}, {"jq", "jq"}}, guide: true},
	{page: "docs/tutorials/checkout.md", needs: [][2]string{{"curl", "curl"}, {"jq", "jq"}}, guide: true},
	{page: "docs/guides/codes.md", needs: [][2]string{{"curl", "curl"}, {"jq", "jq"}}, guide: true},
	{page: "docs/guides/from-redis.md", needs: [][2]string{{"redis-server", "redis-server"}, {"jq", "jq"}, {"sqlite3", "sqlite3"}}, guide: true},
	{page: "docs/guides/reconciliation.md", needs: [][2]string{{"curl", "curl"}, {"jq", "jq"}}, guide: true},
	{page: "docs/operating/rehearsal.md", needs: [][2]string{{"jq", "jq"}}, guide: true},
	{page: "docs/operating/recovery.md", needs: [][2]string{{"awk", "mawk"}}, guide: true},
	{page: "docs/guides/payments.md", needs: [][2]string{{"awk", "mawk"}}, guide: true},
	{page: "docs/guides/waiting-room.md", needs: [][2]string{{"curl", "curl"}, {"sed", "sed"}}, guide: true},
	{page: "docs/guides/allocation.md", needs: [][2]string{{"curl", "curl"}, {"awk", "mawk"}, {"sed", "sed"}}, guide: true},
	{page: "docs/tutorials/cluster.md", needs: [][2]string{{"sed", "sed"}}, loose: true},
	{page: "docs/operating/sites.md", needs: [][2]string{{"sed", "sed"}}, loose: true},
	{page: "docs/tutorials/start.md", needs: [][2]string{{"curl", "curl"}, {"sqlite3", "sqlite3"}, {"openssl", "openssl"}, {"psql", "postgresql-client"},
		{"prometheus", "prometheus"}, {"promtool", "prometheus"}}, databases: true},
}

var bash = [2]string{"bash", "bash"}

// The commands in the docs print what the docs show, apart from IDs, times and sizes.
// REFRESH_DOCS=1 updates the docs.
func TestPages(t *testing.T) {
	longtest.Skip(t, "every command of the tutorial and the guides")
	t.Parallel()
	for _, w := range testedPages {
		t.Run(w.page, func(t *testing.T) {
			t.Parallel()
			for _, program := range append(w.needs, bash) {
				programtest.Find(t, program[0], program[1])
			}
			h := newPageEnv(t)
			if w.loose {
				h.shape, h.retries = kinds, true
			}
			if w.guide {
				h.env = append(h.env, h.adapt("HOLDFAST_ADDR=127.0.0.1:8080"), h.adapt("HOLDFAST_ADMIN_ADDR=127.0.0.1:8081"))
				h.env = append(h.env, "HOLDFAST_BOOTSTRAP_WAIT=1ms")
			}
			if w.example != "" {
				if out, err := exec.Command("go", "build", "-buildvcs=false", "-o", filepath.Join(h.dir, "bin"), w.example).CombinedOutput(); err != nil {
					t.Fatalf("%v: %s", err, out)
				}
			}
			if w.databases {
				h.withPostgres(pgtest.Start(t, "fsync = off"))
			}
			refreshed, wrong := runPage(t, h, strings.Split(docstest.Read(t, w.page), "\n"))
			if docstest.Refreshing() {
				docstest.File(t, w.page, strings.Join(refreshed, "\n"))
				return
			}
			for _, w := range wrong {
				t.Error(w)
			}
		})
	}
}

// A shop must be able to sell without knowing how a cluster commits an order.
func TestTutorialsForShopsNeedNoInternals(t *testing.T) {
	internal := regexp.MustCompile(`(?i)coordinator|participant|shard`)
	for _, page := range []string{"docs/tutorials/sneaker-drop.md", "docs/tutorials/concert.md", "docs/tutorials/checkout.md"} {
		if word := internal.FindString(docstest.Read(t, page)); word != "" {
			t.Errorf("%s has the word %q", page, word)
		}
	}
}

func TestOutdatedPageIsDetected(t *testing.T) {
	programtest.Find(t, bash[0], bash[1])
	page := strings.Split("```sh\necho '{\"available\":2}'\n```\n<!-- output of it begins -->\n```json\n{\"available\":3}\n```\n<!-- output of it ends -->", "\n")
	if _, wrong := runPage(t, newPageEnv(t), page); len(wrong) != 1 {
		t.Errorf("found %q", wrong)
	}
	refreshed, _ := runPage(t, newPageEnv(t), page)
	if _, wrong := runPage(t, newPageEnv(t), refreshed); len(wrong) != 0 {
		t.Errorf("found %q in a page just written", wrong)
	}
	if _, err := blocks([]string{"<!-- output of it begins -->"}); err == nil {
		t.Error("an unterminated output block was accepted")
	}
}

// runPage runs a page's commands and returns the refreshed page and the mismatches.
func runPage(t *testing.T, h *pageEnv, page []string) (refreshed, wrong []string) {
	t.Helper()
	all, err := blocks(page)
	if err != nil {
		t.Fatal(err)
	}
	s := startShell(t, h.dir, h.env...)
	if _, err := s.run(h.before); err != nil {
		t.Fatal(err)
	}
	var printed, typed []string
	for i, b := range all {
		switch {
		case b.name == "" && b.notRun:
		case b.name == "":
			out, err := s.run(h.adapt(b.commands))
			if b.retry && err == nil {
				out, err = h.retry(s, b.commands, printed, all[i+1].output)
			}
			if err != nil {
				t.Fatalf("%v:\n%s\n%s", err, b.commands, out)
			}
			printed, typed = append(printed, out), append(typed, b.commands)
		default:
			got := h.asPrinted(strings.Join(printed, "\n"))
			if strings.TrimSpace(got) == "" && len(printed) > 0 {
				wrong = append(wrong, strings.Join(typed, "\n")+"\nprints nothing")
			} else if len(printed) > 0 && h.shape(got) != h.shape(b.output) {
				wrong = append(wrong, fmt.Sprintf("%s\nprints\n%s\nand the page shows, as the output of %s,\n%s", strings.Join(typed, "\n"), got, b.name, b.output))
			}
			if len(printed) > 0 {
				all[i].output = got
			}
			printed, typed = nil, nil
		}
	}
	refreshed = slices.Clone(page)
	for _, b := range slices.Backward(all) {
		if b.name != "" {
			refreshed = slices.Replace(refreshed, b.first, b.last, "", "```"+b.language, b.output, "```", "")
		}
	}
	return refreshed, wrong
}

// retry repeats commands until the earlier output plus theirs matches want. While refreshing, the
// expected output is outdated, so it gives up sooner.
func (h *pageEnv) retry(s *shell, commands string, earlier []string, want string) (string, error) {
	deadline := time.Now().Add(waittest.Patience)
	if docstest.Refreshing() {
		deadline = time.Now().Add(20 * time.Second)
	}
	for ; ; <-time.After(500 * time.Millisecond) {
		out, err := s.run(h.adapt(commands))
		got := h.asPrinted(strings.Join(append(earlier, out), "\n"))
		if err != nil || (got != "" && h.shape(got) == h.shape(want)) || time.Now().After(deadline) {
			return out, err
		}
	}
}

// pageEnv is the directory, environment and ports for running one page.
type pageEnv struct {
	dir string
	env []string
	// before runs before the page's commands.
	before string
	// retries retries idempotent commands, because a busy machine causes elections.
	retries bool
	// shape normalizes output for comparison.
	shape func(out string) string
	// toActual maps the page's ports to actual ports; back is the inverse.
	toActual, toPage map[string]string
}

// pagePorts are the ports that appear in the docs, except PostgreSQL's.
var pagePorts = []string{
	"8080", "8081", "8082", "8083", "8180", "8181", "8182", "8280", "8281", "8282", "8380", "8381", "8382", "8443", "8444", "9090",
}

func newPageEnv(t *testing.T) *pageEnv {
	t.Helper()
	h := &pageEnv{dir: t.TempDir(), shape: shape, toActual: make(map[string]string), toPage: make(map[string]string)}
	addrs, err := child.FreeAddrs(len(pagePorts))
	if err != nil {
		t.Fatal(err)
	}
	for i, addr := range addrs {
		h.move(pagePorts[i], addr)
	}
	for _, setting := range []string{"HTTP=127.0.0.1:8080", "ADMIN=127.0.0.1:8081", "PEER=127.0.0.1:8082"} {
		h.env = append(h.env, "HOLDFAST_"+h.adapt(setting))
	}
	h.env = append(h.env, "LC_ALL=C", "TZ=UTC", "HOME="+h.dir, "HOLDFAST_WAL_SEGMENT_BYTES=4194304")
	h.env = append(h.env, slowMachine...)
	if err := os.WriteFile(filepath.Join(h.dir, ".curlrc"), []byte("header = \"Request-Timeout-Ms: 60000\"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(h.dir, "bin"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(program(t), filepath.Join(h.dir, "bin", "holdfast")); err != nil {
		t.Fatal(err)
	}
	deploy, err := filepath.Abs(filepath.Join("..", "..", "..", "deploy"))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(deploy, filepath.Join(h.dir, "deploy")); err != nil {
		t.Fatal(err)
	}
	return h
}

// move maps a port in the page to the port of addr.
func (h *pageEnv) move(port, addr string) {
	_, own, _ := net.SplitHostPort(addr)
	h.toActual[":"+port], h.toPage[":"+own] = ":"+own, ":"+port
}

// withPostgres redirects "sudo -u postgres" to server.
func (h *pageEnv) withPostgres(server *pgtest.Server) {
	h.move("5432", server.Addr())
	h.before = h.adapt("sudo() { shift 2; PGHOST=127.0.0.1 PGPORT=" + strings.TrimPrefix(h.toActual[":5432"], ":") +
		" PGUSER=postgres PGPASSWORD=" + pgtest.Password + ` "$@"; }` + "\nexport PGPORT=" + strings.TrimPrefix(h.toActual[":5432"], ":"))
}

// adapt adapts a page's commands to this environment. With --config, the address variables are
// unset because they would override the file.
func (h *pageEnv) adapt(commands string) string {
	for port, own := range h.toActual {
		commands = strings.ReplaceAll(commands, port, own)
	}
	if h.retries {
		commands = retryFunction + repeatable.ReplaceAllString(commands, "retry $0")
	}
	if strings.Contains(commands, "--config") {
		commands = "unset HOLDFAST_HTTP HOLDFAST_ADMIN HOLDFAST_PEER\n" + commands
	}
	return commands
}

// asPrinted translates ports and paths in the output back to the page's.
func (h *pageEnv) asPrinted(out string) string {
	out = strings.ReplaceAll(out, "\r", "")
	for own, port := range h.toPage {
		column := strings.Repeat(" ", len(own)-len(port)) // keeps tables aligned
		out = strings.ReplaceAll(strings.ReplaceAll(out, own+" ", port+column+" "), own, port)
	}
	out = regexp.MustCompile(`(?m)^bash: line \d+: +\d+ Killed.*\n`).ReplaceAllString(out, "")
	return strings.Trim(strings.ReplaceAll(out, h.dir, "~"), "\n")
}

// differs are the parts of an output that differ from run to run.
var differs = []struct {
	what *regexp.Regexp
	name string
}{
	{regexp.MustCompile(`\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:?\d\d)?`), "TIME"},
	{regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}`), "REQUEST"},
	{regexp.MustCompile(`\b[0-9a-f]{32,64}\b`), "HEX"},
	{regexp.MustCompile(`\bh[0-9a-z]{7}1[0-9a-z]{2}\b`), "ORDER"},
	{regexp.MustCompile(`\b[0-9a-z]{5}((-\d+){4})`), "ISSUER$1"},
	{regexp.MustCompile(`\bs[0-9a-f]{16}\b`), "SKU"},
	{regexp.MustCompile(`hf_[0-9A-Za-z_-]{43}`), "KEY"},
	{regexp.MustCompile(`\bgo1\.\d+(\.\d+)?\b`), "GO"},
	{regexp.MustCompile(`@\[[\d.]+\]`), "@[AT]"},
	{regexp.MustCompile(`Content-Length: \d+|"(as_of_index|shard)":\d+|\d+\.\d+`), "N"},
	{regexp.MustCompile(`(?m)^(intact +).*$`), "$1 N"},
	{regexp.MustCompile(`(?m)TIME +\d+$`), "TIME INDEX"},
	{regexp.MustCompile(`[ \t]+`), " "},
}

// shape masks the parts of the output that vary.
func shape(out string) string {
	for _, d := range differs {
		out = d.what.ReplaceAllString(out, d.name)
	}
	return strings.TrimSpace(out)
}

// repeatable matches the commands that are safe to repeat after a transient error.
var repeatable = regexp.MustCompile(`(?m)^bin/holdfast (cluster (transfer|set|backup|add|remove|rebuild|switch)|order place|sku (create|adjust .* --key|unfreeze))`)

// retryFunction runs a command until it succeeds, and prints only the output of the last attempt.
// A switch can complete and then fail its checks. Its table is kept, because a repeat only checks.
const retryFunction = `retry() {
  local tries=0 result=retry.out
  until "$@" >retry.out 2>retry.err || ((++tries == 120)); do
    if grep -q ' switch .* completed ' retry.out; then result=switched.out; cp retry.out $result; fi
    sleep 1
  done
  cat $result; cat retry.err >&2
}
`

// kinds reduces cluster output to a sorted set of lines without numbers, durations or leadership
// transfers.
func kinds(out string) string {
	out = regexp.MustCompile(`(?m)^shard \d+: \w+ leadership to .*$`).ReplaceAllString(out, "")
	out = regexp.MustCompile(`[+-]?\b(\d+(\.\d+)?(µs|ms|s|m|h))+\b`).ReplaceAllString(out, "DURATION")
	out = regexp.MustCompile(`\d+`).ReplaceAllString(shape(out), "N")
	lines := strings.Split(out, "\n")
	slices.Sort(lines)
	return strings.TrimSpace(strings.Join(slices.Compact(lines), "\n"))
}
