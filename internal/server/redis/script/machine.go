package script

import (
	"strconv"

	"unkai/internal/core/resp"
)

// chunkName is the file name of a script in error messages.
const chunkName = "user_script"

// machine is the whole mutable state of one execution. The compiled closures and the library functions receive the
// machine, pass values on its stack, and charge its meter (limits.go). Lua errors and exceeded limits are Go panics.
type machine struct {
	meter
	thread

	throwing bool  // A luaError is unwinding the Go stack
	thrown   value // Its Lua value

	keys          *table
	args          *table
	execute       func(command [][]byte) resp.Value
	isReadOnly    bool
	commands      int
	largestResult int     // In bytes
	random        *rand48 // Nil until first used
	globalTable   *table  // Nil until first used
	coroutines    []*coroutine
}

// thread is the call stack of the main function or of a coroutine.
type thread struct {
	frame
	stack     []value    // Arguments, local variables and results
	deepest   int        // The highest nesting whose Go stack has been charged
	coroutine *coroutine // Nil for the main function
}

// frame describes the current call.
type frame struct {
	base     int // Position of the first local variable in the stack
	upvalues []*cell
	varargs  []value
	line     int // Set before each operation that can throw an error
	calls    int // Number of active calls
	nesting  int // Sum of their functions' syntax depths, which estimates the Go stack in use
}

// cell holds a local variable that a closure captures. It takes the variable's place in the stack.
type cell struct{ value value }

// function is a Lua closure or a library function.
type function struct {
	name      string       // For errors about arguments
	body      functionBody // Nil for a Lua closure
	prototype *prototype   // Nil for a library function
	upvalues  []*cell
}

// functionBody pushes the results of a call on the machine's stack.
type functionBody func(m *machine, args arguments)

// reserveSlots charges for pushing count values, and makes space for them. It may move the stack. Slices of the
// old stack remain valid for reading.
func (m *machine) reserveSlots(count int) {
	m.chargeInstructions(count)
	if need := len(m.stack) + count; need > cap(m.stack) {
		need = max(need, 8) // 16 slots suffice for a typical script, such as a lock or a rate limiter
		m.chargeMemory(need * slotBytes)
		m.stack = append(make([]value, 0, 2*need), m.stack...)
	}
}

func (m *machine) push(v value) {
	if len(m.stack) < cap(m.stack) {
		m.chargeInstructions(1)
	} else {
		m.reserveSlots(1)
	}
	m.stack = append(m.stack, v)
}

func (m *machine) pushAll(values ...value) {
	m.reserveSlots(len(values))
	m.stack = append(m.stack, values...)
}

// resize drops values or pushes nils until the stack has the given size.
func (m *machine) resize(size int) {
	for len(m.stack) < size {
		m.push(nilValue)
	}
	m.stack = m.stack[:size]
}

// remove deletes stack[from:to].
func (m *machine) remove(from, to int) {
	rest := m.stack[to:]
	m.chargeInstructions(len(rest))
	for i, v := range rest { // Faster than copy for the usual single result
		m.stack[from+i] = v
	}
	m.stack = m.stack[:from+len(rest)]
}

// popFirst drops stack[base:] and returns the first of those values, or nil.
func (m *machine) popFirst(base int) (first value) {
	if base < len(m.stack) {
		first = m.stack[base]
	}
	m.resize(base)
	return first
}

// call replaces the arguments in stack[base:] with the results of the callee.
// origin describes the callee in the error for a value that cannot be called; see failOperand.
func (m *machine) call(callee value, origin string, base int) {
	f := callee.function()
	if f == nil {
		f = m.prepareCallHandler(callee, origin, base)
	}
	const callNesting = 3 // Covers this function and a library function
	caller := m.frame
	m.calls++
	if m.calls > maxCallDepth {
		panic(errCallDepth)
	}
	m.nesting += callNesting
	if f.prototype != nil {
		m.nesting += f.prototype.nesting
	}
	if m.nesting > m.deepest {
		m.chargeMemory((m.nesting - m.deepest) * nestingBytes)
		m.deepest = m.nesting
	}
	m.chargeInstructions(1)
	if f.prototype != nil {
		m.upvalues = f.upvalues
		f.prototype.run(m, base)
	} else {
		top := len(m.stack)
		f.body(m, arguments{m, f, m.stack[base:top:top]})
		m.remove(base, top)
	}
	m.frame = caller
}

// callForValue returns the first result of a call.
func (m *machine) callForValue(callee value, args ...value) value {
	base := len(m.stack)
	for _, v := range args {
		m.push(v)
	}
	m.call(callee, "", base)
	return m.popFirst(base)
}

// luaError is the panic value of an error that a script can catch.
type luaError struct{}

func (m *machine) throw(v value) {
	m.chargeInstructions(slowInstructions + m.nesting)
	m.throwing = true
	m.thrown = v
	panic(luaError{})
}

// try runs f and reports whether it succeeded. If not, the error is in m.thrown. It recovers only while m.throwing is
// set, so any other panic, such as an exceeded limit, passes through.
func (m *machine) try(f func()) (ok bool) {
	caller := m.frame
	size := len(m.stack)
	defer func() {
		if m.throwing && recover() != nil {
			m.throwing = false
			m.frame = caller
			m.resize(size)
		}
	}()
	f()
	return true
}

// fail throws a message that starts with the current line.
func (m *machine) fail(message string) {
	m.chargeMemory(objectBytes + len(message))
	m.throw(text(chunkName + ":" + strconv.Itoa(m.line) + ": " + message).toValue())
}

// failOperand reports an operand of the wrong type. Its origin is empty, or like "local 'x'".
func (m *machine) failOperand(action, origin string, v value) {
	what := "a " + typeOf(v) + " value"
	if origin != "" {
		what = origin + " (" + what + ")"
	}
	m.fail("attempt to " + action + " " + what)
}

// describeThrown returns the text of the error reply for an uncaught error.
func (m *machine) describeThrown() text {
	switch m.thrown.kind() {
	case kindText:
		s := m.thrown.text()
		return "ERR " + s[:min(len(s), maxErrorText)]
	case kindTable:
		if s, ok := m.thrown.table().getText("err"); ok {
			return s[:min(len(s), maxErrorText)]
		}
	}
	return "ERR unknown error"
}
