// Package lint checks the repository's conventions: imports, sizes, comments and documentation.
//
// Load parses the tree, and Check applies every rule. TestTree does this for the repository itself.
// A new rule needs a passing and a failing sample in TestRules.
package lint

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// Finding is one place where the tree breaks a rule.
type Finding struct {
	// Line is 0 for a finding about a whole file or directory.
	Path string
	Line int
	Rule string
	Text string
}

// String returns the finding as path:line: rule: text.
func (f Finding) String() string { return fmt.Sprintf("%s:%d: %s: %s", f.Path, f.Line, f.Rule, f.Text) }

type rule struct {
	name string
	find func(*Tree) []Finding
}

var rules = []rule{
	{"top-level", checkTopLevel},
	{"reserved-name", checkReservedName},
	{"arrows", checkArrows},
	{"contained", checkContained},
	{"imports", checkImports},
	{"size", checkSize},
	{"package-doc", checkPackageDocs},
	{"exported-doc", checkExportedDocs},
	{"pure-core", checkPureCore},
	{"sleep", checkSleep},
	{"atomics", checkAtomics},
	{"one-effect", checkOneEffect},
	{"tuples", checkTuples},
	{"mixed-operators", checkMixedOperators},
	{"command-table", checkCommandTable},
	{"text", checkText},
	{"comment-width", checkCommentWidth},
	{"markers", checkMarkers},
	{"links", checkLinks},
	{"anchors", checkAnchors},
	{"cited", checkCited},
	{"cited-tests", checkCitedTests},
	{"references", checkReferences},
	{"index", checkIndex},
	{"translations", checkTranslations},
	{"promises", checkPromises},
	{"shared-resources", checkSharedResources},
}

// Check returns the findings of all rules, ordered by rule, path and line.
func Check(t *Tree) []Finding {
	var all []Finding
	for _, r := range rules {
		found := r.find(t)
		for i := range found {
			found[i].Rule = r.name
		}
		slices.SortStableFunc(found, func(a, b Finding) int {
			return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Line, b.Line))
		})
		all = append(all, found...)
	}
	return all
}

// Tree is the parsed repository. Paths are slash-separated and relative to its root.
type Tree struct {
	fset *token.FileSet
	// files are the Go files in lexical order.
	files []*goFile
	// texts are documentation, scripts, configuration and Go sources.
	texts []textFile
	// paths holds every file and directory.
	paths map[string]bool
}

type goFile struct {
	path  string
	dir   string
	test  bool
	fset  *token.FileSet
	ast   *ast.File
	lines int
	text  string
}

type textFile struct {
	path string
	text string
}

// line returns the line on which the node begins.
func (f *goFile) line(n ast.Node) int { return f.fset.Position(n.Pos()).Line }

// endLine returns the line on which the node ends.
func (f *goFile) endLine(n ast.Node) int { return f.fset.Position(n.End()).Line }

// Load reads the tree below root. It skips testdata, build output, npm packages and hidden
// directories except .ci.
func Load(root string) (*Tree, error) {
	t := &Tree{fset: token.NewFileSet(), paths: map[string]bool{".": true}}
	err := filepath.WalkDir(root, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, name)
		if err != nil || rel == "." {
			return err
		}
		rel = filepath.ToSlash(rel)
		if entry.IsDir() && (skipDir(entry.Name()) || isMavenOutput(name)) {
			return filepath.SkipDir
		}
		t.paths[rel] = true
		if !entry.Type().IsRegular() || !isText(rel) {
			return nil
		}
		return t.read(name, rel)
	})
	if err != nil {
		return nil, fmt.Errorf("lint: read the tree at %s: %w", root, err)
	}
	return t, nil
}

func skipDir(name string) bool {
	switch name {
	case ".ci":
		return false
	case "testdata", "bin", "holdfast-data", "node_modules", "dist", "__pycache__":
		return true
	}
	return strings.HasPrefix(name, ".")
}

func isMavenOutput(dir string) bool {
	_, err := os.Stat(filepath.Join(filepath.Dir(dir), "pom.xml"))
	return err == nil && filepath.Base(dir) == "target"
}

func isText(rel string) bool {
	switch path.Ext(rel) {
	case ".go", ".md", ".sh", ".yml", ".yaml", ".json", ".service", ".txt",
		".ts", ".js", ".mjs", ".py", ".java", ".xml", ".toml", ".html", ".tpl", ".conf", ".ini", ".env":
		return true
	}
	base := path.Base(rel)
	return base == "Makefile" || strings.HasPrefix(base, "Dockerfile") || strings.HasPrefix(rel, ".ci/")
}

func (t *Tree) read(name, rel string) error {
	text, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	return t.add(rel, string(text))
}

// add records a text file and parses it if it is Go source.
func (t *Tree) add(rel, text string) error {
	for p := rel; p != "."; p = path.Dir(p) {
		t.paths[p] = true
	}
	t.texts = append(t.texts, textFile{path: rel, text: text})
	if path.Ext(rel) != ".go" {
		return nil
	}
	parsed, err := parser.ParseFile(t.fset, rel, text, parser.ParseComments)
	if err != nil {
		return err
	}
	t.files = append(t.files, &goFile{
		path: rel, dir: path.Dir(rel), test: strings.HasSuffix(rel, "_test.go"), fset: t.fset, ast: parsed,
		lines: strings.Count(text, "\n"), text: text,
	})
	return nil
}
