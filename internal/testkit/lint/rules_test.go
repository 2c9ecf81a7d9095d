package lint

import (
	"fmt"
	"go/token"
	"maps"
	"slices"
	"strings"
	"testing"
)

// sample is a small tree and the findings that a rule must report.
type sample struct {
	rule string
	name string
	// files are path and text.
	files map[string]string
	// want has one "path:line: part of the text" for each finding; none for a right sample.
	want []string
}

func one(path, text string) map[string]string { return map[string]string{path: text} }

// Every rule needs a passing and a failing sample.
func TestRules(t *testing.T) {
	seen := map[string][2]int{}
	for _, s := range slices.Concat(layoutSamples(), importSamples(), groupSamples(), shapeSamples(), bannedSamples(),
		statementSamples(), pageSamples(), proseSamples(), translationSamples(), commandSamples()) {
		counts := seen[s.rule]
		if len(s.want) > 0 {
			counts[0]++
		} else {
			counts[1]++
		}
		seen[s.rule] = counts
		t.Run(s.rule+"/"+s.name, func(t *testing.T) { s.check(t) })
	}
	for _, r := range rules {
		if c := seen[r.name]; c[0] == 0 || c[1] == 0 {
			t.Errorf("rule %s has %d wrong samples and %d right ones", r.name, c[0], c[1])
		}
	}
}

func (s sample) check(t *testing.T) {
	t.Helper()
	tree := &Tree{fset: token.NewFileSet(), paths: map[string]bool{}}
	for _, path := range slices.Sorted(maps.Keys(s.files)) {
		if err := tree.add(path, s.files[path]); err != nil {
			t.Fatal(err)
		}
	}
	var got []string
	for _, f := range Check(tree) {
		if f.Rule == s.rule {
			got = append(got, fmt.Sprintf("%s:%d: %s", f.Path, f.Line, f.Text))
		}
	}
	if len(got) != len(s.want) {
		t.Fatalf("got %d findings, want %d:\n%s", len(got), len(s.want), strings.Join(got, "\n"))
	}
	for i, want := range s.want {
		at, part, _ := strings.Cut(want, ": ")
		if !strings.HasPrefix(got[i], at+": ") || !strings.Contains(got[i], part) {
			t.Errorf("finding %d is %q, want %q", i, got[i], want)
		}
	}
}

func imports(pkg string, paths ...string) string {
	return "package " + pkg + "\n\nimport (\n\t_ \"" + strings.Join(paths, "\"\n\t_ \"") + "\"\n)\n"
}

// A row that names a higher folder would suggest an import that the order forbids.
func TestRestrictionsOnlyNarrowTheOrder(t *testing.T) {
	for _, row := range restrictions {
		for _, dir := range slices.Concat(row.only, forTests[row.dir]) {
			if rankOf(dir) < 0 || rankOf(dir) > rankOf(row.dir) {
				t.Errorf("the row of %s allows %s, which is not in the same or a lower folder", row.dir, dir)
			}
		}
	}
}

// The order of the folders would allow all of these imports.
func TestPackagesStayApart(t *testing.T) {
	for file, forbidden := range map[string][]string{
		"stock/a_test.go":         {"client", "stock/pricing"},
		"stock/pricing/a.go":      {"client"},
		"storage/a.go":            {"storage/feed", "stock/pricing"},
		"storage/feed/a.go":       {"storage"},
		"cluster/forward/a.go":    {"cluster/feedreader", "storage/feed"},
		"actors/a.go":             {"storage", "stock/pricing"},
		"api/a_test.go":           {"actors", "api/monitor", "api/monitor/alert", "storage"},
		"api/monitor/a.go":        {"api", "client"},
		"api/transport/a_test.go": {"api", "api/access", "stock"},
		"bench/sale/a.go":         {"bench", "api"},
		node + "/a.go":            {"bench", "bench/sale", "cmd/holdfast/cli", relay, testkit + "/monitoring"},
		node + "/a_test.go":       {"bench", "cmd/holdfast/cli"},
		relay + "/a.go":           {"api", "stock", node},
	} {
		for _, imported := range forbidden {
			s := sample{rule: "arrows", files: one(file, imports("p", module+"/"+imported)), want: []string{file + ":4: " + imported}}
			t.Run(file+" imports "+imported, s.check)
		}
	}
}

func layoutSamples() []sample {
	tree := func(folders []string, more ...string) map[string]string {
		files := map[string]string{}
		for _, folder := range folders {
			files[folder+"/a.md"] = ""
		}
		for _, path := range more {
			files[path] = ""
		}
		return files
	}
	return []sample{
		{"top-level", "another folder", tree(topLevel, "scripts/ci/a.sh", "scripts/b.py"), []string{"scripts:0: move this"}},
		{"top-level", "a missing folder", tree(topLevel[1:]), []string{"internal:0: is missing"}},
		{"top-level", "files, hidden folders and data", tree(topLevel, "README.md", ".ci/a.sh", "n1/node.json", "secrets/keys.yaml"), nil},

		{"reserved-name", "a package", one("bench/x/a.go", "package target\n"), []string{"bench/x/a.go:0: claim"}},
		{"reserved-name", "a parent", one("bench/target/x/a.go", "package x\n"), []string{"bench/target/x/a.go:0: claim"}},
		{"reserved-name", "a file", one("bench/targets/target.go", "package targets\n"), nil},
	}
}

func importSamples() []sample {
	return []sample{
		{"arrows", "the domain imports nothing of ours", one("stock/a.go", imports("stock", "holdfast/wal")),
			[]string{"stock/a.go:4: stock may not import wal"}},
		{"arrows", "the rules import no library", one("stock/ledger/a.go", imports("ledger", "holdfast/internal/vfs")),
			[]string{"stock/ledger/a.go:4: stands alone"}},
		{"arrows", "storage imports no rules", one("storage/a.go", imports("storage", "holdfast/stock/ledger")),
			[]string{"storage/a.go:4: only the values"}},
		{"arrows", "the log imports no orders", one("wal/a.go", imports("wal", "holdfast/stock")), []string{"wal/a.go:4: import stock"}},
		{"arrows", "neighbours", one("actors/a.go", imports("actors", "holdfast/stock", "holdfast/cluster")),
			[]string{"actors/a.go:5: import cluster"}},
		{"arrows", "neighbours in a test", one("api/a_test.go", imports("api_test", "holdfast/actors")), []string{"api/a_test.go:4: import actors"}},
		{"arrows", "upwards", one("cluster/a.go", imports("cluster", "holdfast/wal", "holdfast/cmd/holdfast/node")), []string{"cluster/a.go:5: import cmd/holdfast/node"}},
		{"arrows", "upwards from below", one("storage/sub/a.go", imports("sub", "holdfast/cmd/holdfast")),
			[]string{"storage/sub/a.go:4: import cmd/holdfast"}},
		{"arrows", "upwards in a test", one("cmd/holdfast/node/a_test.go", imports("node", "holdfast/sdk")), []string{"cmd/holdfast/node/a_test.go:4: upwards"}},
		{"arrows", "upwards in test support",
			one("internal/xtest/a.go", imports("xtest", "holdfast/stock")), []string{"internal/xtest/a.go:4: upwards"}},
		{"arrows", "the client's tests import no server",
			one("client/a_test.go", imports("client_test", "holdfast/api/apitest")), []string{"client/a_test.go:4: upwards"}},
		{"arrows", "the client imports no library of ours",
			one("client/a.go", imports("client", "holdfast/internal/vfs")), []string{"client/a.go:4: stands alone"}},
		{"arrows", "internal outside tests",
			one("cmd/holdfast/node/a.go", imports("node", "holdfast/internal/testkit/poll")), []string{"cmd/holdfast/node/a.go:4: import internal/testkit/poll"}},
		{"arrows", "a test's package in the product", one("cmd/holdfast/node/a.go", imports("node", "holdfast/wal/disktest")), []string{"cmd/holdfast/node/a.go:4: serves tests"}},
		{"arrows", "an unlisted package", one("misc/a.go", "package misc\n"), []string{"misc/a.go:0: no place"}},
		{"arrows", "a similar name is another package", one("stocks/a.go", "package stocks\n"), []string{"stocks/a.go:0: no place"}},
		{"arrows", "as drawn", map[string]string{
			"stock/a_test.go": imports("stock_test", "holdfast/stock", "holdfast/stock/oracle"), "wal/a.go": imports("wal", "holdfast/wal/memfs", "holdfast/internal/vfs"),
			"cluster/a.go":           imports("cluster", "holdfast/stock", "holdfast/wal", "holdfast/cluster/meta"),
			"api/a.go":               imports("api", "holdfast/stock", "holdfast/client"),
			"cmd/holdfast/node/a.go": imports("node", "holdfast/actors", "holdfast/api"), "cmd/holdfast/a.go": imports("main", "holdfast/cmd/holdfast/node"),
			"cmd/holdfast/node/a_test.go": imports("node", "holdfast/internal/testkit/poll", "holdfast/wal/disktest"), "wal/disktest/a.go": imports("disktest", "holdfast/wal"),
		}, nil},

		{"contained", "actors' library",
			one("cmd/holdfast/node/a.go", imports("node", "github.com/asynkron/protoactor-go/actor")), []string{"cmd/holdfast/node/a.go:4: cmd/holdfast/node may not"}},
		{"contained", "half of it nowhere", one("actors/a.go", imports("actors", "github.com/asynkron/protoactor-go/remote")),
			[]string{"actors/a.go:4: actors may not"}},
		{"contained", "a separate directory", map[string]string{
			"api/monitor/a.go": imports("monitor", "net/http"), node + "/a.go": imports("node", "github.com/spf13/cobra"),
			"storage/feed/a.go": imports("feed", "database/sql"),
		}, []string{"api/monitor/a.go:4: net/http", node + "/a.go:4: cobra", "storage/feed/a.go:4: database/sql"}},
		{"contained", "raft", one("actors/a.go", imports("actors", "github.com/hashicorp/raft")), []string{"actors/a.go:4: actors may not"}},
		{"contained", "http", one("cluster/a.go", imports("cluster", "net/http/pprof")), []string{"cluster/a.go:4: cluster may not"}},
		{"contained", "sql", one("cmd/holdfast/a.go", imports("main", "database/sql", "modernc.org/sqlite")),
			[]string{"cmd/holdfast/a.go:4: database/sql", "cmd/holdfast/a.go:5: sqlite"}},
		{"contained", "a test library in the product", one("stock/a.go", imports("stock", "pgregory.net/rapid")), []string{"stock/a.go:4: rapid"}},
		{"contained", "an unlisted one", one("api/a.go", imports("api", "gopkg.in/yaml.v3")), []string{"api/a.go:4: not in the table"}},
		{"contained", "where it belongs", map[string]string{
			"actors/a.go": imports("actors", "github.com/asynkron/protoactor-go/actor"), "wal/a.go": imports("wal", "github.com/hashicorp/raft"),
			"api/a.go": imports("api", "net/http", "holdfast/stock"), "storage/a.go": imports("storage", "database/sql", "modernc.org/sqlite"),
			"cmd/holdfast/node/a_test.go": imports("node", "database/sql"), "stock/a_test.go": imports("stock", "pgregory.net/rapid", "net/url"),
			"stock/stocktest/a.go": imports("stocktest", "pgregory.net/rapid"),
		}, nil},
	}
}

func groupSamples() []sample {
	file := func(specs string) map[string]string {
		return one("cmd/holdfast/node/a.go", "package node\n\nimport (\n"+specs+")\n")
	}
	return []sample{
		{"imports", "another order", file("\t_ \"holdfast/api\"\n\n\t_ \"fmt\"\n"), []string{"cmd/holdfast/node/a.go:6: import order"}},
		{"imports", "one heap", file("\t_ \"fmt\"\n\t_ \"example.org/x\"\n\t_ \"holdfast/api\"\n"),
			[]string{"cmd/holdfast/node/a.go:5: no blank line", "cmd/holdfast/node/a.go:6: no blank line"}},
		{"imports", "three groups", file("\t_ \"fmt\"\n\t_ \"os\"\n\n\t_ \"example.org/x\"\n\n\t_ \"holdfast/api\"\n"), nil},
		{"imports", "two groups of one kind", file("\t_ \"fmt\"\n\n\t_ \"os\"\n"), nil},
	}
}

func shapeSamples() []sample {
	body := func(lines int) string {
		return "package stock\n\nfunc f() {\n" + strings.Repeat("\tg()\n", lines) + "}\n"
	}
	return []sample{
		{"size", "a function of 71 lines", one("stock/a.go", body(69)), []string{"stock/a.go:3: f has 71 lines"}},
		{"size", "also in a test", one("stock/a_test.go", body(69)), []string{"stock/a_test.go:3: f has 71 lines"}},
		{"size", "a file of 601 lines", one("stock/a.go", "package stock\n"+strings.Repeat("\n", 600)), []string{"stock/a.go:0: 601 lines"}},
		{"size", "at the bounds", map[string]string{
			"stock/a.go": body(68), "stock/b.go": "package stock\n" + strings.Repeat("\n", 599),
			"stock/c_test.go": "package stock\n" + strings.Repeat("\n", 700),
		}, nil},

		{"package-doc", "none", one("stock/a.go", "package stock\n"), []string{"stock:0: 0 package comments"}},
		{"package-doc", "wrong opening", one("stock/a.go", "// Step 10.\npackage stock\n"), []string{"stock/a.go:1: Package stock"}},
		{"package-doc", "one", one("stock/a.go", "// Package stock sells.\npackage stock\n"), nil},

		{"exported-doc", "functions, types, methods, values", one("stock/a.go",
			"package stock\n\nfunc F() {}\n\ntype T struct{}\n\nfunc (t *T) M() {}\n\nfunc (T) N() {}\n\n"+
				"const C = 1\n\nvar (\n\tV = 1\n)\n\ntype (\n\tU int\n)\n"),
			[]string{"stock/a.go:3: F", "stock/a.go:5: T", "stock/a.go:7: M", "stock/a.go:9: N", "stock/a.go:11: C", "stock/a.go:14: V", "stock/a.go:18: U"}},
		{"exported-doc", "a blank line ends a shared comment", one("stock/a.go",
			"package stock\n\ntype t[K any] int\n\n// T is one.\ntype T[K any] int\n\n"+
				"// M is one.\nfunc (T[K]) M() {}\n\nfunc (*T[K]) M2() {}\n\nfunc (t[K]) M() {}\n\nconst (\n"+
				"\t// A is one.\n\tA = 1\n\n\tB = 2\n)\n"), []string{"stock/a.go:11: M2", "stock/a.go:19: B"}},
		{"exported-doc", "documented, shared, not exported, or a test", map[string]string{
			"stock/a.go": "package stock\n\n// T is one.\ntype T int\n\n// M is one.\nfunc (T) M() {}\nfunc (u) M() {}\n\n" +
				"type u int\n\nfunc f() {}\n\n// Codes.\nconst (\n\tA = 1\n\n\tB = 2\n)\n\n" +
				"var (\n\t// X and Y are two.\n\tX = 1\n\tY = 2\n\n\tZ = 3 // Z is another.\n)\n",
			"stock/b.go":      "package stock\n\n// M is one.\nfunc (A) M() {}\nfunc (B) M() {}\nfunc (C) M() {}\n",
			"stock/a_test.go": "package stock\n\nfunc F() {}\n",
		}, nil},
	}
}

func bannedSamples() []sample {
	return []sample{
		{"pure-core", "imports", one("stock/a.go", imports("stock", "os", "net/http", "math/rand/v2", "log/slog")),
			[]string{"stock/a.go:4: os", "stock/a.go:5: net/http", "stock/a.go:6: math/rand/v2", "stock/a.go:7: log/slog"}},
		{"pure-core", "the clock, under another name too", one("stock/a.go", "package stock\n\nimport clock \"time\"\n\nvar t = clock.Now()\n"),
			[]string{"stock/a.go:5: time.Now"}},
		{"pure-core", "a container", one("stock/internal/x/a.go", imports("x", "os")), []string{"stock/internal/x/a.go:4: os"}},
		{"pure-core", "a goroutine", one("stock/a.go", "package stock\n\nfunc f() {\n\tgo f()\n}\n"), []string{"stock/a.go:4: goroutine"}},
		{"pure-core", "times that are given, tests, other packages", map[string]string{
			"stock/a.go":           "package stock\n\nimport \"time\"\n\nvar t = time.UnixMilli(0)\n",
			"stock/a_test.go":      "package stock\n\nimport \"time\"\n\nvar u = time.Now()\n",
			"storage/a.go":         "package storage\n\nimport \"time\"\n\nvar u = time.Now()\n",
			"stock/stocktest/a.go": "package stocktest\n\nfunc f() {\n\tgo f()\n}\n",
		}, nil},

		{"sleep", "in a test",
			one("cmd/holdfast/node/a_test.go", "package node\n\nimport \"time\"\n\nfunc f() { time.Sleep(time.Second) }\n"), []string{"cmd/holdfast/node/a_test.go:5: sleeps"}},
		{"sleep", "elsewhere, or of another", map[string]string{
			"cmd/holdfast/node/a.go":      "package node\n\nimport \"time\"\n\nfunc f() { time.Sleep(time.Second) }\n",
			"cmd/holdfast/node/a_test.go": "package node\n\nfunc f() { cat.Sleep() }\n",
		}, nil},

		{"atomics", "untyped",
			one("wal/a.go", "package wal\n\nimport \"sync/atomic\"\n\nvar n int64\n\nfunc f() { atomic.AddInt64(&n, 1); atomic.StorePointer(nil, nil) }\n"),
			[]string{"wal/a.go:7: AddInt64", "wal/a.go:7: StorePointer"}},
		{"atomics", "typed", one("wal/a.go", "package wal\n\nimport \"sync/atomic\"\n\nvar n atomic.Int64\n\nvar p atomic.Pointer[int]\n"), nil},

		{"one-effect", "an assignment, a call and an increment", one("wal/a.go",
			"package wal\n\nfunc f(n int) {\nif n = 1; n > 0 {\n} else if f(n); n > 1 {\n}\nswitch n++; n {\n}\n}\n"),
			[]string{"wal/a.go:4: own line", "wal/a.go:5: own line", "wal/a.go:7: own line"}},
		{"one-effect", "a declaration", one("wal/a.go", "package wal\n\nfunc f() {\nif n := 1; n > 0 {\n}\n}\n"), nil},

		{"text", "marks and paths", map[string]string{
			"wal/a.go": "package wal\n\n// TO" + "DO: more\n", "docs/a.md": "See /wo" + "rk/main.\nIn /ho" + "me/someone/x.\n",
			"Makefile": "# FIX" + "ME\n",
		}, []string{"Makefile:1: FIX", "docs/a.md:1: machine", "docs/a.md:2: machine", "wal/a.go:3: TO"}},
		{"text", "innocent", one("docs/a.md", "All this work/rest, the /v1/orders route, hackers.\n"), nil},
	}
}

func pageSamples() []sample {
	const resources = "## Shared resources\n\n| resource | test |\n|---|---|\n| memory | `TestMemory` |\n"
	code := map[string]string{
		"stock/ledger.go": "package stock\n", "docs/other.md": "",
		"stock/ledger_test.go": "package stock\n\nfunc TestSellsExactlyN() {}\n",
	}
	page := func(text string) map[string]string {
		files := maps.Clone(code)
		files["docs/a.md"] = text
		return files
	}
	return []sample{
		{"promises", "one without a test, one twice, one missing", promises(func(page string) string {
			page = strings.Replace(page, "TestP3", "no test", 1)
			page = strings.Replace(page, "## 5. P", "## 4. P", 1)
			return page + "\n## Not a promise\n\n`TestNone`\n"
		}), []string{"docs/reference/guarantees.md:0: promise 3 names no test", "docs/reference/guarantees.md:0: promise 4 has 2", "docs/reference/guarantees.md:0: promise 5 has 0"}},
		{"promises", "all", promises(func(page string) string { return page }), nil},

		{"shared-resources", "a row without a test", one(resourcePage, resources+"| disk | none |\n"), []string{"docs/operating/security.md:6: names no test"}},
		{"shared-resources", "no table", one(resourcePage, "# Security\n"), []string{"docs/operating/security.md:0: is missing"}},
		{"shared-resources", "another table", one(resourcePage, resources+"\n## Other\n\n| disk | none |\n"), nil},

		{"links", "nowhere", page("[a](missing.md) and [b](../absent)\n\n[c](/docs/other.md)\n"),
			[]string{"docs/a.md:1: missing.md", "docs/a.md:1: ../absent", "docs/a.md:3: /docs/other.md"}},
		{"links", "outside", page("https://example.com/x\n"), []string{"docs/a.md:1: outside"}},
		{"links", "inside", page("[a](other.md#part) [b](../stock/ledger.go) [c](#here) http://127.0.0.1:8080/v1/orders\n"), nil},

		{"cited", "missing", page("The ledger is in `stock/book.go`, see `gone.md` and `./cmd/absent`.\n"),
			[]string{"docs/a.md:1: stock/book.go", "docs/a.md:1: gone.md", "docs/a.md:1: ./cmd/absent"}},
		{"cited", "missing, in a comment", one("stock/a.go", "package stock\n\n// See gone.md and other.go.\nvar x = 1\n"),
			[]string{"stock/a.go:3: gone.md"}},
		{"cited", "there", page("`stock/ledger.go`, `ledger.go`, other.md, `stock/*.go`, `./...`, `./stock/...`, 2.5 and so on...\n"), nil},

		{"cited-tests", "missing", page("Held by `TestNever`.\n"), []string{"docs/a.md:1: TestNever"}},
		{"cited-tests", "there", page("Held by `TestSellsExactlyN`. Tests are Testing.\n"), nil},

		{"references", "a page in a message", one("wal/a.go", "package wal\n\nconst hint = \"see docs/guides/gone.md\"\n"),
			[]string{"wal/a.go:3: docs/guides/gone.md"}},
		{"references", "a record across lines", map[string]string{
			"docs/design/adr/0070-a.md": "", "sdk/a.ts": "\n// See ADR\n// 7.\n",
		}, []string{"sdk/a.ts:2: record: 7"}},
		{"references", "there", map[string]string{
			"docs/design/adr/0070-a.md": "", "sdk/a.py": "# ADR 70 is docs/design/adr/0070-a.md.\n",
		}, nil},

		{"index", "linked only from another page", map[string]string{
			"docs/README.md": "[a](a.md)", "docs/a.md": "[b](b.md)", "docs/b.md": "",
		}, []string{"docs/b.md:0: index"}},
		{"index", "complete", map[string]string{
			"docs/README.md": "[a](design/adr/README.md)", "docs/design/adr/README.md": "[1](0001-a.md)", "docs/design/adr/0001-a.md": "",
		}, nil},
	}
}

// promises returns a page of all promises, each with a test, changed.
func promises(change func(string) string) map[string]string {
	page := "# Guarantees\n"
	for n := 1; n <= promiseCount; n++ {
		page += fmt.Sprintf("\n## %d. P\n\nTests: `TestP%d`\n", n, n)
	}
	return one(promisePage, change(page))
}

func proseSamples() []sample {
	comment := func(text string) map[string]string { return one("wal/a.go", "package wal\n\n\t// "+text+"\n") }
	return []sample{
		{"comment-width", "101 columns", comment(strings.Repeat("x", 94)), []string{"wal/a.go:3: 101 columns"}},
		{"comment-width", "100 columns", comment(strings.Repeat("µ", 93)), nil},
		{"markers", "across comment lines", comment("It is under\n// way."), []string{"wal/a.go:3: under way"}},
		{"markers", "in a page", one("docs/a.md", "\nNobody knows.\n"), []string{"docs/a.md:2: Nobody", "docs/a.md:2: knows"}},
		{"markers", "part of a word", comment("The parser understands masks."), nil},
		{"anchors", "missing", one("a.md", "# A\n[b](#b)"), []string{"a.md:2: #b"}},
		{"anchors", "present", one("a.md", "# A, b\n[b](a.md#a-b)"), nil},
	}
}

func translationSamples() []sample {
	const original = "# Sale\nThree nodes sell 1,000 units with `serve`: [more](b.md).\n## Run\n```sh\n# now\nrun --fast\n```\n"
	const translated = "# 秒杀\n[用](b.zh-CN.md) `serve` 卖 1,000 件，需要 3 个节点。\n## 运行\n```sh\n# now\nrun --fast\n```\n"
	with := func(from, to string) map[string]string {
		return map[string]string{"a.md": original, "a.zh-CN.md": strings.Replace(translated, from, to, 1)}
	}
	return []sample{
		{"translations", "equal in another order", with("", ""), nil},
		{"translations", "another figure", with("1,000", "1,001"), []string{"a.zh-CN.md:1: 1,000", "a.zh-CN.md:1: 1,001"}},
		{"translations", "a figure in words is missing", with("3", "几"), []string{`a.zh-CN.md:1: "3"`}},
		{"translations", "another command", with("fast", "slow"), []string{"a.zh-CN.md:3: --fast", "a.zh-CN.md:3: --slow"}},
		{"translations", "a name is missing", with("`serve`", ""), []string{"a.zh-CN.md:1: serve"}},
		{"translations", "a link is missing", with("(b.zh-CN.md)", ""), []string{"a.zh-CN.md:1: b.md"}},
		{"translations", "a section is missing", with("## ", ""), []string{"a.zh-CN.md:0: 1 headings"}},
	}
}

func commandSamples() []sample {
	const types = "package ledger\n\nfunc (*Pay) Kind() Kind { return KindPay }\nfunc (*Cancel) Kind() Kind { return KindCancel }\n"
	function := func(path, pkg, body string) map[string]string {
		return map[string]string{"stock/ledger/pay.go": types, path: "package " + pkg + "\n\nfunc f(c any) {\n" + body + "\n}\n"}
	}
	const typeSwitch = "switch c.(type) {\ncase *ledger.Pay:\n}"
	return []sample{
		{"command-table", "a type switch", function("actors/a.go", "actors", typeSwitch), []string{"actors/a.go:3: Pay"}},
		{"command-table", "two assertions", function("stock/ledger/a.go", "ledger", "_ = c.(*Pay)\n_ = c.(*Cancel)"),
			[]string{"stock/ledger/a.go:3: Cancel, Pay"}},
		{"command-table", "two kinds", function("api/a.go", "api", "_ = k == ledger.KindPay || k == ledger.KindCancel"),
			[]string{"api/a.go:3: Cancel, Pay"}},
		{"command-table", "one assertion", function("actors/a.go", "actors", "_ = c.(*ledger.Pay)"), nil},
		{"command-table", "the oracle", function("stock/stocktest/a.go", "stocktest", typeSwitch), nil},
		{"command-table", "another package's type", function("api/a.go", "api", "switch c.(type) {\ncase *Pay:\n}"), nil},
	}
}

func statementSamples() []sample {
	// The first statement is on line 4.
	body := func(statements ...string) string {
		return "package wal\n\nfunc f() {\n" + strings.Join(statements, "\n") + "\n}\n"
	}
	return []sample{
		{"tuples", "assignments and declarations",
			one("wal/a.go", body("a, b, c = 1, 2, 3", "d, e, f, g := 1, 2, 3, 4", "const h, i, j = 1, 2, 3")),
			[]string{"wal/a.go:4: 3 values", "wal/a.go:5: 4 values", "wal/a.go:6: 3 values"}},
		{"tuples", "a loop header in a test", one("wal/a_test.go", body("for a, b, c := 1, 2, 3; ; {}")),
			[]string{"wal/a_test.go:4: 3 values"}},
		{"tuples", "a swap, a call and zero values", one("wal/a.go", body("a, b = b, a", "c, d, e := g()", "var h, i, j int")), nil},

		{"mixed-operators", "on either side", one("wal/a.go", body("x = a && b || c", "x = a || b && c", "x = a && b || c && d")),
			[]string{"wal/a.go:4: mixed", "wal/a.go:5: mixed", "wal/a.go:6: mixed"}},
		{"mixed-operators", "nested in a test", one("wal/a_test.go", body("x = a && (b || c && d)")), []string{"wal/a_test.go:4: mixed"}},
		{"mixed-operators", "parentheses, or one operator",
			one("wal/a.go", body("x = a || (b && c)", "x = (a || b) && c", "x = a || b || g(c && d)")), nil},
	}
}
