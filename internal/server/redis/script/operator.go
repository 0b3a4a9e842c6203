package script

import (
	"math"
	"strings"

	"github.com/yuin/gopher-lua/ast"
)

func (c *compiler) compileOperator(node ast.Expr) expression {
	switch node := node.(type) {
	case *ast.LogicalOpExpr:
		return c.compileLogical(node)
	case *ast.ArithmeticOpExpr:
		return c.compileArithmetic(node)
	case *ast.StringConcatOpExpr:
		return c.compileConcat(node)
	case *ast.UnaryLenOpExpr:
		return c.compileLength(node)
	case *ast.RelationalOpExpr:
		left := c.compileExpression(node.Lhs)
		right := c.compileExpression(node.Rhs)
		holds := relations[node.Operator]
		return func(m *machine) value { return boolean(holds(m, left(m), right(m))) }
	case *ast.UnaryNotOpExpr:
		evaluate := c.compileExpression(node.Expr)
		return func(m *machine) value { return boolean(!isTrue(evaluate(m))) }
	case *ast.UnaryMinusOpExpr:
		o := c.compileOperand(node.Expr)
		return func(m *machine) value { return number(-m.toArithmetic(o.evaluate(m), o.origin)) }
	}
	panic(syntaxError{c.line, "unsupported expression"})
}

func (c *compiler) compileLogical(node *ast.LogicalOpExpr) expression {
	left := c.compileExpression(node.Lhs)
	right := c.compileExpression(node.Rhs)
	decisive := node.Operator == "or"
	return func(m *machine) value {
		if v := left(m); isTrue(v) == decisive {
			return v
		}
		return right(m)
	}
}

var arithmetic = map[string]func(a, b float64) float64{
	"+": func(a, b float64) float64 { return a + b },
	"-": func(a, b float64) float64 { return a - b },
	"*": func(a, b float64) float64 { return a * b },
	"/": func(a, b float64) float64 { return a / b },
	// The conversion prevents a fused multiply-add, whose result depends on the CPU.
	"%": func(a, b float64) float64 { return a - float64(math.Floor(a/b)*b) },
	"^": math.Pow,
}

func (c *compiler) compileArithmetic(node *ast.ArithmeticOpExpr) expression {
	left := c.compileOperand(node.Lhs)
	right := c.compileOperand(node.Rhs)
	apply := arithmetic[node.Operator]
	return func(m *machine) value {
		a := left.evaluate(m)
		b := right.evaluate(m)
		return number(apply(m.toArithmetic(a, left.origin), m.toArithmetic(b, right.origin)))
	}
}

func (m *machine) toArithmetic(v value, origin string) float64 {
	n, ok := m.toNumber(v)
	if !ok {
		m.failOperand("perform arithmetic on", origin, v)
	}
	return float64(n)
}

var relations = map[string]func(m *machine, a, b value) bool{
	"==": (*machine).isEqual,
	"<":  (*machine).isLess,
	"~=": func(m *machine, a, b value) bool { return !m.isEqual(a, b) },
	">":  func(m *machine, a, b value) bool { return m.isLess(b, a) },
	"<=": func(m *machine, a, b value) bool { return m.isLess(a, b) || m.isEqual(a, b) },
	">=": func(m *machine, a, b value) bool { return m.isLess(b, a) || m.isEqual(a, b) },
}

func (m *machine) isEqual(a, b value) bool {
	x, _ := a.(text)
	if y, _ := b.(text); len(x) == len(y) {
		m.chargeScan(x)
	}
	return a == b
}

func (m *machine) isLess(a, b value) bool {
	switch a := a.(type) {
	case number:
		if b, ok := b.(number); ok {
			return a < b
		}
	case text:
		if b, ok := b.(text); ok {
			m.chargeScan(a)
			return a < b
		}
	}
	operands := typeOf(a) + " with " + typeOf(b)
	if typeOf(a) == typeOf(b) {
		operands = "two " + typeOf(a) + " values"
	}
	m.fail("attempt to compare " + operands)
	return false
}

// compileConcat joins a chain such as a .. b .. c in one allocation.
func (c *compiler) compileConcat(node *ast.StringConcatOpExpr) expression {
	var operands []operand
	var last ast.Expr
	for more := true; more; node, more = last.(*ast.StringConcatOpExpr) {
		operands = append(operands, c.compileOperand(node.Lhs))
		last = node.Rhs
	}
	operands = append(operands, c.compileOperand(last))
	return func(m *machine) value {
		base := len(m.stack)
		for _, o := range operands {
			m.push(o.evaluate(m))
		}
		parts := make([]string, len(operands))
		for i, v := range m.stack[base:] {
			s, ok := m.toText(v)
			if !ok {
				m.failOperand("concatenate", operands[i].origin, v)
			}
			m.chargeMemory(len(s))
			parts[i] = string(s)
		}
		m.resize(base)
		return text(strings.Join(parts, ""))
	}
}

func (c *compiler) compileLength(node *ast.UnaryLenOpExpr) expression {
	o := c.compileOperand(node.Expr)
	return func(m *machine) value {
		switch v := o.evaluate(m).(type) {
		case text:
			return number(len(v))
		case *table:
			return number(v.length())
		default:
			m.failOperand("get length of", o.origin, v)
			return nil
		}
	}
}
