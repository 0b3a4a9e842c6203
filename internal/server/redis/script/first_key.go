package script

import (
	"github.com/yuin/gopher-lua/ast"

	"unkai/internal/core/rediscmd"
)

// startsWithFirstKey reports whether a script begins with a command on KEYS[1], as most locks and limiters
// do. No statement precedes that command, so no local variable hides redis or KEYS. The command must have
// no other argument, because that could fail or use another key first.
//
// The Redis port must know a script's first key before it runs the script. If this function returns true,
// the port skips the dry run that otherwise finds that key.
func startsWithFirstKey(chunk []ast.Stmt) bool {
	if len(chunk) == 0 {
		return false
	}
	call, ok := findFirstOperand(chunk[0]).(*ast.FuncCallExpr)
	if !ok || len(call.Args) != 2 {
		return false
	}
	function, isFunction := findIndex(call.Func, "redis").(*ast.StringExpr)
	name, isConstant := call.Args[0].(*ast.StringExpr)
	index, isKey := findIndex(call.Args[1], "KEYS").(*ast.NumberExpr)
	isRedisCall := isFunction && function.Value == "call"
	isFirstKey := isKey && index.Value == "1"
	if !isRedisCall || !isConstant || !isFirstKey {
		return false
	}
	cmd := rediscmd.Lookup([]byte(name.Value))
	return cmd != nil && cmd.Class == rediscmd.Keyed && cmd.AcceptsLen(len(call.Args))
}

// findFirstOperand returns the expression that a common kind of statement evaluates first, or nil.
func findFirstOperand(statement ast.Stmt) ast.Expr {
	switch s := statement.(type) {
	case *ast.LocalAssignStmt:
		if len(s.Exprs) > 0 {
			return s.Exprs[0]
		}
	case *ast.IfStmt:
		if comparison, ok := s.Condition.(*ast.RelationalOpExpr); ok {
			return comparison.Lhs
		}
		return s.Condition
	}
	return nil
}

// findIndex returns i if e has the form table[i] or table.i, and otherwise nil.
func findIndex(e ast.Expr, table string) ast.Expr {
	if field, ok := e.(*ast.AttrGetExpr); ok {
		if name, ok := field.Object.(*ast.IdentExpr); ok && name.Value == table {
			return field.Key
		}
	}
	return nil
}
