package script

import "fmt"

// arguments are the values passed to a function. The typed accessors throw Lua's usual errors. Every
// function of the Lua library (lib_*.go) receives its arguments in this form.
type arguments struct {
	m      *machine
	callee *function
	values []value
}

// at returns the argument with a zero-based index, or nil.
func (a arguments) at(i int) value {
	if i < len(a.values) {
		return a.values[i]
	}
	return nilValue
}

func (a arguments) from(i int) []value { return a.values[min(i, len(a.values)):] }

func (a arguments) fail(i int, reason string) {
	a.m.fail(fmt.Sprintf("bad argument #%d to '%s' (%s)", i+1, a.callee.name, reason))
}

func (a arguments) failType(i int, want string) {
	got := "no value"
	if i < len(a.values) {
		got = typeOf(a.values[i])
	}
	a.fail(i, want+" expected, got "+got)
}

func (a arguments) required(i int) value {
	if i >= len(a.values) {
		a.fail(i, "value expected")
	}
	return a.values[i]
}

func (a arguments) number(i int) number {
	n, ok := a.m.toNumber(a.at(i))
	if !ok {
		a.failType(i, "number")
	}
	return n
}

// integer clamps an index or count, so that adding two of them cannot overflow.
func (a arguments) integer(i int) int {
	const bound = 1<<30 - 1
	return int(max(min(a.number(i), bound).truncate(), -bound))
}

func (a arguments) integerOr(i, fallback int) int {
	if a.at(i).isNil() {
		return fallback
	}
	return a.integer(i)
}

func (a arguments) text(i int) text {
	s, ok := a.m.toText(a.at(i))
	if !ok {
		a.failType(i, "string")
	}
	return s
}

func (a arguments) textOr(i int, fallback text) text {
	if a.at(i).isNil() {
		return fallback
	}
	return a.text(i)
}

func (a arguments) table(i int) *table {
	t := a.at(i).table()
	if t == nil {
		a.failType(i, "table")
	}
	return t
}

func (a arguments) function(i int) *function {
	f := a.at(i).function()
	if f == nil {
		a.failType(i, "function")
	}
	return f
}
