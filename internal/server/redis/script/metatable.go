package script

// A Lua metatable customizes the operations on a value. Its keys are events, such as "__index", and its
// values are handlers (metamethods). This file finds and calls them.
// The methods fail, failOperand and throw raise a Lua error by panicking.

// maxHandlerChain is Lua's limit on tables that delegate an access to each other.
const maxHandlerChain = 100

var stringMetatable = newLibrary(nil, map[string]value{"__index": stringLibrary.toValue()})

func getMetatable(v value) *table {
	switch v.kind() {
	case kindTable:
		return v.table().metatable
	case kindText:
		return stringMetatable
	}
	return nil
}

// findHandler returns a field of v's metatable, or nil.
func (m *machine) findHandler(v value, event text) value {
	if metatable := getMetatable(v); metatable != nil {
		m.chargeInstructions(1)
		return metatable.getField(event)
	}
	return nilValue
}

// callBinaryHandler calls the handler of either operand, if there is one.
func (m *machine) callBinaryHandler(event text, a, b value) (result value, ok bool) {
	for _, operand := range [...]value{a, b} {
		if handler := m.findHandler(operand, event); !handler.isNil() {
			return m.callForValue(handler, a, b), true
		}
	}
	return nilValue, false
}

// callComparison calls the handler that both operands share, if there is one.
func (m *machine) callComparison(event text, a, b value) (holds, ok bool) {
	if !a.has(kindTable) {
		return false, false
	}
	handler := m.findHandler(a, event)
	if handler.isNil() || !m.isRawEqual(handler, m.findHandler(b, event)) {
		return false, false
	}
	return isTrue(m.callForValue(handler, a, b)), true
}

// index returns object[key]. origin describes object in a type error, as in "local 't'", and may be empty.
func (m *machine) index(object value, origin string, key value) value {
	for range maxHandlerChain {
		t := object.table()
		if t != nil {
			if v := t.get(m, key); !v.isNil() {
				return v
			}
		}
		switch handler := m.findHandler(object, "__index"); handler.kind() {
		case kindNil:
			if t == nil {
				m.failOperand("index", origin, object)
			}
			return nilValue
		case kindFunction:
			return m.callForValue(handler, object, key)
		default:
			object, origin = handler, ""
		}
	}
	m.fail("loop in gettable")
	return nilValue
}

func (m *machine) assignField(object value, origin string, key, v value) {
	for range maxHandlerChain {
		t := object.table()
		if t == nil {
			m.failOperand("index", origin, object)
		}
		handler := m.findHandler(object, "__newindex")
		if handler.isNil() || !t.get(m, key).isNil() {
			t.set(m, key, v)
			return
		}
		if handler.has(kindFunction) {
			m.callForValue(handler, object, key, v)
			return
		}
		object, origin = handler, ""
	}
	m.fail("loop in settable")
}

// prepareCallHandler returns the __call handler of callee, and inserts callee before the arguments.
func (m *machine) prepareCallHandler(callee value, origin string, base int) *function {
	f := m.findHandler(callee, "__call").function()
	if f == nil {
		m.failOperand("call", origin, callee)
	}
	m.push(nilValue)
	copy(m.stack[base+1:], m.stack[base:])
	m.stack[base] = callee
	return f
}

func baseGetmetatable(m *machine, args arguments) {
	result := m.findHandler(args.required(0), "__metatable")
	if metatable := getMetatable(args.at(0)); result.isNil() && metatable != nil {
		result = metatable.toValue()
	}
	m.push(result)
}

func baseSetmetatable(m *machine, args arguments) {
	t := args.table(0)
	metatable := args.at(1).table()
	switch {
	case len(args.values) < 2, metatable == nil && !args.at(1).isNil():
		args.fail(1, "nil or table expected")
	case !m.findHandler(t.toValue(), "__metatable").isNil():
		m.fail("cannot change a protected metatable")
	case t.readOnly:
		m.throw(text(readOnlyMessage).toValue())
	}
	t.metatable = metatable
	m.push(t.toValue())
}
