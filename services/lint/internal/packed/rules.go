package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
)

const (
	sideEffectMessage  = "the header of this if may have a side effect; move the statement to its own line"
	assignmentsMessage = "several assignments in one statement that is not a swap; split the statement"
	mixedMessage       = "&& is mixed with ||; add parentheses"
)

// pureFunction matches the functions that the header of an if may call. Syntax cannot show that any other call is
// free of side effects.
var pureFunction = regexp.MustCompile(`^(len|cap|min|max|string|byte|rune|u?int\d*|float\d+|` +
	`(strings|bytes|strconv|math|cmp)\.[A-Z]\w*|slices\.(Index|Contains|BinarySearch)\w*)$`)

type violation struct {
	pos     token.Pos
	message string
}

// violations returns the packed statements of a file.
func violations(file *ast.File) (all []violation) {
	ast.Inspect(file, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.IfStmt:
			if n.Init != nil && !isLookup(n.Init) {
				all = append(all, violation{n.Init.Pos(), sideEffectMessage})
			}
		case *ast.AssignStmt:
			if len(n.Rhs) > 1 && !isSwap(n) {
				all = append(all, violation{n.Pos(), assignmentsMessage})
			}
		case *ast.ValueSpec:
			if len(n.Values) > 1 {
				all = append(all, violation{n.Pos(), assignmentsMessage})
			}
		case *ast.BinaryExpr:
			for _, operand := range []ast.Expr{n.X, n.Y} {
				inner, ok := operand.(*ast.BinaryExpr)
				if ok && n.Op == token.LOR && inner.Op == token.LAND {
					all = append(all, violation{inner.OpPos, mixedMessage})
				}
			}
		}
		return true
	})
	return all
}

// isSwap reports whether a statement exchanges two values.
func isSwap(s *ast.AssignStmt) bool {
	text := types.ExprString
	return s.Tok == token.ASSIGN && len(s.Lhs) == 2 && text(s.Lhs[0]) == text(s.Rhs[1]) && text(s.Lhs[1]) == text(s.Rhs[0])
}

// isLookup reports whether a statement only declares variables, without a receive or a call of an impure function.
func isLookup(statement ast.Stmt) bool {
	assignment, ok := statement.(*ast.AssignStmt)
	if !ok || assignment.Tok != token.DEFINE {
		return false
	}
	pure := true
	ast.Inspect(assignment, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.FuncLit:
			return false // the literal's body is not part of the header
		case *ast.UnaryExpr:
			pure = pure && n.Op != token.ARROW
		case *ast.CallExpr:
			pure = pure && pureFunction.MatchString(types.ExprString(n.Fun))
		}
		return pure
	})
	return pure
}
