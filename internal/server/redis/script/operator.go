package script

import (
	"math"
	"strings"

	"github.com/yuin/gopher-lua/ast"
)

// compileOperator compiles a unary or binary Lua operator to a Go closure; see expression.go. If the operator does
// not accept its operands, the closure tries their metatables before it throws an error. The length operator
// ignores metatables. A comparison uses a handler only if both operands share it. An operand's origin describes it
// in that error, for example by its variable's name.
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
		return func(m *machine) value {
			v := o.evaluate(m)
			if n, ok := m.toNumber(v); ok {
				return -n
			}
			return m.callArithmeticHandler("__unm", v, v, o.origin, v)
		}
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
	"^": precisePow, // math.Pow can differ from the C library by several bits
}

var arithmeticEvents = map[string]text{
	"+": "__add",
	"-": "__sub",
	"*": "__mul",
	"/": "__div",
	"%": "__mod",
	"^": "__pow",
}

func (c *compiler) compileArithmetic(node *ast.ArithmeticOpExpr) expression {
	left := c.compileOperand(node.Lhs)
	right := c.compileOperand(node.Rhs)
	apply := arithmetic[node.Operator]
	event := arithmeticEvents[node.Operator]
	return func(m *machine) value {
		a := left.evaluate(m)
		b := right.evaluate(m)
		x, ok := m.toNumber(a)
		if !ok {
			return m.callArithmeticHandler(event, a, b, left.origin, a)
		}
		y, ok := m.toNumber(b)
		if !ok {
			return m.callArithmeticHandler(event, a, b, right.origin, b)
		}
		return number(apply(float64(x), float64(y)))
	}
}

// callArithmeticHandler reports the invalid operand and its origin if there is no handler.
func (m *machine) callArithmeticHandler(event text, a, b value, origin string, invalid value) value {
	result, ok := m.callBinaryHandler(event, a, b)
	if !ok {
		m.failOperand("perform arithmetic on", origin, invalid)
	}
	return result
}

var relations = map[string]func(m *machine, a, b value) bool{
	"==": (*machine).isEqual,
	"<":  (*machine).isLess,
	"~=": func(m *machine, a, b value) bool { return !m.isEqual(a, b) },
	">":  func(m *machine, a, b value) bool { return m.isLess(b, a) },
	"<=": (*machine).isLessOrEqual,
	">=": func(m *machine, a, b value) bool { return m.isLessOrEqual(b, a) },
}

func (m *machine) isEqual(a, b value) bool {
	if m.isRawEqual(a, b) {
		return true
	}
	holds, _ := m.callComparison("__eq", a, b)
	return holds
}

func (m *machine) isLessOrEqual(a, b value) bool {
	if holds, ok := m.callComparison("__le", a, b); ok {
		return holds
	}
	if holds, ok := m.callComparison("__lt", b, a); ok {
		return !holds
	}
	return m.isLess(a, b) || m.isRawEqual(a, b)
}

func (m *machine) isRawEqual(a, b value) bool {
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
	if holds, ok := m.callComparison("__lt", a, b); ok {
		return holds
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
				return m.concatPairwise(operands, base)
			}
			m.chargeMemory(len(s))
			parts[i] = string(s)
		}
		m.resize(base)
		return text(strings.Join(parts, ""))
	}
}

// concatPairwise pops stack[base:] and joins the values from the right, so that __concat can apply.
func (m *machine) concatPairwise(operands []operand, base int) value {
	right := m.popFirst(len(m.stack) - 1)
	for i := len(operands) - 2; i >= 0; i-- {
		left := m.popFirst(base + i)
		a, isLeftText := m.toText(left)
		if b, ok := m.toText(right); ok && isLeftText {
			m.chargeMemory(len(a) + len(b))
			right = a + b
			continue
		}
		switch result, ok := m.callBinaryHandler("__concat", left, right); {
		case ok:
			right = result
		case isLeftText:
			m.failOperand("concatenate", operands[i+1].origin, right)
		default:
			m.failOperand("concatenate", operands[i].origin, left)
		}
	}
	return right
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
