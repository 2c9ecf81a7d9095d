package lint

import (
	"go/ast"
	"maps"
	"slices"
	"strings"
)

// checkCommandTable keeps lists of command types out of production code, because the compiler would
// not notice a new command that such a list lacks. A function may not switch on commands, nor test
// for more than one. It may recognize a single type, as the fast path for orders does.
//
// Test support is exempt: the oracle is independent of the table on purpose.
func checkCommandTable(t *Tree) []Finding {
	commands := commandNames(t)
	var found []Finding
	for _, f := range t.files {
		if f.test || servesTests(f.dir) {
			continue
		}
		for _, decl := range f.ast.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok {
				continue
			}
			tested, switches := testedCommands(f, fn, commands)
			if switches || len(tested) > 1 {
				text := fn.Name.Name + " selects " + strings.Join(tested, ", ") + "; use a method or a trait in stock/ledger/command_kinds.go"
				found = append(found, Finding{Path: f.path, Line: f.line(fn), Text: text})
			}
		}
	}
	return found
}

// commandNames maps the types of package ledger that have a method Kind, and the constants that
// these methods return, to the name of the type.
func commandNames(t *Tree) map[string]string {
	names := map[string]string{}
	for _, f := range t.files {
		for _, decl := range f.ast.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok || f.dir != "stock/ledger" || f.test || fn.Recv == nil || fn.Name.Name != "Kind" {
				continue
			}
			name := nameInLedger(f, fn.Recv.List[0].Type)
			names[name] = name
			if result, ok := fn.Body.List[0].(*ast.ReturnStmt); ok {
				names[nameInLedger(f, result.Results[0])] = name
			}
		}
	}
	delete(names, "")
	return names
}

// testedCommands returns the commands that a function tests for, and whether it uses a switch.
func testedCommands(f *goFile, fn *ast.FuncDecl, commands map[string]string) (tested []string, switches bool) {
	seen := map[string]bool{}
	note := func(e ast.Expr) bool {
		name, ok := commands[nameInLedger(f, e)]
		if ok {
			seen[name] = true
		}
		return ok
	}
	ast.Inspect(fn, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CaseClause:
			for _, e := range n.List {
				switches = note(e) || switches
			}
		case *ast.TypeAssertExpr:
			note(n.Type)
		case *ast.BinaryExpr:
			note(n.X)
			note(n.Y)
		}
		return true
	})
	return slices.Sorted(maps.Keys(seen)), switches
}

// nameInLedger returns the name in package ledger that e refers to or points to, or "".
func nameInLedger(f *goFile, e ast.Expr) string {
	switch e := e.(type) {
	case *ast.StarExpr:
		return nameInLedger(f, e.X)
	case *ast.Ident:
		if f.dir == "stock/ledger" {
			return e.Name
		}
	case *ast.SelectorExpr:
		if pkg, ok := e.X.(*ast.Ident); ok && pkg.Name == "ledger" {
			return e.Sel.Name
		}
	}
	return ""
}
