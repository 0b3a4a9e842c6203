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
	"gcinfo":         func(m *machine, _ arguments) { m.push(number(m.allocated >> 10)) },
	"getmetatable":   baseGetmetatable,
	"ipairs":         func(m *machine, args arguments) { m.push(ipairsIterator, args.table(0), number(0)) },
	"load":           baseLoad,
	"loadstring":     baseLoadstring,
	"pairs":          func(m *machine, args arguments) { m.push(pairsIterator, args.table(0), nil) },
	"pcall":          basePcall,
	"rawequal": func(m *machine, args arguments) {
		m.push(boolean(m.isRawEqual(args.required(0), args.required(1))))
	},
	"rawget":       func(m *machine, args arguments) { m.push(args.table(0).get(m, args.required(1))) },
	"rawset":       baseRawset,
	"select":       baseSelect,
	"setmetatable": baseSetmetatable,
	"tonumber":     baseTonumber,
	"tostring":     baseTostring,
	"type":         func(m *machine, args arguments) { m.push(text(typeOf(args.required(0)))) },
	"unpack":       baseUnpack,
	"xpcall":       baseXpcall,
}, map[string]value{
	"_VERSION":  text("Lua 5.1"),
	"bit":       bitLibrary,
	"cjson":     jsonLibrary,
	"cmsgpack":  msgpackLibrary,
	"coroutine": coroutineLibrary,
	"math":      mathLibrary,
	"next":      pairsIterator,
	"redis":     redisLibrary,
	"server":    redisLibrary, // Valkey's name
	"string":    stringLibrary,
	"struct":    structLibrary,
	"table":     tableLibrary,
})

var (
	pairsIterator  = &function{name: "next", body: baseNext}
	ipairsIterator = &function{name: "ipairs", body: nextElement}
)

func mergeMembers(functions map[string]functionBody, constants map[string]value) map[string]value {
	members := map[string]value{}
	maps.Copy(members, constants)
	for name, body := range functions {
		members[name] = &function{name: name, body: body}
	}
	return members
}

func newLibrary(functions map[string]functionBody, constants map[string]value) *table {
	members := mergeMembers(functions, constants)
	library := &table{readOnly: true}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		library.addEntry(text(name), members[name])
	}
	return library
}

func baseAssert(m *machine, args arguments) {
	if !isTrue(args.required(0)) {
		m.fail(string(args.textOr(1, "assertion failed!")))
	}
	m.push(args.values...)
}

func baseError(m *machine, args arguments) {
	if message, ok := m.toText(args.at(0)); ok && args.integerOr(1, 1) > 0 {
		m.fail(string(message))
	}
	m.throw(args.at(0))
}

// tryCall pushes true and the results of a call, unless the call throws an error.
func (m *machine) tryCall(callee value, args []value) (ok bool) {
	return m.try(func() {
		m.push(boolean(true))
		base := len(m.stack)
		m.push(args...)
		m.call(callee, "", base)
	})
}

func basePcall(m *machine, args arguments) {
	if m.tryCall(args.required(0), args.from(1)) {
		return
	}
	cause := m.thrown
	// Redis passes the error of a command as a string.
	if t, ok := cause.(*table); ok {
		if message, ok := t.getText("err"); ok {
			cause = message
		}
	}
	m.push(boolean(false), cause)
}

func baseXpcall(m *machine, args arguments) {
	handler := args.required(1)
	if m.tryCall(args.at(0), nil) {
		return
	}
	var result value = text("error in error handling")
	m.try(func() { result = m.callForValue(handler, m.thrown) })
	m.push(boolean(false), result)
}

func baseRawset(m *machine, args arguments) {
	args.table(0).set(m, args.required(1), args.required(2))
	m.push(args.at(0))
}

// baseCollectgarbage frees nothing, because a run's garbage counts against its limit.
func baseCollectgarbage(m *machine, args arguments) {
	switch option := args.textOr(0, "collect"); option {
	case "count":
		m.push(number(m.allocated) / 1024)
	case "step":
		m.push(boolean(true))
	case "collect", "stop", "restart", "setpause", "setstepmul":
		m.push(number(0))
	default:
		args.fail(0, "invalid option '"+string(option)+"'")
	}
}

func baseNext(m *machine, args arguments) {
	key, v := args.table(0).next(m, args.at(1))
	m.push(key)
	if key != nil {
		m.push(v)
	}
}

func nextElement(m *machine, args arguments) {
	key := value(args.number(1) + 1)
	if v := args.table(0).get(m, key); v != nil {
		m.push(key, v)
	}
}

func baseSelect(m *machine, args arguments) {
	if s, isText := args.at(0).(text); isText && strings.HasPrefix(string(s), "#") {
		m.push(number(len(args.values) - 1))
		return
	}
	first := args.integer(0)
	if first < 0 {
		first += len(args.values)
	}
	if first < 1 {
		args.fail(0, "index out of range")
	}
	m.push(args.from(first)...)
}

func baseTonumber(m *machine, args arguments) {
	var result value
	switch base := args.integerOr(1, 10); {
	case base == 10:
		if n, ok := m.toNumber(args.required(0)); ok {
			result = n
		}
	case base < 2 || base > 36:
		args.fail(1, "base out of range")
	default:
		digits := string(args.text(0))
		m.chargeInstructions(len(digits))
		if n, ok := parseUnsigned(digits, base); ok {
			result = number(n)
		}
	}
	m.push(result)
}

// baseTostring returns only the type of a table or function, because an address would reveal the heap.
func baseTostring(m *machine, args arguments) {
	if handler := m.findHandler(args.at(0), "__tostring"); handler != nil {
		m.push(m.callForValue(handler, args.at(0)))
		return
	}
	switch v := args.required(0).(type) {
	case boolean:
		m.push(text(strconv.FormatBool(bool(v))))
	case number, text:
		m.push(args.text(0))
	default:
		m.push(text(typeOf(v)))
	}
}

func baseUnpack(m *machine, args arguments) {
	t := args.table(0)
	last := args.integerOr(2, t.length())
	for i := args.integerOr(1, 1); i <= last; i++ {
		m.push(t.get(m, number(i)))
	}
}
