package script

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/yuin/gopher-lua/ast"
	"github.com/yuin/gopher-lua/parse"

	"unkai/internal/base/account"
)

// The compiler walks gopher-lua's syntax tree and turns each node into a Go closure, which later runs on a machine.
// This file handles whole scripts, functions and variables. expression.go and statement.go handle the rest. An
// upvalue is a local variable of an enclosing function. Compilation charges a meter as an execution does, so that it
// stays within the limits in limits.go.

// syntaxError is the panic value for invalid source.
type syntaxError struct {
	line    int
	message string
}

const compileError = "ERR Error compiling script (new function): "

func (e syntaxError) Error() string {
	return fmt.Sprintf(compileError+"%s:%d: %.200s", chunkName, e.line, e.message)
}

// compile returns a script's program, and its estimated size in bytes.
func compile(source []byte, b *budget, memory *account.Consumer) (p *program, size int, err error) {
	body, isReadOnly, err := cutShebang(source)
	if err != nil {
		return nil, 0, err
	}
	usage := b.admit(memory)
	defer usage.release()
	if p, size, err = compileChunk(body, &usage); err == nil {
		p.isReadOnly = isReadOnly
	}
	return p, size, err
}

func compileChunk(source []byte, usage *meter) (p *program, size int, err error) {
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case limitError:
			err = cause
		case syntaxError:
			err = cause
		case *parse.Error:
			err = convertParseError(cause, source)
		default:
			err = fmt.Errorf("%s: %v", internalError, cause)
		}
	}()
	usage.chargeMemory(2 * len(source))
	// The rewrite makes gopher-lua parse the script as Lua 5.1 does. alias replaces goto, a valid name in Lua 5.1.
	rewritten, alias := rewriteSource(source)
	tokens := countTokens(rewritten)
	usage.chargeMemory(tokens * parsedTokenBytes)
	chunk, err := parse.Parse(bytes.NewReader(rewritten), chunkName)
	if err != nil {
		panic(err)
	}
	parsed := usage.allocated
	c := &compiler{meter: usage, replies: new(replyUsage), alias: alias}
	p = &program{budget: usage.budget}
	p.main = c.compileBody(&ast.ParList{HasVargs: true}, chunk).instantiate(nil)
	p.IgnoresReplies = c.replies.ignoresReplies()
	p.UsesFirstKey = startsWithFirstKey(chunk)
	upvalueBytes := usage.allocated - parsed
	const emptyScriptBytes = 1024
	return p, emptyScriptBytes + 2*len(source) + tokens*compiledTokenBytes + upvalueBytes, nil
}

// countTokens bounds the parser, which is not recursive but keeps a large stack entry per token.
func countTokens(source []byte) int {
	scanner := parse.NewScanner(bytes.NewReader(source), chunkName)
	var lexer parse.Lexer
	parentheses := 0 // The syntax tree omits them, so the compiler cannot check their nesting.
	for count := range maxTokens + 1 {
		token, err := scanner.Scan(&lexer)
		if err != nil {
			panic(err)
		}
		switch token.Type {
		case parse.EOF:
			return count
		case '(':
			parentheses++
			checkNesting(parentheses)
		case ')':
			parentheses--
		}
	}
	panic(errTokens)
}

func convertParseError(err *parse.Error, source []byte) syntaxError {
	message := strings.TrimSpace(err.Message)
	if err.Pos.Line == parse.EOF {
		return syntaxError{1 + bytes.Count(source, []byte("\n")), message + " near '<eof>'"}
	}
	return syntaxError{err.Pos.Line, message + " near '" + err.Token + "'"}
}

// Lua 5.1 has the same limits for each function.
const (
	maxLocals   = 200
	maxUpvalues = 60
)

// compiler compiles one function.
type compiler struct {
	*meter
	replies     *replyUsage // Tracks whether the whole script can observe the result of a command
	alias       gotoAlias
	parent      *compiler   // Of the enclosing function
	scope       []*variable // The visible local variables, indexed by slot
	upvalues    []*variable // The variables of enclosing functions that this function captures
	slots       int         // The highest length of scope
	depth       int         // The current nesting in the whole script
	deepest     int
	loops       int // Number of enclosing loops
	line        int // Of the latest node
	cost        int // The instructions of the current statement; see compileSequence
	variadic    bool
	usesVarargs bool // The function contains the expression ...
}

// variable is a local variable.
type variable struct {
	name     string
	slot     int
	isUsed   bool
	captured bool          // The slot holds a *cell. This is final only when compilation ends.
	readers  []*expression // They read the slot directly until the variable is captured
}

// capture moves the variable into a cell, also for the code that is already compiled.
func (v *variable) capture() {
	v.captured = true
	for _, reader := range v.readers {
		reader.isInSlot = false
	}
	v.readers = nil
}

// bind creates a new instance of the variable.
func (v *variable) bind(m *machine, initial value) {
	m.stack[m.base+v.slot] = initial
	if v.captured {
		v.moveToCell(m)
	}
}

func (v *variable) moveToCell(m *machine) {
	m.chargeMemory(slotBytes)
	slot := &m.stack[m.base+v.slot]
	*slot = (&cell{*slot}).toValue()
}

// locate returns the variable's address, which is valid until the next push.
func (v *variable) locate(m *machine) *value {
	slot := &m.stack[m.base+v.slot]
	if v.captured {
		return &slot.cell().value
	}
	return slot
}

// bindAll pops stack[base:] into new instances of the variables.
func bindAll(m *machine, variables []*variable, base int) {
	m.resize(base + len(variables))
	for i, v := range variables {
		v.bind(m, m.stack[base+i])
	}
	m.resize(base)
}

func (c *compiler) fail(message string) { panic(syntaxError{c.line, message}) }

// enter starts a level of nesting, and leave ends it.
func (c *compiler) enter(node ast.PositionHolder) {
	c.line = node.Line()
	c.depth++
	c.deepest = max(c.deepest, c.depth)
	checkNesting(c.depth)
}

func (c *compiler) leave() { c.depth-- }

func (c *compiler) declare(names ...string) []*variable {
	first := len(c.scope)
	for _, name := range names {
		c.scope = append(c.scope, &variable{name: name, slot: len(c.scope)})
	}
	c.slots = max(c.slots, len(c.scope))
	if c.slots > maxLocals {
		c.fail(fmt.Sprintf("function has more than %d local variables", maxLocals))
	}
	return slices.Clone(c.scope[first:])
}

func (c *compiler) closeScope(size int) { c.scope = c.scope[:size] }

// resolve returns the variable with the given name, or nil for a global.
// It also returns the variable's index among the upvalues, or -1.
func (c *compiler) resolve(name string) (v *variable, upvalue int) {
	for _, v := range slices.Backward(c.scope) {
		if v.name == name {
			v.isUsed = true
			return v, -1
		}
	}
	for i, v := range c.upvalues {
		if v.name == name {
			return v, i
		}
	}
	if c.parent != nil {
		v, _ = c.parent.resolve(name)
	}
	if v == nil {
		return nil, -1
	}
	if len(c.upvalues) == maxUpvalues {
		c.fail(fmt.Sprintf("function has more than %d upvalues", maxUpvalues))
	}
	c.chargeMemory(slotBytes)
	v.capture()
	c.upvalues = append(c.upvalues, v)
	return v, len(c.upvalues) - 1
}

// prototype is a compiled function without its upvalues.
type prototype struct {
	parameters []*variable
	// arg is the implicit local variable of a vararg function, if the body uses it. It holds a table of the
	// further arguments, unless the body also uses "...".
	arg      *variable
	fillsArg bool
	variadic bool
	body     block
	slots    int
	nesting  int // Depth of the body's syntax, which determines the Go stack that a call is charged for
}

func (c *compiler) compileBody(parameters *ast.ParList, body []ast.Stmt) *prototype {
	c.variadic = parameters.HasVargs
	c.deepest = c.depth
	p := &prototype{parameters: c.declare(parameters.Names...), variadic: c.variadic}
	var arg *variable
	if c.variadic && c.parent != nil {
		arg = c.declare("arg")[0]
	}
	p.body = c.compileBlock(body)
	if arg != nil && arg.isUsed {
		p.arg = arg
		p.fillsArg = !c.usesVarargs
	}
	p.slots = c.slots
	p.nesting = c.deepest - c.depth
	return p
}

func (p *prototype) instantiate(upvalues []*cell) *function {
	return &function{prototype: p, upvalues: upvalues}
}

// run replaces the arguments in stack[base:] with the function's results. The arguments become its first local
// variables in place. A surplus argument is harmless there, because every other variable is bound before its use.
func (p *prototype) run(m *machine, base int) {
	m.base = base
	if p.variadic { // The further arguments must stay intact, so the variables start above them.
		args := m.stack[base:]
		named := min(len(args), len(p.parameters))
		m.base = len(m.stack)
		m.varargs = args[named:]
		m.pushAll(args[:named]...)
	}
	m.resize(m.base + p.slots)
	for _, parameter := range p.parameters {
		if parameter.captured {
			parameter.moveToCell(m)
		}
	}
	if p.arg != nil {
		p.arg.bind(m, p.packVarargs(m))
	}
	p.body.run(m)
	m.remove(base, m.base+p.slots)
}

func (p *prototype) packVarargs(m *machine) value {
	if !p.fillsArg {
		return nilValue
	}
	t := m.newTable()
	t.setElements(m, m.varargs)
	t.set(m, text("n").toValue(), number(len(m.varargs)).toValue())
	return t.toValue()
}

func (c *compiler) compileClosure(node *ast.FunctionExpr) computation {
	inner := &compiler{
		meter:   c.meter,
		replies: c.replies,
		alias:   c.alias,
		parent:  c,
		depth:   c.depth,
		line:    c.line,
	}
	p := inner.compileBody(node.ParList, node.Stmts)
	captured := inner.upvalues
	// An upvalue is a local variable of the enclosing function, or one of that function's own upvalues. inherited holds
	// its index among those, or -1 for a local variable.
	inherited := make([]int, len(captured))
	for i, v := range captured {
		inherited[i] = slices.Index(c.upvalues, v)
	}
	return func(m *machine) value {
		m.chargeMemory(objectBytes + len(captured)*slotBytes)
		cells := make([]*cell, len(captured))
		for i, v := range captured {
			if inherited[i] >= 0 {
				cells[i] = m.upvalues[inherited[i]]
			} else {
				cells[i] = m.stack[m.base+v.slot].cell()
			}
		}
		return p.instantiate(cells).toValue()
	}
}
