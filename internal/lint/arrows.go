package lint

import (
	"fmt"
	"go/ast"
	"slices"
	"strings"
)

// module is the path of our own module: every import below it is ours.
const module = "holdfast"

// layer lists the packages of this module that a directory may import. The longest matching
// directory applies. Tests may also import internal. Only tests may import packages whose name ends
// in "test".
type layer struct {
	dir string
	may []string
}

// layers are listed bottom-up.
var layers = []layer{
	{"stock", []string{"stock"}},
	{"wal", []string{"wal"}},
	{"feed/reader", []string{"stock", "feed", "cluster/peer"}},
	{"feed", []string{"stock", "feed"}},
	{"cluster/meta", []string{"stock", "cluster/meta"}},
	{"cluster/membership", []string{"stock", "cluster"}},
	{"cluster/backup", []string{"stock", "wal", "cluster"}},
	{"cluster/forward", []string{"stock", "cluster"}},
	{"node/simtest", []string{"stock", "feed", "wal", "cluster", "actors", "storage", "node", "internal/sale", "internal/clocktest"}},
	{"cluster", []string{"stock", "wal", "cluster"}},
	{"actors", []string{"stock", "feed", "actors"}},
	{"monitor", []string{"stock", "feed", "cluster", "actors", "monitor", "internal/lograte", "api/apitest"}},
	{"client", nil},
	{"feed/webhook", []string{"client"}},
	{"api", []string{"stock", "feed", "cluster/meta", "api", "monitor", "client", "internal/lograte"}},
	{"storage/pgtest", []string{"internal/programtest", "internal/waittest"}},
	{"wal/fusetest", []string{"internal/programtest"}},
	{"storage", []string{"stock", "storage"}},
	{"node", []string{"stock", "feed", "wal", "cluster", "actors", "api", "storage", "node", "monitor", "client"}},
	{"bench/load", nil},
	{"internal/sale", []string{"stock"}},
	{"bench", []string{"stock", "feed", "wal", "cluster", "actors", "api", "storage", "node", "bench", "monitor", "client", "internal/sale"}},
	{"cmd", []string{"stock", "feed", "wal", "cluster", "actors", "api", "storage", "node", "bench", "cmd", "monitor", "client", "internal/sale"}},
	{example, []string{"client"}},
	{"internal", nil},
}

// containment restricts an external import to some directories and their subdirectories.
type containment struct {
	// imported is a path prefix; the longest match applies.
	imported string
	// code lists the directories that may import it; tests adds directories for test files.
	code, tests []string
}

const (
	everywhere = "."
	example    = "examples/tickets" // a shop's program, not a part of Holdfast
)

var (
	aboveCore = []string{"wal", "feed", "cluster", "actors", "monitor", "client", "api", "storage", "node", "bench", "cmd"}
	serving   = []string{"client", "feed/webhook", "api", "node", "bench", "cmd"}
	anyTest   = []string{everywhere}
)

// contained lists all permitted third-party imports and the restricted standard packages.
var contained = []containment{
	{"net/http", append([]string{example}, serving...), aboveCore},
	{"database/sql", []string{"storage", example}, []string{"node", "bench", "cmd"}},
	{"modernc.org/sqlite", []string{"storage", example}, []string{"node", "bench", "cmd"}},
	{"github.com/jackc/pgx/v5", []string{"storage", "bench/target"}, nil},
	{"github.com/asynkron/protoactor-go", []string{"actors"}, nil},
	{"github.com/asynkron/protoactor-go/remote", nil, nil},
	{"github.com/asynkron/protoactor-go/cluster", nil, nil},
	{"github.com/asynkron/protoactor-go/persistence", nil, nil},
	{"github.com/hashicorp/raft", []string{"cluster", "wal"}, nil},
	{"github.com/hashicorp/go-hclog", []string{"cluster", "wal"}, nil},
	{"github.com/redis/go-redis/v9", []string{"bench/target"}, nil},
	{"github.com/vmihailenco/msgpack/v5", []string{"stock", "cluster"}, []string{"stock", "cluster"}},
	{"github.com/cespare/xxhash/v2", []string{everywhere}, nil},
	{"github.com/HdrHistogram/hdrhistogram-go", []string{"bench", "cmd"}, aboveCore},
	{"github.com/golang-jwt/jwt/v5", []string{"api", "bench", "cmd"}, aboveCore},
	{"github.com/google/uuid", []string{"api", "cluster", "node", "cmd"}, aboveCore},
	{"github.com/KimMachineGun/automemlimit", []string{"node", "cmd"}, nil},
	{"github.com/prometheus/client_golang", aboveCore, nil},
	{"github.com/prometheus/client_golang/prometheus/promhttp", serving, nil},
	{"github.com/prometheus/client_model", nil, aboveCore},
	{"github.com/spf13/cobra", []string{"cmd"}, nil},
	{"github.com/spf13/pflag", []string{"cmd"}, nil},
	{"go.yaml.in/yaml/v3", []string{"api", "cmd"}, []string{"internal", "monitor"}},
	{"go.opentelemetry.io/otel", []string{"api", "node", "cmd"}, nil},
	{"go.opentelemetry.io/proto/otlp", nil, []string{"api"}},
	{"google.golang.org/protobuf", nil, []string{"api"}},
	{"github.com/go-logr/logr", []string{"api"}, nil},
	{"github.com/hanwen/go-fuse/v2", nil, []string{"wal"}},
	{"github.com/getkin/kin-openapi", nil, []string{"api"}},
	{"golang.org/x/sys", []string{"wal", "storage", "node", "cmd"}, aboveCore},
	{"golang.org/x/sync", aboveCore, nil},
	{"golang.org/x/time", []string{"api"}, nil},
	{"golang.org/x/term", []string{"cmd"}, nil},
	{"github.com/standard-webhooks/standard-webhooks/libraries", []string{"feed/webhook", "cmd", example}, nil},
	{"github.com/chromedp", nil, []string{"cmd"}},
	{"go.uber.org/goleak", nil, anyTest},
	{"pgregory.net/rapid", nil, anyTest},
	{"github.com/rogpeppe/go-internal", nil, anyTest},
	{"github.com/anishathalye/porcupine", nil, anyTest},
}

func checkArrows(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.files {
		from, known := layerOf(f.dir)
		if !known {
			found = append(found, Finding{Path: f.path, Text: "package " + f.dir + " has no place in the table of layers"})
			continue
		}
		for _, spec := range f.ast.Imports {
			imported, ours := strings.CutPrefix(importPath(spec), module+"/")
			if ours && servesTests(imported) && !f.test && !servesTests(f.dir) {
				text := fmt.Sprintf("%s serves tests; %s may not import it", imported, f.dir)
				found = append(found, Finding{Path: f.path, Line: f.line(spec), Text: text})
				continue
			}
			if !ours || imported == f.dir || within(imported, "internal/vfs") || slices.ContainsFunc(from.may, func(dir string) bool { return within(imported, dir) }) {
				continue
			}
			if (f.test || servesTests(f.dir)) && within(imported, "internal") {
				continue
			}
			text := fmt.Sprintf("%s may not import %s", f.dir, imported)
			found = append(found, Finding{Path: f.path, Line: f.line(spec), Text: text})
		}
	}
	return found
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
	if slices.ContainsFunc(allowed, func(dir string) bool { return dir == everywhere || within(f.dir, dir) }) {
		return ""
	}
	return fmt.Sprintf("%s may not import %s", f.dir, imported)
}

func layerOf(dir string) (layer, bool) {
	best, known := layer{}, false
	for _, l := range layers {
		if within(dir, l.dir) && len(l.dir) > len(best.dir) {
			best, known = l, true
		}
	}
	return best, known
}

func containmentOf(imported string) (containment, bool) {
	best, known := containment{}, false
	for _, c := range contained {
		if within(imported, c.imported) && len(c.imported) > len(best.imported) {
			best, known = c, true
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
	case first == module:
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
				was, is := importGroup(importPath(before)), importGroup(importPath(spec))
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
