package script

import (
	"slices"

	"github.com/yuin/gopher-lua/ast"
)

// This file compiles Lua statements to Go closures. A compile function runs once per script. The closure that it
// returns runs at each execution, on the machine. Each closure's work counts against the execution's limit of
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

// block is a sequence of statements.
type block []meteredStatement

// meteredStatement is a statement with the cost of its expressions. One charge per statement is much faster than
// one per node. The cost excludes nested blocks, and expressions that may run more or less often than once.
type meteredStatement struct {
	run  statement
	cost int
}

func (b block) run(m *machine) flow {
	m.chargeInstructions(1)
	for _, s := range b {
		m.chargeInstructions(s.cost)
		if f := s.run(m); f != flowNext {
			return f
		}
	}
	return flowNext
}

func (c *compiler) compileBlock(nodes []ast.Stmt) block {
	defer c.closeScope(len(c.scope))
	return c.compileSequence(nodes)
}

func (c *compiler) compileSequence(nodes []ast.Stmt) block {
	enclosingCost := c.cost
	statements := make(block, len(nodes))
	for i, node := range nodes {
		c.cost = 0
		statements[i].run = c.compileStatement(node)
		statements[i].cost = c.cost
	}
	c.cost = enclosingCost
	return statements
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
		return c.compileBlock(node.Stmts).run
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
			call.compute(m)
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
			v.bind(m, nilValue)
			f := closure.compute(m)
			*v.locate(m) = f
			return flowNext
		}
	}
	if len(node.Names) == 1 && len(node.Exprs) == 1 {
		initial := c.compileAssignedValue(node.Exprs[0])
		v := c.declare(node.Names...)[0]
		return func(m *machine) flow {
			v.bind(m, initial.evaluate(m))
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

// compileAssignedValue compiles the only value of an assignment. The value bypasses the stack, and the assignment
// costs one instruction in place of the push.
func (c *compiler) compileAssignedValue(node ast.Expr) *expression {
	c.cost++
	return c.compileExpression(node)
}

func (c *compiler) compileFieldAssignment(field *ast.AttrGetExpr, right ast.Expr) statement {
	object := c.compileOperand(field.Object)
	key := c.compileExpression(field.Key)
	assigned := c.compileAssignedValue(right)
	line := c.line
	return func(m *machine) flow {
		container := object.evaluate(m)
		k := key.evaluate(m)
		v := assigned.evaluate(m)
		m.line = line
		m.assignField(container, object.origin, k, v)
		return flowNext
	}
}

func (c *compiler) compileLocalAssignment(local *variable, right ast.Expr) statement {
	assigned := c.compileAssignedValue(right)
	return func(m *machine) flow {
		v := assigned.evaluate(m) // It may move the stack, so it must precede locate.
		*local.locate(m) = v
		return flowNext
	}
}

func (c *compiler) compileAssignment(left, right []ast.Expr) statement {
	if len(left) == 1 && len(right) == 1 {
		switch node := left[0].(type) {
		case *ast.AttrGetExpr:
			return c.compileFieldAssignment(node, right[0])
		case *ast.IdentExpr:
			if local, upvalue := c.resolve(node.Value); local != nil && upvalue < 0 {
				return c.compileLocalAssignment(local, right[0])
			}
		}
	}
	return c.compileGeneralAssignment(left, right)
}

// compileGeneralAssignment evaluates the targets' tables and keys and all values before it assigns any.
func (c *compiler) compileGeneralAssignment(left, right []ast.Expr) statement {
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
	line := c.line
	return func(m *machine) flow {
		base := len(m.stack)
		pushOperands(m)
		m.line = line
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
	case local == nil: // A global variable, which scripts cannot assign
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
		if isTrue(condition.evaluate(m)) {
			return then.run(m)
		}
		return otherwise.run(m)
	}
}
