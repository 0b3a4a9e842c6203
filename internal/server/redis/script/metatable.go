package script

// A Lua metatable customizes the operations on a value. Its keys are events, such as "__index", and its
// values are handlers (metamethods). This file finds and calls them.
// The methods fail, failOperand and throw raise a Lua error by panicking.

// maxHandlerChain is Lua's limit on tables that delegate an access to each other.
const maxHandlerChain = 100

var stringMetatable = newLibrary(nil, map[string]value{"__index": stringLibrary})

func getMetatable(v value) *table {
	switch v := v.(type) {
	case *table:
		return v.metatable
	case text:
		return stringMetatable
	}
	return nil
}

// findHandler returns a field of v's metatable, or nil.
func (m *machine) findHandler(v value, event text) value {
	if metatable := getMetatable(v); metatable != nil {
		m.chargeInstructions(1)
		return metatable.get(m, event)
	}
	return nil
}

// callBinaryHandler calls the handler of either operand, if there is one.
func (m *machine) callBinaryHandler(event text, a, b value) (result value, ok bool) {
	for _, operand := range [...]value{a, b} {
		if handler := m.findHandler(operand, event); handler != nil {
			return m.callForValue(handler, a, b), true
		}
	}
	return nil, false
}

// callComparison calls the handler that both operands share, if there is one.
func (m *machine) callComparison(event text, a, b value) (holds, ok bool) {
	if _, isTable := a.(*table); !isTable {
		return false, false
	}
	handler := m.findHandler(a, event)
	if handler == nil || !m.isRawEqual(handler, m.findHandler(b, event)) {
		return false, false
	}
	return isTrue(m.callForValue(handler, a, b)), true
}

// index returns object[key]. origin describes object in a type error, as in "local 't'", and may be empty.
func (m *machine) index(object value, origin string, key value) value {
	for range maxHandlerChain {
		t, isTable := object.(*table)
		if isTable {
			if v := t.get(m, key); v != nil {
				return v
			}
		}
		switch handler := m.findHandler(object, "__index").(type) {
		case nil:
			if !isTable {
				m.failOperand("index", origin, object)
			}
			return nil
		case *function:
			return m.callForValue(handler, object, key)
		default:
			object, origin = handler, ""
		}
	}
	m.fail("loop in gettable")
	return nil
}

func (m *machine) assignField(object value, origin string, key, v value) {
	for range maxHandlerChain {
		t, ok := object.(*table)
		if !ok {
			m.failOperand("index", origin, object)
		}
		handler := m.findHandler(t, "__newindex")
		if handler == nil || t.get(m, key) != nil {
			t.set(m, key, v)
			return
		}
		if _, ok := handler.(*function); ok {
			m.callForValue(handler, t, key, v)
			return
		}
		object, origin = handler, ""
	}
	m.fail("loop in settable")
}

// prepareCallHandler returns the __call handler of callee, and inserts callee before the arguments.
func (m *machine) prepareCallHandler(callee value, origin string, base int) *function {
	f, ok := m.findHandler(callee, "__call").(*function)
	if !ok {
		m.failOperand("call", origin, callee)
	}
	m.push(nil)
	copy(m.stack[base+1:], m.stack[base:])
	m.stack[base] = callee
	return f
}

func baseGetmetatable(m *machine, args arguments) {
	result := m.findHandler(args.required(0), "__metatable")
	if metatable := getMetatable(args.at(0)); result == nil && metatable != nil {
		result = metatable
	}
	m.push(result)
}

func baseSetmetatable(m *machine, args arguments) {
	t := args.table(0)
	metatable, ok := args.at(1).(*table)
	switch {
	case len(args.values) < 2, !ok && args.at(1) != nil:
		args.fail(1, "nil or table expected")
	case m.findHandler(t, "__metatable") != nil:
		m.fail("cannot change a protected metatable")
	case t.readOnly:
		m.throw(text(readOnlyMessage))
	}
	t.metatable = metatable
	m.push(t)
}
