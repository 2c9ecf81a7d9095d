package lint

import (
	"fmt"
	"go/ast"
	"go/token"
)

// maxTupleValues leaves room for a swap, and for a loop with two variables.
const maxTupleValues = 2

// checkOneEffect allows only declarations in the header of an if or a switch. An assignment or a
// call there always runs, but a reader takes it for a part of the condition.
func checkOneEffect(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.files {
		ast.Inspect(f.ast, func(n ast.Node) bool {
			if init := headerOf(n); init != nil && !declares(init) {
				text := "the header changes state; put that statement on its own line"
				found = append(found, Finding{Path: f.path, Line: f.line(init), Text: text})
			}
			return true
		})
	}
	return found
}

// headerOf returns the statement before the condition of an if or a switch, or nil.
func headerOf(n ast.Node) ast.Stmt {
	switch n := n.(type) {
	case *ast.IfStmt:
		return n.Init
	case *ast.SwitchStmt:
		return n.Init
	case *ast.TypeSwitchStmt:
		return n.Init
	}
	return nil
}

func declares(s ast.Stmt) bool {
	assignment, ok := s.(*ast.AssignStmt)
	return ok && assignment.Tok == token.DEFINE
}

// checkTuples limits the values of an assignment or a declaration, because a reader has to count
// commas to match them with their targets. A call with several results is one value.
func checkTuples(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.files {
		for n := range ast.Preorder(f.ast) {
			if values := assignedValues(n); len(values) > maxTupleValues {
				text := fmt.Sprintf("%d values in one assignment; give each its own statement", len(values))
				found = append(found, Finding{Path: f.path, Line: f.line(n), Text: text})
			}
		}
	}
	return found
}

// assignedValues returns the right side of an assignment or a declaration, or nil.
func assignedValues(n ast.Node) []ast.Expr {
	switch n := n.(type) {
	case *ast.AssignStmt:
		return n.Rhs
	case *ast.ValueSpec:
		return n.Values
	}
	return nil
}

// checkMixedOperators rejects conditions that rely on the precedence of && over ||.
func checkMixedOperators(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.files {
		for n := range ast.Preorder(f.ast) {
			or, ok := n.(*ast.BinaryExpr)
			if !ok || or.Op != token.LOR {
				continue
			}
			if isBareAnd(or.X) || isBareAnd(or.Y) {
				text := "&& and || are mixed; give each part a name or a line, or add parentheses"
				found = append(found, Finding{Path: f.path, Line: f.fset.Position(or.OpPos).Line, Text: text})
			}
		}
	}
	return found
}

// isBareAnd reports whether e has the form a && b, without parentheses around it.
func isBareAnd(e ast.Expr) bool {
	and, ok := e.(*ast.BinaryExpr)
	return ok && and.Op == token.LAND
}
