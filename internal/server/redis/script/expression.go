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

// computation is compiled code that yields one value.
type computation func(m *machine) value

// expression is a computation with what the compiler knows about it.
type expression struct {
	compute  computation
	isInSlot bool   // It is a local variable that no closure captures
	slot     uint8  // Below maxLocals
	constant value  // Nil unless it is a constant
	origin   string // Its description in a type error. Only compileOperand sets it.
}

// evaluate is small enough to be inlined, so that reading a local variable needs no call.
func (e *expression) evaluate(m *machine) value {
	if e.isInSlot {
		return m.stack[m.base+int(e.slot)]
	}
	return e.compute(m)
}

// expressionList is compiled code that pushes any number of values.
type expressionList func(m *machine)

// compileExpression adds one instruction per node to the cost of the current statement.
func (c *compiler) compileExpression(node ast.Expr) *expression {
	c.enter(node)
	defer c.leave()
	c.cost++
	switch node := node.(type) {
	case *ast.NilExpr:
		return constant(nilValue)
	case *ast.TrueExpr:
		return constant(boolean(true).toValue())
	case *ast.FalseExpr:
		return constant(boolean(false).toValue())
	case *ast.StringExpr:
		return constant(text(c.alias.restore(node.Value)).toValue())
	case *ast.NumberExpr:
		n, ok := parseNumber(node.Value)
		if !ok {
			c.fail("malformed number near '" + node.Value + "'")
		}
		return constant(n.toValue())
	case *ast.IdentExpr:
		return c.compileName(node.Value)
	case *ast.AttrGetExpr:
		return c.compileIndex(node)
	case *ast.TableExpr:
		return computed(c.compileTable(node))
	case *ast.FunctionExpr:
		return computed(c.compileClosure(node))
	case *ast.FuncCallExpr:
		return keepFirst(c.compileCall(node))
	case *ast.Comma3Expr:
		return keepFirst(c.compileVarargs())
	}
	return computed(c.compileOperator(node))
}

// compileSeparately compiles an expression that does not run exactly once per execution of its statement. The
// caller must charge the cost at each evaluation.
func (c *compiler) compileSeparately(node ast.Expr) (e *expression, cost int) {
	before := c.cost
	e = c.compileExpression(node)
	cost = c.cost - before
	c.cost = before
	return e, cost
}

func computed(compute computation) *expression { return &expression{compute: compute} }

func constant(v value) *expression {
	e := &expression{constant: v}
	e.compute = func(*machine) value { return e.constant }
	return e
}

func keepFirst(pushValues expressionList) *expression {
	return computed(func(m *machine) value {
		base := len(m.stack)
		pushValues(m)
		return m.popFirst(base)
	})
}

func (c *compiler) compileName(name string) *expression {
	local, upvalue := c.resolve(name)
	switch {
	case upvalue >= 0:
		return computed(func(m *machine) value { return m.upvalues[upvalue].value })
	case local != nil:
		e := computed(func(m *machine) value { return *local.locate(m) })
		e.isInSlot = !local.captured
		e.slot = uint8(local.slot)
		// If a later closure captures the variable, variable.capture clears isInSlot in all its readers.
		local.readers = append(local.readers, e)
		return e
	case name == "KEYS":
		return computed(func(m *machine) value { return m.keys.toValue() })
	case name == "ARGV":
		return computed(func(m *machine) value { return m.args.toValue() })
	case name == "_G":
		c.replies.recordGlobal(name)
		return computed((*machine).loadGlobalTable)
	case !globals[name].isNil():
		c.replies.recordGlobal(name)
		return constant(globals[name])
	}
	name = c.alias.restore(name)
	line := c.line
	return computed(func(m *machine) value {
		m.line = line
		m.failGlobal(name)
		return nilValue
	})
}

func (c *compiler) compileIndex(node *ast.AttrGetExpr) *expression {
	object := c.compileOperand(node.Object)
	key := c.compileExpression(node.Key)
	// Only a library is a constant table. It is read-only, so a member such as redis.call is constant too.
	if library := object.constant.table(); library != nil {
		if member := library.getField(key.constant.text()); !member.isNil() {
			return constant(member)
		}
	}
	line := c.line
	return computed(func(m *machine) value {
		container := object.evaluate(m)
		k := key.evaluate(m)
		m.line = line
		return m.index(container, object.origin, k)
	})
}

// compileOperand compiles an expression with a description for type errors.
func (c *compiler) compileOperand(node ast.Expr) *expression {
	e := c.compileExpression(node)
	e.origin = c.describeOrigin(node)
	return e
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
	singles := make([]*expression, 0, len(nodes))
	var pushRest expressionList
	for i, node := range nodes {
		if i == len(nodes)-1 && isMultiple(node) {
			pushRest = c.compileMultiple(node)
		} else {
			singles = append(singles, c.compileExpression(node))
		}
	}
	switch {
	case len(nodes) == 1 && pushRest != nil:
		return pushRest
	case len(nodes) == 1:
		only := singles[0]
		return func(m *machine) { m.push(only.evaluate(m)) }
	}
	return func(m *machine) {
		for _, e := range singles {
			m.push(e.evaluate(m))
		}
		if pushRest != nil {
			pushRest(m)
		}
	}
}

// isMultiple reports whether an expression yields any number of values at the end of a list.
// The parser sets AdjustRet on an expression in parentheses, such as (f()), which yields exactly one.
func isMultiple(node ast.Expr) bool {
	switch node := node.(type) {
	case *ast.FuncCallExpr:
		return !node.AdjustRet
	case *ast.Comma3Expr:
		return !node.AdjustRet
	}
	return false
}

func (c *compiler) compileMultiple(node ast.Expr) expressionList {
	call, ok := node.(*ast.FuncCallExpr)
	if !ok {
		return c.compileVarargs()
	}
	c.enter(node)
	defer c.leave()
	return c.compileCall(call)
}

func (c *compiler) compileVarargs() expressionList {
	if !c.variadic {
		c.fail("cannot use '...' outside a vararg function near '...'")
	}
	c.usesVarargs = true
	return func(m *machine) { m.pushAll(m.varargs...) }
}

func (c *compiler) compileCall(node *ast.FuncCallExpr) expressionList {
	var callee *expression
	if node.Func != nil {
		callee = c.compileOperand(node.Func)
	} else {
		callee = c.compileMethod(node)
	}
	pushArguments := c.compileList(node.Args)
	line := node.Line()
	c.line = line // An operation on the result reports the line of the call
	return func(m *machine) {
		base := len(m.stack)
		f := callee.evaluate(m)
		pushArguments(m)
		m.line = line
		m.call(f, callee.origin, base)
	}
}

// compileMethod returns an expression that also pushes the receiver as the first argument.
func (c *compiler) compileMethod(node *ast.FuncCallExpr) *expression {
	receiver := c.compileOperand(node.Receiver)
	method := c.alias.restore(node.Method)
	name := text(method).toValue()
	line := c.line
	compute := func(m *machine) value {
		self := receiver.evaluate(m)
		m.push(self)
		m.line = line
		return m.index(self, receiver.origin, name)
	}
	return &expression{compute: compute, origin: "method '" + method + "'"}
}

// tableField is a field in a table constructor.
type tableField struct {
	key   *expression // Nil for a positional field
	value *expression
	line  int
}

func (c *compiler) compileTable(node *ast.TableExpr) computation {
	fields := make([]tableField, 0, len(node.Fields))
	var pushRest expressionList
	for i, field := range node.Fields {
		var key *expression
		if field.Key != nil {
			key = c.compileExpression(field.Key)
		} else if i == len(node.Fields)-1 && isMultiple(field.Value) {
			pushRest = c.compileMultiple(field.Value)
			break
		}
		v := c.compileExpression(field.Value)
		fields = append(fields, tableField{key, v, c.line})
	}
	return func(m *machine) value {
		t := m.newTable()
		base := len(m.stack)
		for _, field := range fields {
			if field.key == nil {
				m.push(field.value.evaluate(m))
				continue
			}
			key := field.key.evaluate(m)
			v := field.value.evaluate(m)
			m.line = field.line
			t.set(m, key, v)
		}
		if pushRest != nil {
			pushRest(m)
		}
		t.setElements(m, m.stack[base:])
		m.resize(base)
		return t.toValue()
	}
}
