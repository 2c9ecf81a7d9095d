package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"path"
	"regexp"
	"strconv"
	"strings"
)

const (
	// maxFuncLines counts from the line of the func keyword to that of the closing brace, tests
	// included.
	maxFuncLines = 70
	// maxFileLines bounds files that are not tests.
	maxFileLines = 600
)

func checkSize(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.files {
		if !f.test && f.lines > maxFileLines {
			found = append(found, Finding{Path: f.path, Text: fmt.Sprintf("%d lines, at most %d", f.lines, maxFileLines)})
		}
		for _, decl := range f.ast.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok {
				continue
			}
			from := f.fset.Position(fn.Type.Pos()).Line
			to := f.endLine(fn)
			if n := to - from + 1; n > maxFuncLines {
				text := fmt.Sprintf("%s has %d lines, at most %d", fn.Name.Name, n, maxFuncLines)
				found = append(found, Finding{Path: f.path, Line: from, Text: text})
			}
		}
	}
	return found
}

// isCore is true for the deterministic state machines (R1), and for the pricing function.
func isCore(dir string) bool {
	return inStateMachine(dir) || dir == "stock/pricing" || dir == "cluster/meta"
}

// impureImports would make an outcome depend on input outside the log.
var impureImports = regexp.MustCompile(`^(os|net|io/ioutil|syscall|unsafe|log|math/rand|crypto/rand)(/.*)?$`)

// clockCalls are the names of package time that read a clock or wait for one.
var clockCalls = map[string]bool{
	"Now": true, "Since": true, "Until": true, "Sleep": true, "After": true, "AfterFunc": true, "Tick": true, "NewTimer": true,
	"NewTicker": true,
}

var untypedAtomic = regexp.MustCompile(`^(Add|And|Or|Load|Store|Swap|CompareAndSwap)(Int32|Int64|Uint32|Uint64|Uintptr|Pointer)$`)

// checkPureCore bans clocks, randomness, I/O and goroutines from non-test files of core packages.
func checkPureCore(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.files {
		if !isCore(f.dir) || f.test {
			continue
		}
		for _, spec := range f.ast.Imports {
			if name := importPath(spec); impureImports.MatchString(name) {
				found = append(found, Finding{Path: f.path, Line: f.line(spec), Text: "the core imports " + name})
			}
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			if stmt, ok := n.(*ast.GoStmt); ok {
				found = append(found, Finding{Path: f.path, Line: f.line(stmt), Text: "the core starts a goroutine"})
			}
			return true
		})
		for _, use := range uses(f, "time") {
			if clockCalls[use.Sel.Name] {
				found = append(found, Finding{Path: f.path, Line: f.line(use), Text: "the core reads a clock: time." + use.Sel.Name})
			}
		}
	}
	return found
}

// checkSleep bans time.Sleep in tests.
func checkSleep(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.files {
		if !f.test {
			continue
		}
		for _, use := range uses(f, "time") {
			if use.Sel.Name == "Sleep" {
				text := "a test sleeps; use testing/synctest, a channel or the polling helper"
				found = append(found, Finding{Path: f.path, Line: f.line(use), Text: text})
			}
		}
	}
	return found
}

// checkAtomics requires typed atomics, which rule out non-atomic access.
func checkAtomics(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.files {
		for _, use := range uses(f, "sync/atomic") {
			if untypedAtomic.MatchString(use.Sel.Name) {
				found = append(found, Finding{Path: f.path, Line: f.line(use), Text: "atomic." + use.Sel.Name + " on a plain variable"})
			}
		}
	}
	return found
}

// uses returns the selectors on an imported package in a file, under whatever name it is imported.
func uses(f *goFile, imported string) []*ast.SelectorExpr {
	local := localName(f, imported)
	if local == "" {
		return nil
	}
	var found []*ast.SelectorExpr
	ast.Inspect(f.ast, func(n ast.Node) bool {
		sel, ok := n.(*ast.SelectorExpr)
		if !ok {
			return true
		}
		if id, ok := sel.X.(*ast.Ident); ok && id.Name == local {
			found = append(found, sel)
		}
		return true
	})
	return found
}

func localName(f *goFile, imported string) string {
	for _, spec := range f.ast.Imports {
		if importPath(spec) != imported {
			continue
		}
		if spec.Name != nil {
			return spec.Name.Name
		}
		return path.Base(imported)
	}
	return ""
}

func importPath(spec *ast.ImportSpec) string {
	name, err := strconv.Unquote(spec.Path.Value)
	if err != nil {
		return strings.Trim(spec.Path.Value, "`\"")
	}
	return name
}

// checkPackageDocs requires exactly one package comment per package.
func checkPackageDocs(t *Tree) []Finding {
	var found []Finding
	comments := map[string]int{}
	for _, f := range t.files {
		if f.test {
			continue
		}
		n := comments[f.dir]
		if f.ast.Doc != nil {
			n++
			opening := "Package " + f.ast.Name.Name
			if f.ast.Name.Name == "main" {
				opening = "Command " + path.Base(f.dir)
			}
			if !strings.HasPrefix(f.ast.Doc.Text(), opening+" ") {
				found = append(found, Finding{Path: f.path, Line: f.line(f.ast.Doc), Text: "must begin with " + opening})
			}
		}
		comments[f.dir] = n
	}
	for dir, n := range comments {
		if n != 1 {
			found = append(found, Finding{Path: dir, Text: fmt.Sprintf("%d package comments, want 1", n)})
		}
	}
	return found
}

// checkExportedDocs requires a comment on every exported name outside tests. A name may share the
// comment of the one on the line before it: a method of the same name, or a constant or variable of
// the same group.
func checkExportedDocs(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.files {
		if f.test {
			continue
		}
		var shared *ast.FuncDecl
		for _, decl := range f.ast.Decls {
			switch d := decl.(type) {
			case *ast.FuncDecl:
				if d.Doc != nil || sharesDoc(f, shared, d) {
					shared = d
				} else {
					shared = nil
					if d.Name.IsExported() && exportedReceiver(d) {
						found = append(found, Finding{Path: f.path, Line: f.line(d), Text: "no comment on " + d.Name.Name})
					}
				}
			case *ast.GenDecl:
				found = append(found, undocumented(f, d)...)
			}
		}
	}
	return found
}

func sharesDoc(f *goFile, before, fn *ast.FuncDecl) bool {
	return before != nil && before.Name.Name == fn.Name.Name && f.endLine(before)+1 == f.line(fn)
}

func exportedReceiver(fn *ast.FuncDecl) bool {
	if fn.Recv == nil {
		return true
	}
	typ := fn.Recv.List[0].Type
	for {
		switch x := typ.(type) {
		case *ast.StarExpr:
			typ = x.X
		case *ast.IndexExpr:
			typ = x.X
		case *ast.IndexListExpr:
			typ = x.X
		case *ast.Ident:
			return x.IsExported()
		default:
			return false
		}
	}
}

func undocumented(f *goFile, d *ast.GenDecl) []Finding {
	if d.Tok == token.IMPORT {
		return nil
	}
	var found []Finding
	sharedEnd := -1 // the line on which the last documented spec ends
	for _, spec := range d.Specs {
		var names []*ast.Ident
		var documented bool
		switch s := spec.(type) {
		case *ast.TypeSpec:
			names = []*ast.Ident{s.Name}
			documented = s.Doc != nil || (d.Doc != nil && !d.Lparen.IsValid())
		case *ast.ValueSpec:
			names = s.Names
			documented = s.Doc != nil || s.Comment != nil || d.Doc != nil || sharedEnd+1 == f.line(s)
		}
		if documented {
			sharedEnd = f.endLine(spec)
			continue
		}
		for _, name := range names {
			if name.IsExported() {
				found = append(found, Finding{Path: f.path, Line: f.line(name), Text: "no comment on " + name.Name})
			}
		}
	}
	return found
}
