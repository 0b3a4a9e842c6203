package script

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// This file defines a script's global variables and Lua 5.1's basic functions. A library function returns results by
// pushing them on the stack of the machine. It throws a Lua error by calling a fail method, which does not return.

// globals holds every global variable except KEYS, ARGV and _G. Scripts cannot change it.
var globals map[string]value

// The functions in these two tables refer to the tables, so initializers would form a cycle.
func init() {
	globals = baseMembers
	*stringLibrary = *newLibrary(stringFunctions, nil)
}

var baseMembers = mergeMembers(map[string]functionBody{
	"assert":         baseAssert,
	"collectgarbage": baseCollectgarbage,
	"error":          baseError,
	"gcinfo":         func(m *machine, _ arguments) { m.push(number(m.allocated >> 10).toValue()) },
	"getmetatable":   baseGetmetatable,
	"ipairs": func(m *machine, args arguments) {
		m.pushAll(ipairsIterator.toValue(), args.table(0).toValue(), number(0).toValue())
	},
	"load":       baseLoad,
	"loadstring": baseLoadstring,
	"pairs": func(m *machine, args arguments) {
		m.pushAll(pairsIterator.toValue(), args.table(0).toValue(), nilValue)
	},
	"pcall": basePcall,
	"rawequal": func(m *machine, args arguments) {
		m.push(boolean(m.isRawEqual(args.required(0), args.required(1))).toValue())
	},
	"rawget":       func(m *machine, args arguments) { m.push(args.table(0).get(m, args.required(1))) },
	"rawset":       baseRawset,
	"select":       baseSelect,
	"setmetatable": baseSetmetatable,
	"tonumber":     baseTonumber,
	"tostring":     baseTostring,
	"type":         func(m *machine, args arguments) { m.push(text(typeOf(args.required(0))).toValue()) },
	"unpack":       baseUnpack,
	"xpcall":       baseXpcall,
}, map[string]value{
	"_VERSION":  text("Lua 5.1").toValue(),
	"bit":       bitLibrary.toValue(),
	"cjson":     jsonLibrary.toValue(),
	"cmsgpack":  msgpackLibrary.toValue(),
	"coroutine": coroutineLibrary.toValue(),
	"math":      mathLibrary.toValue(),
	"next":      pairsIterator.toValue(),
	"redis":     redisLibrary.toValue(),
	"server":    redisLibrary.toValue(), // Valkey's name
	"string":    stringLibrary.toValue(),
	"struct":    structLibrary.toValue(),
	"table":     tableLibrary.toValue(),
})

var (
	pairsIterator  = &function{name: "next", body: baseNext}
	ipairsIterator = &function{name: "ipairs", body: nextElement}
)

func mergeMembers(functions map[string]functionBody, constants map[string]value) map[string]value {
	members := map[string]value{}
	maps.Copy(members, constants)
	for name, body := range functions {
		members[name] = (&function{name: name, body: body}).toValue()
	}
	return members
}

func newLibrary(functions map[string]functionBody, constants map[string]value) *table {
	members := mergeMembers(functions, constants)
	library := &table{readOnly: true}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		library.addEntry(text(name).toValue(), members[name])
	}
	return library
}

func baseAssert(m *machine, args arguments) {
	if !isTrue(args.required(0)) {
		m.fail(string(args.textOr(1, "assertion failed!")))
	}
	m.pushAll(args.values...)
}

// baseError implements error(message, level). A string or number gets the current line as a prefix, unless the level
// is 0 or less. Any other value is thrown unchanged.
func baseError(m *machine, args arguments) {
	if message, ok := m.toText(args.at(0)); ok && args.integerOr(1, 1) > 0 {
		m.fail(string(message))
	}
	m.throw(args.at(0))
}

// tryCall pushes true and the results of a call, unless the call throws an error.
func (m *machine) tryCall(callee value, args []value) (ok bool) {
	return m.try(func() {
		m.push(boolean(true).toValue())
		base := len(m.stack)
		m.pushAll(args...)
		m.call(callee, "", base)
	})
}

func basePcall(m *machine, args arguments) {
	if m.tryCall(args.required(0), args.from(1)) {
		return
	}
	cause := m.thrown
	// Redis passes the error of a command as a string.
	if t := cause.table(); t != nil {
		if message, ok := t.getText("err"); ok {
			cause = message.toValue()
		}
	}
	m.pushAll(boolean(false).toValue(), cause)
}

func baseXpcall(m *machine, args arguments) {
	handler := args.required(1)
	if m.tryCall(args.at(0), nil) {
		return
	}
	result := text("error in error handling").toValue()
	m.try(func() { result = m.callForValue(handler, m.thrown) })
	m.pushAll(boolean(false).toValue(), result)
}

func baseRawset(m *machine, args arguments) {
	args.table(0).set(m, args.required(1), args.required(2))
	m.push(args.at(0))
}

// baseCollectgarbage frees nothing, because an execution's garbage counts against its limit.
func baseCollectgarbage(m *machine, args arguments) {
	switch option := args.textOr(0, "collect"); option {
	case "count":
		m.push((number(m.allocated) / 1024).toValue())
	case "step":
		m.push(boolean(true).toValue())
	case "collect", "stop", "restart", "setpause", "setstepmul":
		m.push(number(0).toValue())
	default:
		args.fail(0, "invalid option '"+string(option)+"'")
	}
}

func baseNext(m *machine, args arguments) {
	key, v := args.table(0).next(m, args.at(1))
	m.push(key)
	if !key.isNil() {
		m.push(v)
	}
}

func nextElement(m *machine, args arguments) {
	position := args.number(1) + 1
	m.pushElement(args.table(0), position)
}

// pushElement pushes a position and its element, unless that is nil.
func (m *machine) pushElement(t *table, position number) {
	key := position.toValue()
	if v := t.get(m, key); !v.isNil() {
		m.push(key)
		m.push(v)
	}
}

func baseSelect(m *machine, args arguments) {
	if strings.HasPrefix(string(args.at(0).text()), "#") {
		m.push(number(len(args.values) - 1).toValue())
		return
	}
	first := args.integer(0)
	if first < 0 {
		first += len(args.values)
	}
	if first < 1 {
		args.fail(0, "index out of range")
	}
	m.pushAll(args.from(first)...)
}

func baseTonumber(m *machine, args arguments) {
	var result value
	switch base := args.integerOr(1, 10); {
	case base == 10:
		if n, ok := m.toNumber(args.required(0)); ok {
			result = n.toValue()
		}
	case base < 2 || base > 36:
		args.fail(1, "base out of range")
	default:
		digits := string(args.text(0))
		m.chargeInstructions(len(digits))
		if n, ok := parseUnsigned(digits, base); ok {
			result = number(n).toValue()
		}
	}
	m.push(result)
}

// baseTostring returns only the type of a table or function, because an address would reveal the heap.
func baseTostring(m *machine, args arguments) {
	if handler := m.findHandler(args.at(0), "__tostring"); !handler.isNil() {
		m.push(m.callForValue(handler, args.at(0)))
		return
	}
	switch v := args.required(0); v.kind() {
	case kindBoolean:
		m.push(text(strconv.FormatBool(isTrue(v))).toValue())
	case kindNumber, kindText:
		m.push(args.text(0).toValue())
	default:
		m.push(text(typeOf(v)).toValue())
	}
}

func baseUnpack(m *machine, args arguments) {
	t := args.table(0)
	last := args.integerOr(2, t.length())
	for i := args.integerOr(1, 1); i <= last; i++ {
		m.push(t.get(m, number(i).toValue()))
	}
}
