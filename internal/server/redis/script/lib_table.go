package script

import (
	"fmt"
	"sort"
)

// tableLibrary is Lua 5.1's "table" library. The table type itself is in table.go.
var tableLibrary = newLibrary(map[string]functionBody{
	"concat":   tableConcat,
	"foreach":  tableForeach,
	"foreachi": tableForeachi,
	"getn":     func(m *machine, args arguments) { m.push(number(args.table(0).length()).toValue()) },
	"insert":   tableInsert,
	"maxn":     tableMaxn,
	"remove":   tableRemove,
	"setn":     func(m *machine, _ arguments) { m.fail("'setn' is obsolete") },
	"sort":     tableSort,
}, nil)

func tableConcat(m *machine, args arguments) {
	t := args.table(0)
	separator := args.textOr(1, "")
	last := args.integerOr(3, t.length())
	out := textBuilder{m: m}
	for i := args.integerOr(2, 1); i <= last; i++ {
		element := t.get(m, number(i).toValue())
		s, ok := m.toText(element)
		if !ok {
			m.fail(fmt.Sprintf("invalid value (%s) at index %d in table for 'concat'", typeOf(element), i))
		}
		out.write(s)
		if i < last {
			out.write(separator)
		}
	}
	m.push(out.text().toValue())
}

func tableInsert(m *machine, args arguments) {
	t := args.table(0)
	end := number(t.length() + 1)
	switch len(args.values) {
	case 2:
		t.set(m, end.toValue(), args.at(1))
	case 3:
		position := number(args.number(1).truncate())
		// Each set charges an instruction, so the script's limit bounds this loop for a very negative
		// position.
		for i := end; i > position; i-- {
			t.set(m, i.toValue(), t.get(m, (i-1).toValue()))
		}
		t.set(m, position.toValue(), args.at(2))
	default:
		m.fail("wrong number of arguments to 'insert'")
	}
}

func tableRemove(m *machine, args arguments) {
	t := args.table(0)
	last := t.length()
	position := args.integerOr(1, last)
	if position < 1 || position > last {
		return
	}
	m.chargeInstructions(last - position)
	m.push(t.array[position-1])
	copy(t.array[position-1:], t.array[position:last])
	t.array[last-1] = nilValue
}

func tableSort(m *machine, args arguments) {
	const sortNesting = 32   // Covers the recursion of sort.Slice
	m.nesting += sortNesting // machine.call restores it
	t := args.table(0)
	// If the comparator grows the table and the array is reallocated, the sort continues on the old array.
	elements := t.array[:t.length()]
	sort.Slice(elements, func(i, j int) bool {
		m.chargeInstructions(1)
		if less := args.at(1); !less.isNil() {
			return isTrue(m.callForValue(less, elements[i], elements[j]))
		}
		return m.isLess(elements[i], elements[j])
	})
}

func tableMaxn(m *machine, args arguments) {
	var highest number
	for key := range args.table(0).all(m) {
		if key.isNumber() {
			highest = max(highest, key.number())
		}
	}
	m.push(highest.toValue())
}

func tableForeach(m *machine, args arguments) {
	t := args.table(0)
	visit := args.function(1).toValue()
	for key, v := range t.all(m) {
		if result := m.callForValue(visit, key, v); !result.isNil() {
			m.push(result)
			return
		}
	}
}

func tableForeachi(m *machine, args arguments) {
	t := args.table(0)
	visit := args.function(1).toValue()
	// A table's array never shrinks, so the index stays valid if visit changes the table.
	for i := range t.length() {
		if result := m.callForValue(visit, number(i+1).toValue(), t.array[i]); !result.isNil() {
			m.push(result)
			return
		}
	}
}
