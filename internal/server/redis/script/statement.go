package script

import (
	"slices"

	"github.com/yuin/gopher-lua/ast"
)

// This file compiles Lua statements to Go closures. A compile function runs once per script. The closure that it
// returns runs at each execution, on the machine. Each closure's work counts against the run's limit of
// instructions, which ends an infinite loop.

// statement is compiled code. It leaves the stack's size unchanged, unless it returns results.
type statement func(m *machine) flow

// flow says where execution continues after a statement.
type flow uint8

const (
	flowNext flow = iota
	flowBreak
	flowReturn
)

// afterLoop returns the flow of a loop that its body has ended.
func (f flow) afterLoop() flow {
	if f == flowBreak {
		return flowNext
	}
	return f
}

func (c *compiler) compileBlock(nodes []ast.Stmt) statement {
	defer c.closeScope(len(c.scope))
	return c.compileSequence(nodes)
}

func (c *compiler) compileSequence(nodes []ast.Stmt) statement {
	statements := make([]statement, len(nodes))
	for i, node := range nodes {
		statements[i] = c.compileStatement(node)
	}
	return func(m *machine) flow {
		m.chargeInstructions(1)
		for _, run := range statements {
			if f := run(m); f != flowNext {
				return f
			}
		}
		return flowNext
	}
}

// compileLoopBody leaves the body's scope open, because the condition of repeat belongs to it.
func (c *compiler) compileLoopBody(nodes []ast.Stmt) statement {
	c.loops++
	body := c.compileSequence(nodes)
	c.loops--
	return body
}

func (c *compiler) compileStatement(node ast.Stmt) statement {
	c.enter(node)
	defer c.leave()
	switch node := node.(type) {
	case *ast.LocalAssignStmt:
		return c.compileLocal(node)
	case *ast.AssignStmt:
		return c.compileAssignment(node.Lhs, node.Rhs)
	case *ast.FuncDefStmt:
		return c.compileDefinition(node)
	case *ast.DoBlockStmt:
		return c.compileBlock(node.Stmts)
	case *ast.IfStmt:
		return c.compileIf(node)
	case *ast.WhileStmt:
		return c.compileWhile(node)
	case *ast.RepeatStmt:
		return c.compileRepeat(node)
	case *ast.NumberForStmt:
		return c.compileNumericFor(node)
	case *ast.GenericForStmt:
		return c.compileGenericFor(node)
	case *ast.FuncCallStmt:
		call := c.compileExpression(node.Expr)
		// A script that discards the reply of every redis.call may run as a transaction (replies.go).
		c.recordCallStatement(node.Expr.(*ast.FuncCallExpr))
		return func(m *machine) flow {
			call(m)
			return flowNext
		}
	case *ast.ReturnStmt:
		pushResults := c.compileList(node.Exprs)
		return func(m *machine) flow {
			pushResults(m)
			return flowReturn
		}
	case *ast.BreakStmt:
		if c.loops == 0 {
			c.fail("no loop to break")
		}
		return func(*machine) flow { return flowBreak }
	}
	panic(syntaxError{c.line, "Lua 5.1 has no goto or labels"})
}

func (c *compiler) compileLocal(node *ast.LocalAssignStmt) statement {
	// The parser sets the last line only for "local function f", whose body can refer to f.
	if node.LastLine() != 0 {
		v := c.declare(node.Names...)[0]
		closure := c.compileExpression(node.Exprs[0])
		return func(m *machine) flow {
			v.bind(m, nil)
			f := closure(m)
			*v.locate(m) = f
			return flowNext
		}
	}
	pushValues := c.compileList(node.Exprs)
	variables := c.declare(node.Names...)
	return func(m *machine) flow {
		base := len(m.stack)
		pushValues(m)
		bindAll(m, variables, base)
		return flowNext
	}
}

func (c *compiler) compileDefinition(node *ast.FuncDefStmt) statement {
	name := node.Name.Func
	if name == nil {
		name = &ast.AttrGetExpr{Object: node.Name.Receiver, Key: &ast.StringExpr{Value: node.Name.Method}}
		node.Func.ParList.Names = slices.Insert(node.Func.ParList.Names, 0, "self")
	}
	return c.compileAssignment([]ast.Expr{name}, []ast.Expr{node.Func})
}

// compileAssignment evaluates the targets' tables and keys and all values before it assigns any.
func (c *compiler) compileAssignment(left, right []ast.Expr) statement {
	var operands []ast.Expr
	targets := make([]target, len(left))
	for i, node := range left {
		if field, ok := node.(*ast.AttrGetExpr); ok {
			targets[i] = c.compileFieldTarget(field, len(operands))
			operands = append(operands, field.Object, field.Key)
		} else {
			targets[i] = c.compileVariableTarget(node.(*ast.IdentExpr).Value)
		}
	}
	firstValue := len(operands)
	pushOperands := c.compileList(append(operands, right...))
	return func(m *machine) flow {
		base := len(m.stack)
		pushOperands(m)
		m.resize(base + firstValue + len(targets))
		for i, assign := range slices.Backward(targets) {
			assign(m, m.stack[base:], m.stack[base+firstValue+i])
		}
		m.resize(base)
		return flowNext
	}
}

// target assigns v to a variable, or to a field whose table and key are among the operands.
type target func(m *machine, operands []value, v value)

func (c *compiler) compileFieldTarget(node *ast.AttrGetExpr, position int) target {
	origin := c.describeOrigin(node.Object)
	return func(m *machine, operands []value, v value) {
		m.assignField(operands[position], origin, operands[position+1], v)
	}
}

func (c *compiler) compileVariableTarget(name string) target {
	local, upvalue := c.resolve(name)
	switch {
	case local == nil:
		return func(m *machine, _ []value, _ value) { m.fail(readOnlyMessage) }
	case upvalue >= 0:
		return func(m *machine, _ []value, v value) { m.upvalues[upvalue].value = v }
	}
	return func(m *machine, _ []value, v value) { *local.locate(m) = v }
}

func (c *compiler) compileIf(node *ast.IfStmt) statement {
	condition := c.compileExpression(node.Condition)
	then := c.compileBlock(node.Then)
	otherwise := c.compileBlock(node.Else)
	return func(m *machine) flow {
		if isTrue(condition(m)) {
			return then(m)
		}
		return otherwise(m)
	}
}

func (c *compiler) compileWhile(node *ast.WhileStmt) statement {
	defer c.closeScope(len(c.scope))
	condition := c.compileExpression(node.Condition)
	body := c.compileLoopBody(node.Stmts)
	return func(m *machine) flow {
		for isTrue(condition(m)) {
			if f := body(m); f != flowNext {
				return f.afterLoop()
			}
		}
		return flowNext
	}
}

func (c *compiler) compileRepeat(node *ast.RepeatStmt) statement {
	defer c.closeScope(len(c.scope))
	body := c.compileLoopBody(node.Stmts)
	condition := c.compileExpression(node.Condition)
	return func(m *machine) flow {
		for {
			if f := body(m); f != flowNext || isTrue(condition(m)) {
				return f.afterLoop()
			}
		}
	}
}

func (c *compiler) compileNumericFor(node *ast.NumberForStmt) statement {
	defer c.closeScope(len(c.scope))
	evalFirst := c.compileLoopBound(node.Init, "initial value")
	evalLimit := c.compileLoopBound(node.Limit, "limit")
	evalStep := func(*machine) number { return 1 }
	if node.Step != nil {
		evalStep = c.compileLoopBound(node.Step, "step")
	}
	counter := c.declare(node.Name)[0]
	body := c.compileLoopBody(node.Stmts)
	return func(m *machine) flow {
		first := evalFirst(m)
		limit := evalLimit(m)
		step := evalStep(m)
		for i := first; (step > 0 && i <= limit) || (step <= 0 && i >= limit); i += step {
			counter.bind(m, i)
			if f := body(m); f != flowNext {
				return f.afterLoop()
			}
		}
		return flowNext
	}
}

func (c *compiler) compileLoopBound(node ast.Expr, role string) func(*machine) number {
	bound := c.compileExpression(node)
	return func(m *machine) number {
		n, ok := m.toNumber(bound(m))
		if !ok {
			m.fail("'for' " + role + " must be a number")
		}
		return n
	}
}

func (c *compiler) compileGenericFor(node *ast.GenericForStmt) statement {
	defer c.closeScope(len(c.scope))
	pushIterator := c.compileList(node.Exprs)
	variables := c.declare(node.Names...)
	body := c.compileLoopBody(node.Stmts)
	return func(m *machine) flow {
		base := len(m.stack)
		pushIterator(m)
		control := m.popFirst(base + 2)
		state := m.popFirst(base + 1)
		iterator := m.popFirst(base)
		for {
			m.push(state, control)
			m.call(iterator, "", base)
			bindAll(m, variables, base)
			control = *variables[0].locate(m)
			if control == nil {
				return flowNext
			}
			if f := body(m); f != flowNext {
				return f.afterLoop()
			}
		}
	}
}
