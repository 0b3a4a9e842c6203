package round_test

import (
	"fmt"
	"strings"
)

// opKind is the kind of a client's operation, as a letter of its script.
type opKind byte

const (
	opAppend     opKind = 'a' // Adds its ID to the value, creating the item if necessary, and returns the new value
	opSet        opKind = 's'
	opRefusedSet opKind = 'x' // A set that a limit refuses
	opAdd        opKind = 'n' // Stores its ID if there is no item
	opDelete     opKind = 'd'
	opTouch      opKind = 't' // Changes the TTL of an item, and keeps its value and CAS unique
	opRead       opKind = 'r'
	opFlush      opKind = 'f' // Only in histories
)

// result is what an operation returns to its client.
type result struct {
	value value
	// cas is the CAS unique of value. The specification leaves it open; see hasValidUniques.
	cas     uint64
	ttl     uint8
	hadItem bool
}

func (it item) read() result {
	return result{hadItem: it.cas != 0, value: it.value, ttl: uint8(it.ttl), cas: it.cas}
}

// apply is the sequential specification. Every item has the CAS unique 1.
func (k opKind) apply(old item, id value) (item, result) {
	res := result{hadItem: old.cas != 0}
	switch {
	case k == opAppend:
		next := item{value: old.value<<4 | id, ttl: old.ttl, cas: 1}
		return next, result{value: next.value}
	case k == opSet:
		return item{value: id, cas: 1}, result{value: id}
	case k == opRefusedSet:
		return old, result{}
	case k == opFlush:
		return item{}, result{}
	case k == opRead:
		return old, old.read()
	case k == opAdd && !res.hadItem:
		return item{value: id, cas: 1}, res
	case k == opDelete:
		return item{}, res
	case k == opTouch && res.hadItem:
		old.ttl = id
	}
	return old, res
}

type outcome uint8

const (
	inDoubt outcome = iota // Or still running
	succeeded
	notApplied
)

// maxOps is enough for the longest scripts, the start state, the flushes and the final reads.
const maxOps = 22

// history holds the operations as their clients see them.
type history struct {
	ops [maxOps]op
	counters
}

type counters struct {
	count    int
	lastID   value
	finished positions // The operations that have succeeded
}

// positions is a set of operations, with one bit for each position in a history.
type positions uint32

type op struct {
	result
	id value
	// after holds the operations that had succeeded when this one started, and those before it in its round. Timing
	// matters in no other way.
	after   positions
	kind    opKind
	outcome outcome
	// mayEvict means that the item may be evicted right after the operation, or right before it if it is a read.
	mayEvict bool
}

func (h *history) start(kind opKind) (position int) {
	o := op{kind: kind, after: h.finished}
	if kind != opRead && kind != opFlush && kind != opDelete {
		h.lastID++
		o.id = h.lastID
	}
	h.ops[h.count] = o
	h.count++
	return h.count - 1
}

func (h *history) finish(position int, outcome outcome, res result) {
	o := &h.ops[position]
	o.outcome = outcome
	if outcome == succeeded {
		o.result = res
		h.finished |= 1 << position
	}
}

// allowEviction marks the last count operations, which are a round with a set on a cache.
func (h *history) allowEviction(count int) {
	for i := h.count - count; i < h.count; i++ {
		h.ops[i].mayEvict = true
	}
}

// hasValidUniques reports whether clients have seen each value with one CAS unique, and each unique with one value.
func (h *history) hasValidUniques() bool {
	for i := range h.count {
		for k := range i {
			a, b := &h.ops[i].result, &h.ops[k].result
			if (a.value == b.value) != (a.cas == b.cas) {
				return false
			}
		}
	}
	return true
}

// isLinearizable tries every order of the operations.
func (h *history) isLinearizable() bool {
	var open positions
	for i, o := range h.ops[:h.count] {
		if o.outcome == succeeded || (o.outcome == inDoubt && o.kind != opRead) {
			open |= 1 << i
		}
	}
	return h.canOrder(item{}, open)
}

func (h *history) canOrder(current item, open positions) bool {
	if open&h.finished == 0 {
		return true
	}
	for i := range h.count {
		o := &h.ops[i]
		rest := open &^ (1 << i)
		if rest == open || o.after&open != 0 {
			continue
		}
		if h.canStartWith(o, current, rest) {
			return true
		}
		mayMiss := o.mayEvict && o.kind == opRead && current.cas != 0
		if mayMiss && h.canStartWith(o, item{}, rest) {
			return true
		}
	}
	return false
}

func (h *history) canStartWith(o *op, current item, rest positions) bool {
	next, res := o.kind.apply(current, o.id)
	res.cas = o.cas
	if o.outcome == succeeded && res != o.result {
		return false
	}
	return h.canOrder(next, rest) || (o.mayEvict && next.cas != 0 && h.canOrder(item{}, rest))
}

func (h *history) String() string {
	var b strings.Builder
	for i, o := range h.ops[:h.count] {
		fmt.Fprintf(&b, "\n  %d: %c%x, after %b: ", i, o.kind, uint64(o.id), o.after)
		switch o.outcome {
		case succeeded:
			fmt.Fprintf(&b, "had item %t, value %x, TTL %x, unique %x", o.hadItem, uint64(o.value), o.ttl, o.cas)
		case inDoubt:
			b.WriteString("in doubt")
		case notApplied:
			b.WriteString("not applied")
		}
	}
	return b.String()
}
