package script

import (
	"fmt"

	"github.com/yuin/gopher-lua/ast"
)

// This file compiles Lua expressions to Go closures. A compile function runs once per script. The closure that it
// returns runs at each evaluation, on the machine. Lists of values, such as arguments and results, pass on the
// machine's stack.
//
// The parser reserves goto, which Lua 5.1 does not. That name is replaced before parsing, and compiler.alias
// restores it. compiler.replies tracks whether the script can observe the result of a command (replyUsage).

// expression is compiled code that yields one value.
type expression func(m *machine) value

// expressionList is compiled code that pushes any number of values.
type expressionList func(m *machine)

func (c *compiler) compileExpression(node ast.Expr) expression {
	c.enter(node)
	defer c.leave()
	line := node.Line()
	evaluate := c.compileUnmetered(node)
	return func(m *machine) value {
		m.chargeInstructions(1)
		m.line = line
		return evaluate(m)
	}
}

func (c *compiler) compileUnmetered(node ast.Expr) expression {
	switch node := node.(type) {
	case *ast.NilExpr:
		return constant(nil)
	case *ast.TrueExpr:
		return constant(boolean(true))
	case *ast.FalseExpr:
		return constant(boolean(false))
	case *ast.StringExpr:
		return constant(text(c.alias.restore(node.Value)))
	case *ast.NumberExpr:
		n, ok := parseNumber(node.Value)
		if !ok {
			c.fail("malformed number near '" + node.Value + "'")
		}
		return constant(n)
	case *ast.IdentExpr:
		return c.compileName(node.Value)
	case *ast.AttrGetExpr:
		object := c.compileOperand(node.Object)
		key := c.compileExpression(node.Key)
		return func(m *machine) value { return m.index(object.evaluate(m), object.origin, key(m)) }
	case *ast.TableExpr:
		return c.compileTable(node)
	case *ast.FunctionExpr:
		return c.compileClosure(node)
	case *ast.FuncCallExpr:
		return keepFirst(c.compileCall(node))
	case *ast.Comma3Expr:
		return keepFirst(c.compileVarargs())
	}
	return c.compileOperator(node)
}

func constant(v value) expression { return func(*machine) value { return v } }

func keepFirst(pushValues expressionList) expression {
	return func(m *machine) value {
		base := len(m.stack)
		pushValues(m)
		return m.popFirst(base)
	}
}

func (c *compiler) compileName(name string) expression {
	local, upvalue := c.resolve(name)
	switch {
	case upvalue >= 0:
		return func(m *machine) value { return m.upvalues[upvalue].value }
	case local != nil:
		return func(m *machine) value { return *local.locate(m) }
	case name == "KEYS":
		return func(m *machine) value { return m.keys }
	case name == "ARGV":
		return func(m *machine) value { return m.args }
	case name == "_G":
		c.replies.recordGlobal(name)
		return (*machine).loadGlobalTable
	case globals[name] != nil:
		c.replies.recordGlobal(name)
		return constant(globals[name])
	}
	name = c.alias.restore(name)
	return func(m *machine) value {
		m.failGlobal(name)
		return nil
	}
}

// operand is an expression with a description for type errors.
type operand struct {
	evaluate expression
	origin   string
}

func (c *compiler) compileOperand(node ast.Expr) operand {
	return operand{c.compileExpression(node), c.describeOrigin(node)}
}

func (c *compiler) describeOrigin(node ast.Expr) string {
	switch node := node.(type) {
	case *ast.IdentExpr:
		kind := "global"
		if local, upvalue := c.resolve(node.Value); upvalue >= 0 {
			kind = "upvalue"
		} else if local != nil {
			kind = "local"
		}
		return fmt.Sprintf("%s '%s'", kind, c.alias.restore(node.Value))
	case *ast.AttrGetExpr:
		if key, ok := node.Key.(*ast.StringExpr); ok {
			return "field '" + c.alias.restore(key.Value) + "'"
		}
		return "field '?'"
	}
	return ""
}

// compileList pushes one value for each expression, except that the last may yield any number.
func (c *compiler) compileList(nodes []ast.Expr) expressionList {
	parts := make([]expressionList, len(nodes))
	for i, node := range nodes {
		parts[i] = c.compileListElement(node, i == len(nodes)-1)
	}
	if len(parts) == 1 {
		return parts[0]
	}
	return func(m *machine) {
		for _, pushPart := range parts {
			pushPart(m)
		}
	}
}

func (c *compiler) compileListElement(node ast.Expr, last bool) expressionList {
	if call, ok := node.(*ast.FuncCallExpr); ok && last && !call.AdjustRet {
		c.enter(node)
		defer c.leave()
		return c.compileCall(call)
	}
	if varargs, ok := node.(*ast.Comma3Expr); ok && last && !varargs.AdjustRet {
		return c.compileVarargs()
	}
	evaluate := c.compileExpression(node)
	return func(m *machine) { m.push(evaluate(m)) }
}

func (c *compiler) compileVarargs() expressionList {
	if !c.variadic {
		c.fail("cannot use '...' outside a vararg function near '...'")
	}
	c.usesVarargs = true
	return func(m *machine) { m.push(m.varargs...) }
}

func (c *compiler) compileCall(node *ast.FuncCallExpr) expressionList {
	var callee operand
	if node.Func != nil {
		callee = c.compileOperand(node.Func)
	} else {
		callee = c.compileMethod(node)
	}
	pushArguments := c.compileList(node.Args)
	line := node.Line()
	return func(m *machine) {
		base := len(m.stack)
		f := callee.evaluate(m)
		pushArguments(m)
		m.line = line
		m.call(f, callee.origin, base)
	}
}

// compileMethod returns an operand that also pushes the receiver as the first argument.
func (c *compiler) compileMethod(node *ast.FuncCallExpr) operand {
	receiver := c.compileOperand(node.Receiver)
	method := c.alias.restore(node.Method)
	name := value(text(method))
	evaluate := func(m *machine) value {
		self := receiver.evaluate(m)
		m.push(self)
		return m.index(self, receiver.origin, name)
	}
	return operand{evaluate, "method '" + method + "'"}
}

func (c *compiler) compileTable(node *ast.TableExpr) expression {
	keys := make([]expression, len(node.Fields)) // Nil for a positional field
	values := make([]expressionList, len(node.Fields))
	for i, field := range node.Fields {
		if field.Key != nil {
			keys[i] = c.compileExpression(field.Key)
		}
		values[i] = c.compileListElement(field.Value, field.Key == nil && i == len(node.Fields)-1)
	}
	return func(m *machine) value {
		t := m.newTable()
		base := len(m.stack)
		for i, pushValue := range values {
			if keys[i] == nil {
				pushValue(m)
				continue
			}
			key := keys[i](m)
			pushValue(m)
			t.set(m, key, m.popFirst(len(m.stack)-1))
		}
		for i, v := range m.stack[base:] {
			if i < len(t.array) {
				t.array[i] = v
			} else {
				t.extend(m, v)
			}
		}
		m.resize(base)
		return t
	}
}
