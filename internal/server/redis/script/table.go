package script

import (
	"iter"
	"math"
	"sort"
)

// table is a Lua table. Traversal visits the array, and then the other entries
// in insertion order. A removed key keeps its position, so that a traversal can continue from it.
// Scripts need not be deterministic, although the traversal order is.
//
// The methods charge their work to the machine that runs the script.
type table struct {
	array     []value       // The keys from 1 to len(array)
	entries   []entry       // Has no value for the keys from 1 to len(array)+1
	positions map[value]int // Indexes entries by key
	metatable *table
	readOnly  bool // Set for libraries, which all runs share
}

type entry struct {
	key   value
	value value
}

const readOnlyMessage = "Attempt to modify a readonly table"

func (m *machine) newTable() *table {
	m.chargeMemory(objectBytes)
	return &table{}
}

// arrayIndex returns the index that key would have in an array, or math.MaxInt.
func arrayIndex(key value) int {
	if n, ok := key.(number); ok && n >= 1 && n <= maxMemory && n == number(int(n)) {
		return int(n) - 1
	}
	return math.MaxInt
}

func (t *table) findEntry(m *machine, key value) (int, bool) {
	if s, ok := key.(text); ok {
		m.chargeScan(s)
	}
	i, ok := t.positions[key]
	return i, ok
}

func (t *table) get(m *machine, key value) value {
	if i := arrayIndex(key); i < len(t.array) {
		return t.array[i]
	}
	if i, ok := t.findEntry(m, key); ok {
		return t.entries[i].value
	}
	return nil
}

// getText returns a field that holds a string. The name is a constant, so the lookup is free.
func (t *table) getText(name text) (s text, ok bool) {
	if i, found := t.positions[name]; found {
		s, ok = t.entries[i].value.(text)
	}
	return s, ok
}

func (t *table) set(m *machine, key, v value) {
	m.chargeInstructions(1)
	n, _ := key.(number)
	switch i := arrayIndex(key); {
	case t.readOnly:
		m.fail(readOnlyMessage)
	case key == nil:
		m.fail("table index is nil")
	case math.IsNaN(float64(n)):
		m.fail("table index is NaN")
	case i < len(t.array):
		t.array[i] = v
	case i == len(t.array) && v != nil:
		t.extend(m, v)
	default:
		if i, ok := t.findEntry(m, key); ok {
			t.entries[i].value = v
		} else if v != nil {
			m.chargeMemory(entryBytes)
			if t.positions == nil {
				m.chargeMemory(entryBytes)
			}
			t.addEntry(key, v)
		}
	}
}

func (t *table) addEntry(key, v value) {
	if t.positions == nil {
		t.positions = map[value]int{}
	}
	t.positions[key] = len(t.entries)
	t.entries = append(t.entries, entry{key, v})
}

// extend appends v, which may be nil, to the array. Entries that now adjoin the array move into it.
func (t *table) extend(m *machine, v value) {
	for {
		m.chargeMemory(slotBytes)
		t.array = append(t.array, v)
		i, ok := t.positions[number(len(t.array)+1)]
		if !ok || t.entries[i].value == nil {
			return
		}
		v = t.entries[i].value
		t.entries[i].value = nil
	}
}

// length implements the # operator.
func (t *table) length() int {
	n := len(t.array)
	if n == 0 || t.array[n-1] != nil {
		return n
	}
	return sort.Search(n, func(i int) bool { return t.array[i] == nil })
}

// next returns the entry after key, or the first for nil. It returns a nil key after the last.
func (t *table) next(m *machine, key value) (nextKey, v value) {
	position := 0
	if i := arrayIndex(key); i < len(t.array) {
		position = i + 1
	} else if i, ok := t.findEntry(m, key); ok {
		position = len(t.array) + i + 1
	} else if key != nil {
		m.throw(text("invalid key to 'next'"))
	}
	for ; position < len(t.array); position++ {
		m.chargeInstructions(1)
		if t.array[position] != nil {
			return number(position + 1), t.array[position]
		}
	}
	for _, e := range t.entries[position-len(t.array):] {
		m.chargeInstructions(1)
		if e.value != nil {
			return e.key, e.value
		}
	}
	return nil, nil
}

// all iterates over the keys and values in the order of next.
func (t *table) all(m *machine) iter.Seq2[value, value] {
	return func(yield func(key, v value) bool) {
		key, v := t.next(m, nil)
		for key != nil && yield(key, v) {
			key, v = t.next(m, key)
		}
	}
}
