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
func (c *compiler) compileOperator(node ast.Expr) computation {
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
		return c.compileRelation(node)
	case *ast.UnaryNotOpExpr:
		o := c.compileExpression(node.Expr)
		return func(m *machine) value { return boolean(!isTrue(o.evaluate(m))).toValue() }
	case *ast.UnaryMinusOpExpr:
		o := c.compileOperand(node.Expr)
		line := c.line
		return func(m *machine) value {
			v := o.evaluate(m)
			m.line = line
			if n, ok := m.toNumber(v); ok {
				return (-n).toValue()
			}
			return m.callArithmeticHandler("__unm", v, v, o.origin, v)
		}
	}
	panic(syntaxError{c.line, "unsupported expression"})
}

func (c *compiler) compileLogical(node *ast.LogicalOpExpr) computation {
	left := c.compileExpression(node.Lhs)
	right, cost := c.compileSeparately(node.Rhs)
	decisive := node.Operator == "or"
	return func(m *machine) value {
		if v := left.evaluate(m); isTrue(v) == decisive {
			return v
		}
		m.chargeInstructions(cost)
		return right.evaluate(m)
	}
}

// calculate applies an arithmetic operator.
func calculate(operator byte, a, b number) number {
	switch operator {
	case '+':
		return a + b
	case '-':
		return a - b
	case '*':
		return a * b
	case '/':
		return a / b
	case '%':
		// The outer conversion prevents a fused multiply-add, whose result depends on the CPU.
		return a - number(number(math.Floor(float64(a/b)))*b)
	}
	return number(precisePow(float64(a), float64(b))) // math.Pow can differ from the C library by several bits
}

var arithmeticEvents = map[string]text{
	"+": "__add",
	"-": "__sub",
	"*": "__mul",
	"/": "__div",
	"%": "__mod",
	"^": "__pow",
}

func (c *compiler) compileArithmetic(node *ast.ArithmeticOpExpr) computation {
	left := c.compileOperand(node.Lhs)
	right := c.compileOperand(node.Rhs)
	operator := node.Operator[0]
	line := c.line
	event := arithmeticEvents[node.Operator]
	coerce := func(m *machine, a, b value) value {
		m.line = line
		x, ok := m.toNumber(a)
		if !ok {
			return m.callArithmeticHandler(event, a, b, left.origin, a)
		}
		y, ok := m.toNumber(b)
		if !ok {
			return m.callArithmeticHandler(event, a, b, right.origin, b)
		}
		return calculate(operator, x, y).toValue()
	}
	return func(m *machine) value {
		a := left.evaluate(m)
		b := right.evaluate(m)
		switch {
		case !a.isNumber() || !b.isNumber():
			return coerce(m, a, b)
		case operator == '+': // The most common operator saves the call.
			return (a.number() + b.number()).toValue()
		}
		return calculate(operator, a.number(), b.number()).toValue()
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

func (c *compiler) compileRelation(node *ast.RelationalOpExpr) computation {
	left := c.compileExpression(node.Lhs)
	right := c.compileExpression(node.Rhs)
	holds := relations[node.Operator]
	line := c.line
	return func(m *machine) value {
		a := left.evaluate(m)
		b := right.evaluate(m)
		m.line = line
		return boolean(holds(m, a, b)).toValue()
	}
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

// isLessOrEqual implements <=. As in Lua 5.1, tables without __le use not (b < a). The last line compares strings, and
// throws the error for any other operands.
func (m *machine) isLessOrEqual(a, b value) bool {
	if a.isNumber() && b.isNumber() {
		return a.number() <= b.number()
	}
	if holds, ok := m.callComparison("__le", a, b); ok {
		return holds
	}
	if holds, ok := m.callComparison("__lt", b, a); ok {
		return !holds
	}
	return m.isLess(a, b) || m.isRawEqual(a, b)
}

func (m *machine) isRawEqual(a, b value) bool {
	if s := a.text(); len(s) == len(b.text()) {
		m.chargeScan(s)
	}
	return a.equals(b)
}

func (m *machine) isLess(a, b value) bool {
	switch {
	case a.isNumber() && b.isNumber():
		return a.number() < b.number()
	case a.has(kindText) && b.has(kindText):
		m.chargeScan(a.text())
		return a.text() < b.text()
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
func (c *compiler) compileConcat(node *ast.StringConcatOpExpr) computation {
	var operands []*expression
	var last ast.Expr
	// The operator is right-associative, so the chain continues as long as the right operand is a concatenation.
	for more := true; more; node, more = last.(*ast.StringConcatOpExpr) {
		operands = append(operands, c.compileOperand(node.Lhs))
		last = node.Rhs
	}
	operands = append(operands, c.compileOperand(last))
	line := c.line
	return func(m *machine) value {
		base := len(m.stack)
		for _, o := range operands {
			m.push(o.evaluate(m))
		}
		m.line = line
		joined, ok := m.join(m.stack[base:])
		if !ok {
			return m.concatPairwise(operands, base)
		}
		m.resize(base)
		return joined.toValue()
	}
}

// join concatenates strings and numbers. It reports false if a part is neither.
func (m *machine) join(parts []value) (joined text, ok bool) {
	size := 0
	for _, v := range parts {
		switch v.kind() {
		case kindText:
			m.chargeMemory(len(v.text()))
			size += len(v.text())
		case kindNumber:
			m.chargeMemory(maxNumberLen)
			size += maxNumberLen
		default:
			return "", false
		}
	}
	var out strings.Builder
	out.Grow(size)
	for _, v := range parts {
		if v.isNumber() {
			var scratch [maxNumberLen]byte
			out.Write(m.appendNumber(scratch[:0], v.number()))
		} else {
			out.WriteString(string(v.text()))
		}
	}
	return text(out.String()), true
}

// concatPairwise pops stack[base:] and joins the values from the right, so that __concat can apply.
func (m *machine) concatPairwise(operands []*expression, base int) value {
	right := m.popFirst(len(m.stack) - 1)
	for i := len(operands) - 2; i >= 0; i-- {
		left := m.popFirst(base + i)
		a, isLeftText := m.toText(left)
		if b, ok := m.toText(right); ok && isLeftText {
			m.chargeMemory(len(a) + len(b))
			right = (a + b).toValue()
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

func (c *compiler) compileLength(node *ast.UnaryLenOpExpr) computation {
	o := c.compileOperand(node.Expr)
	line := c.line
	return func(m *machine) value {
		switch v := o.evaluate(m); v.kind() {
		case kindText:
			return number(len(v.text())).toValue()
		case kindTable:
			return number(v.table().length()).toValue()
		default:
			m.line = line
			m.failOperand("get length of", o.origin, v)
			return nilValue
		}
	}
}
