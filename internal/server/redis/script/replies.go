package script

import "github.com/yuin/gopher-lua/ast"

// replyUsage finds out during compilation whether a script can observe the result of a command. A script
// that cannot do so only computes a list of commands. The Redis port may then run that list as a
// transaction, which can have several keys. The analysis is conservative: every use of a global that could
// reveal a result must be a statement of the form redis.call(...).
type replyUsage struct {
	references int // To the global variables that run commands or catch their errors
	discarded  int // The references that start a statement of the form redis.call(...)
}

func (u *replyUsage) ignoresReplies() bool { return u.discarded > 0 && u.discarded == u.references }

func isRedisLibrary(global string) bool { return global == "redis" || global == "server" }

func (u *replyUsage) recordGlobal(name string) {
	switch name {
	case "redis", "server", "pcall", "xpcall", "coroutine", "_G", "load", "loadstring":
		u.references++
	}
}

// recordCallStatement records a call whose results the script discards.
func (c *compiler) recordCallStatement(call *ast.FuncCallExpr) {
	field, ok := call.Func.(*ast.AttrGetExpr)
	if !ok {
		return
	}
	library, isName := field.Object.(*ast.IdentExpr)
	function, isConstant := field.Key.(*ast.StringExpr)
	if !isName || !isConstant || !isRedisLibrary(library.Value) || function.Value != "call" {
		return
	}
	if local, upvalue := c.resolve(library.Value); local == nil && upvalue < 0 {
		c.replies.discarded++
	}
}
