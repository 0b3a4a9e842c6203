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
	array   []value // The keys from 1 to len(array)
	entries []entry // Has no value for the keys from 1 to len(array)+1
	// index is a hash table with linear probing, or nil for few entries (table_index.go). A slot holds a
	// position in entries plus 1, or 0. Its length is a power of two, and at least half of its slots are 0.
	index     []int32
	metatable *table
	readOnly  bool // Set for libraries, which all executions share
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

// newTableWithFields returns a table with alternating keys and values. The keys are strings, and may repeat.
func (m *machine) newTableWithFields(fields []value) *table {
	t := m.newTable()
	m.chargeMemory(len(fields) * valueBytes) // set charges nothing for a repeated key
	t.entries = make([]entry, 0, len(fields)/2)
	for i := 0; i < len(fields); i += 2 {
		t.set(m, fields[i], fields[i+1])
	}
	return t
}

// arrayIndex returns the index that key would have in an array, or math.MaxInt if it can have none. No array can have
// more elements than an execution has bytes (maxMemory).
func arrayIndex(key value) int {
	if n := key.number(); key.isNumber() && n >= 1 && n <= maxMemory && n == number(int(n)) {
		return int(n) - 1
	}
	return math.MaxInt
}

func (t *table) findEntry(m *machine, key value) (int, bool) {
	m.chargeScan(key.text())
	return t.locate(key)
}

func (t *table) get(m *machine, key value) value {
	if i := arrayIndex(key); i < len(t.array) {
		return t.array[i]
	}
	if i, ok := t.findEntry(m, key); ok {
		return t.entries[i].value
	}
	return nilValue
}

// getField returns the value of a field. The name is a constant, so the lookup is free.
func (t *table) getField(name text) value {
	if i, ok := t.locate(name.toValue()); ok {
		return t.entries[i].value
	}
	return nilValue
}

// getText returns a field that holds a string.
func (t *table) getText(name text) (s text, ok bool) {
	v := t.getField(name)
	return v.text(), v.has(kindText)
}

func (t *table) set(m *machine, key, v value) {
	m.chargeInstructions(1)
	switch i := arrayIndex(key); {
	case t.readOnly:
		m.fail(readOnlyMessage)
	case i < len(t.array):
		t.array[i] = v
	case i == len(t.array) && !v.isNil():
		t.extend(m, v)
	case key.isNil():
		m.fail("table index is nil")
	case key.isNumber() && math.IsNaN(float64(key.number())):
		m.fail("table index is NaN")
	default:
		if i, ok := t.findEntry(m, key); ok {
			t.entries[i].value = v
		} else if !v.isNil() {
			m.chargeMemory(entryBytes)
			// The first entry costs double, because addEntry allocates space for several.
			if len(t.entries) == 0 {
				m.chargeMemory(entryBytes)
			}
			t.addEntry(key, v)
		}
	}
}

// setElements sets the keys from 1 to len(elements). An element may be nil.
func (t *table) setElements(m *machine, elements []value) {
	if len(t.array) == 0 && len(t.entries) == 0 {
		m.chargeMemory(len(elements) * slotBytes)
		t.array = make([]value, len(elements))
		copy(t.array, elements)
		return
	}
	for i, v := range elements {
		if i < len(t.array) {
			t.array[i] = v
		} else {
			t.extend(m, v)
		}
	}
}

// extend appends v, which may be nil, to the array. Entries that now adjoin the array move into it.
func (t *table) extend(m *machine, v value) {
	for {
		m.chargeMemory(slotBytes)
		t.array = append(t.array, v)
		i, ok := t.locate(number(len(t.array) + 1).toValue())
		if !ok || t.entries[i].value.isNil() {
			return
		}
		v = t.entries[i].value
		t.entries[i].value = nilValue
	}
}

// length implements the # operator. If the array has holes, Lua allows any n such that t[n+1] is nil and t[n] is not,
// or 0 if t[1] is nil. A binary search finds such an n even though the array is not sorted.
func (t *table) length() int {
	n := len(t.array)
	if n == 0 || !t.array[n-1].isNil() {
		return n
	}
	return sort.Search(n, func(i int) bool { return t.array[i].isNil() })
}

// cursor is the progress of a traversal. The zero value is its start.
type cursor struct {
	element int // The next index in the array
	entry   int // The next position among the entries. Once it is positive, the array is finished.
}

// advance returns the next key and value of a traversal. It returns a nil key after the last.
func (t *table) advance(m *machine, c *cursor) (key, v value) {
	for c.entry == 0 && c.element < len(t.array) {
		m.chargeInstructions(1)
		c.element++
		if v := t.array[c.element-1]; !v.isNil() {
			return number(c.element).toValue(), v
		}
	}
	for c.entry < len(t.entries) {
		m.chargeInstructions(1)
		c.entry++
		if e := &t.entries[c.entry-1]; !e.value.isNil() {
			return e.key, e.value
		}
	}
	return nilValue, nilValue
}

// next returns the entry after key, or the first for nil. It returns a nil key after the last.
func (t *table) next(m *machine, key value) (nextKey, v value) {
	var c cursor
	if i := arrayIndex(key); i < len(t.array) {
		c.element = i + 1
	} else if i, ok := t.findEntry(m, key); ok {
		c.entry = i + 1
	} else if !key.isNil() {
		m.throw(text("invalid key to 'next'").toValue())
	}
	return t.advance(m, &c)
}

// all iterates over the keys and values in the order of next.
func (t *table) all(m *machine) iter.Seq2[value, value] {
	return func(yield func(key, v value) bool) {
		var c cursor
		for {
			key, v := t.advance(m, &c)
			if key.isNil() || !yield(key, v) {
				return
			}
		}
	}
}
