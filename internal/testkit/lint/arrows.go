package lint

import (
	"fmt"
	"go/ast"
	"slices"
	"strings"
)

// module is the path of our own module: every import below it is ours.
const module = "holdfast"

// folders orders the top-level folders, lowest first. No file may import a package of a later
// folder, and that includes tests and test support. So the folders cannot form a cycle, whatever
// the other tables allow. A test that needs two folders belongs to the higher one.
var folders = []string{
	"internal", // tools that do not depend on orders or clusters
	"client",   // below the server, because the command line and the server's tests use it
	"stock",
	"wal",
	"storage",
	"cluster",
	"actors",
	"api",
	"bench",
	"cmd",
	"sdk", // above cmd, because its tests run the server
}

// testkit holds the tools for tests. The other packages of internal are libraries.
const testkit = "internal/testkit"

// separate directories have another job than the folder around them, so the tables below must name
// them: a row that allows "storage" does not allow storage/feed.
var separate = []string{
	"stock/pricing", "storage/feed", "cluster/feedreader", "api/monitor", "bench/sale", node, relay, "sdk/examples",
}

const (
	node  = "cmd/holdfast/node"
	relay = "cmd/holdfast/relay"
)

// covers reports whether a directory in a table includes the package in dir.
func covers(listed, dir string) bool {
	between := func(s string) bool { return within(dir, s) && !within(listed, s) }
	return within(dir, listed) && !slices.ContainsFunc(separate, between)
}

// standalone packages import nothing of this module, not even a library. Shops compile the client.
var standalone = map[string]bool{"client": true}

// inStateMachine reports whether dir is a part of the state machine of a shard. These packages
// import only each other, because the other libraries have clocks and files (R1).
func inStateMachine(dir string) bool {
	if dir == "internal/share" { // Admission uses its formula.
		return true
	}
	return covers("stock", dir) && !servesTests(dir)
}

// valuesOnly packages use the values of stock, but no requests or rules.
var valuesOnly = []string{"storage", "storage/feed", "api/monitor", "cluster/meta", "cluster/membership", "cluster/peer", "cluster/raftgroup"}

// restriction narrows what a directory may import from its own and lower folders. The longest
// matching directory applies. Imports of internal are not affected.
type restriction struct {
	dir  string
	only []string
}

// restrictions keep packages apart that the order of the folders would allow to meet. A directory
// without a row may import all of its own and lower folders.
var restrictions = []restriction{
	{"stock", []string{"stock"}},
	{"stock/pricing", []string{"stock"}},
	{"wal", []string{"wal"}}, // The log stores opaque entries.
	{"storage", []string{"stock", "storage"}},
	{"storage/feed", []string{"stock"}},
	{"storage/pgtest", nil},
	{"storage/mysqltest", nil},
	{"wal/fusetest", nil},

	{"cluster", []string{"stock", "wal", "cluster"}},
	{"cluster/cart", []string{"stock", "stock/pricing", "cluster/cart"}},
	{"cluster/meta", []string{"stock", "cluster/meta"}},
	{"cluster/membership", []string{"stock", "cluster"}},
	{"cluster/forward", []string{"stock", "cluster"}},
	{"cluster/search", []string{"stock", "cluster/peer", "storage"}},
	{"cluster/feedreader", []string{"stock", "cluster/peer", "storage/feed"}},

	// Raft is behind the interface actors.Log.
	{"actors", []string{"stock", "storage/feed", "actors"}},
	{"api/monitor", []string{"stock", "cluster", "storage/feed", "actors", "api/monitor"}},
	// The API takes only types from below. The node passes in the implementations.
	{"api", []string{
		"client", "stock", "stock/pricing", "storage/feed", "cluster/cart", "cluster/feedreader", "cluster/meta", "cluster/search",
		"api", "api/monitor/audit", "api/monitor/explain", "api/monitor/watch",
	}},
	// Connections do not depend on routes or orders.
	{"api/transport", []string{"api/transport"}},

	{"bench/sale", []string{"client", "stock"}}, // The audit ranks a draw as a buyer would.
	{"bench/load", nil},
	{"bench/chart", nil},

	// A node runs without the command line and the benchmarks.
	{node, []string{
		"client", "stock", "stock/pricing", "wal", "storage", "storage/feed", "cluster", "cluster/feedreader",
		"actors", "api", "api/monitor", node,
	}},
	{node + "/simtest", []string{"stock", "wal", "storage", "storage/feed", "cluster", "actors", "api/waitingroom", node}},
	{relay, []string{"client"}}, // The relay is an ordinary consumer of the HTTP API.

	{"sdk/conformance/godriver", []string{"client"}}, // A driver sees only what a shop sees.
	{"sdk/examples", []string{"client"}},
	{"sdk/examples/shop", []string{"client", "sdk/sdktest"}},
	{"sdk/examples/spring-shop", []string{"sdk/sdktest", "storage/mysqltest"}},
}

// forTests adds to the restriction of a directory, for test files and test support.
var forTests = map[string][]string{
	node:              {"bench/sale", relay},
	node + "/simtest": {"bench/sale", "stock/pricing"},
	relay:             {"stock", "api"}, // Its webhooks must match the contract of the API.
}

// containment restricts an external import to some directories and what they cover.
type containment struct {
	// imported is a path prefix; the longest match applies.
	imported string
	// code lists the directories that may import it; tests adds directories for test files.
	code, tests []string
}

const (
	everywhere = "."
	example    = "sdk/examples/tickets" // a shop's program, not a part of Holdfast
)

var (
	aboveCore = []string{
		"client", "wal", "storage", "storage/feed", "cluster", "cluster/feedreader", "actors",
		"api", "api/monitor", "bench", "cmd", node, relay,
	}
	serving = []string{"client", "api", "bench", "cmd", node, relay}
	anyTest = []string{everywhere}
)

// contained lists all permitted third-party imports and the restricted standard packages.
var contained = []containment{
	{"net/http", append([]string{"sdk", "sdk/examples"}, serving...), aboveCore},
	{"database/sql", []string{"storage", example}, []string{"bench", "cmd", node}},
	{"modernc.org/sqlite", []string{"storage", example}, []string{"bench", "cmd", node}},
	{"modernc.org/libc", []string{"storage"}, nil},
	{"github.com/jackc/pgx/v5", []string{"storage", "bench/lab/rival"}, nil},
	{"github.com/go-sql-driver/mysql", []string{"storage"}, nil},
	{"github.com/asynkron/protoactor-go", []string{"actors"}, nil},
	{"github.com/asynkron/protoactor-go/remote", nil, nil},
	{"github.com/asynkron/protoactor-go/cluster", nil, nil},
	{"github.com/asynkron/protoactor-go/persistence", nil, nil},
	{"github.com/hashicorp/raft", []string{"cluster", "wal"}, nil},
	{"github.com/hashicorp/go-hclog", []string{"cluster", "wal"}, nil},
	{"github.com/go-analyze/charts", []string{"bench/chart"}, nil},
	{"github.com/redis/go-redis/v9", []string{"bench/lab/rival"}, nil},
	{"github.com/vmihailenco/msgpack/v5", []string{"stock", "cluster"}, []string{"stock", "cluster"}},
	{"github.com/google/btree", []string{"stock"}, nil},
	{"github.com/cespare/xxhash/v2", []string{everywhere}, nil},
	{"github.com/HdrHistogram/hdrhistogram-go", []string{"bench", "cmd"}, aboveCore},
	{"github.com/golang-jwt/jwt/v5", []string{"client", "api", "bench", "cmd"}, aboveCore},
	{"github.com/dchest/captcha", []string{"api"}, nil},
	{"github.com/google/uuid", []string{"api", "cluster", "cmd", node}, aboveCore},
	{"github.com/KimMachineGun/automemlimit", []string{"cmd", node}, nil},
	{"github.com/prometheus/client_golang", append([]string{"internal/secrets"}, aboveCore...), nil},
	{"github.com/prometheus/client_golang/prometheus/promhttp", serving, nil},
	{"github.com/prometheus/client_model", nil, aboveCore},
	{"github.com/spf13/cobra", []string{"cmd"}, nil},
	{"github.com/spf13/pflag", []string{"cmd"}, nil},
	{"go.yaml.in/yaml/v3", []string{"api", "cmd"}, []string{"internal", "api/monitor", "sdk", node}},
	{"go.opentelemetry.io/otel", []string{"api", "cmd", node}, nil},
	{"go.opentelemetry.io/proto/otlp", nil, []string{"api"}},
	{"google.golang.org/protobuf", nil, []string{"api"}},
	{"github.com/go-logr/logr", []string{"api"}, nil},
	{"github.com/hanwen/go-fuse/v2", nil, []string{"wal"}},
	{"github.com/getkin/kin-openapi", nil, []string{"api"}},
	{"golang.org/x/sys", []string{"internal/platform", "internal/vfs", "wal", "storage", "cmd", node}, aboveCore},
	{"golang.org/x/net/http2", nil, []string{"api"}},
	{"golang.org/x/net/netutil", []string{"api"}, nil},
	{"golang.org/x/sync", aboveCore, nil},
	{"golang.org/x/time", []string{"api"}, nil},
	{"golang.org/x/text", []string{"cmd"}, nil},
	{"golang.org/x/text/unicode/rangetable", []string{"stock"}, nil},
	{"golang.org/x/text/unicode/norm", []string{"stock", "cmd"}, nil},
	{"golang.org/x/term", []string{"cmd"}, nil},
	{"github.com/standard-webhooks/standard-webhooks/libraries", []string{"client", "cmd", relay}, []string{example, "sdk"}},
	{"github.com/twmb/franz-go", []string{relay}, []string{"internal/testkit/kafkatest", "cmd"}},
	{"github.com/twmb/franz-go/pkg/kfake", nil, []string{relay, "cmd"}},
	{"github.com/chromedp", nil, []string{"internal/testkit/browsertest", "cmd"}},
	{"go.uber.org/goleak", nil, anyTest},
	{"pgregory.net/rapid", nil, anyTest},
	{"github.com/rogpeppe/go-internal", nil, anyTest},
	{"github.com/anishathalye/porcupine", nil, anyTest},
}

func checkArrows(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.files {
		if rankOf(f.dir) < 0 {
			found = append(found, Finding{Path: f.path, Text: "package " + f.dir + " has no place in the order of folders"})
			continue
		}
		for _, spec := range f.ast.Imports {
			imported, ours := strings.CutPrefix(importPath(spec), module+"/")
			if !ours {
				continue
			}
			if reason := forbids(f, imported); reason != "" {
				text := fmt.Sprintf("%s may not import %s: %s", f.dir, imported, reason)
				found = append(found, Finding{Path: f.path, Line: f.line(spec), Text: text})
			}
		}
	}
	return found
}

// forbids returns why f may not import a package of this module, or "".
func forbids(f *goFile, imported string) string {
	production := !f.test && !servesTests(f.dir)
	switch {
	case imported == f.dir: // an external test
		return ""
	case rankOf(imported) > rankOf(f.dir):
		return "the import runs upwards"
	case production && standalone[f.dir]:
		return "the package stands alone"
	case production && inStateMachine(f.dir) && !inStateMachine(imported):
		return "the state machine stands alone"
	case production && imported == "stock/ledger" && slices.Contains(valuesOnly, f.dir):
		return "the package needs only the values of stock"
	case production && (servesTests(imported) || within(imported, testkit)):
		return "it serves tests"
	case within(imported, "internal"):
		return ""
	}
	row, restricted := restrictionOf(f.dir)
	allowed := row.only
	if !production {
		allowed = slices.Concat(row.only, forTests[row.dir])
	}
	if restricted && !slices.ContainsFunc(allowed, func(dir string) bool { return covers(dir, imported) }) {
		return "see the restriction of " + row.dir
	}
	return ""
}

// rankOf returns the index of a directory's top-level folder in folders, or -1.
func rankOf(dir string) int {
	folder, _, _ := strings.Cut(dir, "/")
	return slices.Index(folders, folder)
}

func checkContained(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.files {
		for _, spec := range f.ast.Imports {
			if text := escapes(f, spec); text != "" {
				found = append(found, Finding{Path: f.path, Line: f.line(spec), Text: text})
			}
		}
	}
	return found
}

func escapes(f *goFile, spec *ast.ImportSpec) string {
	imported := importPath(spec)
	if imported == module || within(imported, module) {
		return ""
	}
	row, listed := containmentOf(imported)
	if !listed {
		if first, _, _ := strings.Cut(imported, "/"); strings.Contains(first, ".") {
			return imported + " is not in the table of third parties"
		}
		return "" // the standard library
	}
	allowed := row.code
	if f.test || servesTests(f.dir) {
		allowed = slices.Concat(row.code, row.tests)
	}
	if slices.ContainsFunc(allowed, func(dir string) bool { return dir == everywhere || covers(dir, f.dir) }) {
		return ""
	}
	return fmt.Sprintf("%s may not import %s", f.dir, imported)
}

func restrictionOf(dir string) (restriction, bool) {
	best := restriction{}
	known := false
	for _, r := range restrictions {
		if within(dir, r.dir) && len(r.dir) > len(best.dir) {
			best = r
			known = true
		}
	}
	return best, known
}

func containmentOf(imported string) (containment, bool) {
	best := containment{}
	known := false
	for _, c := range contained {
		if within(imported, c.imported) && len(c.imported) > len(best.imported) {
			best = c
			known = true
		}
	}
	return best, known
}

// servesTests reports whether dir is a test support package.
func servesTests(dir string) bool { return strings.HasSuffix(dir, "test") }

// within reports whether a path is dir or lies below it.
func within(p, dir string) bool { return p == dir || strings.HasPrefix(p, dir+"/") }

// Import groups, in order.
const (
	importStd = iota
	importThird
	importOurs
)

func importGroup(name string) int {
	first, _, _ := strings.Cut(name, "/")
	switch {
	case within(name, module):
		return importOurs
	case strings.Contains(first, "."):
		return importThird
	}
	return importStd
}

// checkImports requires imports in three groups with a blank line between: the standard library,
// third parties, ours.
func checkImports(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.files {
		var before *ast.ImportSpec
		for _, spec := range f.ast.Imports {
			if before != nil {
				was := importGroup(importPath(before))
				is := importGroup(importPath(spec))
				adjacent := f.endLine(before)+1 == f.line(spec)
				switch {
				case is < was:
					found = append(found, Finding{Path: f.path, Line: f.line(spec), Text: "import order is standard library, third parties, ours"})
				case is > was && adjacent:
					found = append(found, Finding{Path: f.path, Line: f.line(spec), Text: "no blank line before another group of imports"})
				}
			}
			before = spec
		}
	}
	return found
}
