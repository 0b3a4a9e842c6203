package script

import "github.com/yuin/gopher-lua/ast"

// This file compiles Lua's loops; see statement.go. Each iteration runs a block, which charges at least one
// instruction.

// afterLoop returns the flow of a loop that its body has ended.
func (f flow) afterLoop() flow {
	if f == flowBreak {
		return flowNext
	}
	return f
}

// compileLoopBody leaves the body's scope open, because the condition of repeat belongs to it.
func (c *compiler) compileLoopBody(nodes []ast.Stmt) block {
	c.loops++
	body := c.compileSequence(nodes)
	c.loops--
	return body
}

func (c *compiler) compileWhile(node *ast.WhileStmt) statement {
	defer c.closeScope(len(c.scope))
	condition, cost := c.compileSeparately(node.Condition)
	body := c.compileLoopBody(node.Stmts)
	return func(m *machine) flow {
		for {
			m.chargeInstructions(cost)
			if !isTrue(condition.evaluate(m)) {
				return flowNext
			}
			if f := body.run(m); f != flowNext {
				return f.afterLoop()
			}
		}
	}
}

func (c *compiler) compileRepeat(node *ast.RepeatStmt) statement {
	defer c.closeScope(len(c.scope))
	body := c.compileLoopBody(node.Stmts)
	condition, cost := c.compileSeparately(node.Condition)
	return func(m *machine) flow {
		for {
			if f := body.run(m); f != flowNext {
				return f.afterLoop()
			}
			m.chargeInstructions(cost)
			if isTrue(condition.evaluate(m)) {
				return flowNext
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
			counter.bind(m, i.toValue())
			m.chargeInstructions(1)
			for _, s := range body { // This repeats block.run, whose call would be a large part of a short iteration.
				m.chargeInstructions(s.cost)
				if f := s.run(m); f != flowNext {
					return f.afterLoop()
				}
			}
		}
		return flowNext
	}
}

func (c *compiler) compileLoopBound(node ast.Expr, role string) func(*machine) number {
	bound := c.compileExpression(node)
	line := c.line
	return func(m *machine) number {
		n, ok := m.toNumber(bound.evaluate(m))
		if !ok {
			m.line = line
			m.fail("'for' " + role + " must be a number")
		}
		return n
	}
}

func (c *compiler) compileGenericFor(node *ast.GenericForStmt) statement {
	defer c.closeScope(len(c.scope))
	pushIterator := c.compileList(node.Exprs)
	line := c.line
	variables := c.declare(node.Names...)
	body := c.compileLoopBody(node.Stmts)
	return func(m *machine) flow {
		base := len(m.stack)
		pushIterator(m)
		var it iteration
		it.control = m.popFirst(base + 2)
		it.state = m.popFirst(base + 1)
		it.iterator = m.popFirst(base)
		it.isTraversal = it.iterator.function() == pairsIterator && it.state.has(kindTable) && it.control.isNil()
		for {
			m.line = line
			it.pushNext(m)
			bindAll(m, variables, base)
			it.control = *variables[0].locate(m)
			if it.control.isNil() {
				return flowNext
			}
			if f := body.run(m); f != flowNext {
				return f.afterLoop()
			}
		}
	}
}

// iteration is the state of a generic for loop.
type iteration struct {
	iterator    value
	state       value
	control     value
	isTraversal bool // The loop applies next to a whole table, so the cursor can replace a lookup of each key
	cursor      cursor
}

// pushNext pushes the results of the iterator. It avoids the call for pairs and ipairs.
func (it *iteration) pushNext(m *machine) {
	switch t := it.state.table(); {
	case it.isTraversal:
		key, v := t.advance(m, &it.cursor)
		m.push(key)
		m.push(v)
	case it.iterator.function() == ipairsIterator && t != nil && it.control.isNumber():
		m.pushElement(t, it.control.number()+1)
	default:
		base := len(m.stack)
		m.push(it.state)
		m.push(it.control)
		m.call(it.iterator, "", base)
	}
}
