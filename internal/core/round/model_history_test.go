package round_test

import (
	"fmt"
	"strings"
)

// opKind is the kind of a client's operation, as a letter of its script.
type opKind byte

const (
	opAppend opKind = 'a' // Adds its ID to the value, creating the item if necessary, and returns the new value
	opSet    opKind = 's'
	opAdd    opKind = 'n' // Stores its ID if there is no item
	opDelete opKind = 'd'
	opTouch  opKind = 't' // Changes the TTL of an item, and keeps its value and CAS unique
	opRead   opKind = 'r'
	opFlush  opKind = 'f' // Only in histories
)

// result is what an operation returns to its client.
type result struct {
	hadItem    bool
	value, ttl value
}

func (k opKind) needsValue() bool { return k == opAppend || k == opRead }

// apply is the sequential specification. unique is the CAS unique for a new value.
func (k opKind) apply(old item, id value, unique uint64) (item, result) {
	res := result{hadItem: old.cas != 0}
	switch {
	case k == opAppend:
		next := item{value: old.value<<4 | id, ttl: old.ttl, cas: unique}
		return next, result{value: next.value}
	case k == opSet:
		return item{value: id, cas: unique}, result{}
	case k == opFlush:
		return item{}, result{}
	case k == opRead:
		return old, result{hadItem: res.hadItem, value: old.value, ttl: old.ttl}
	case k == opAdd && !res.hadItem:
		return item{value: id, cas: unique}, res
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
	// after holds the operations that had succeeded when this one started. Timing matters in no other way.
	after   positions
	kind    opKind
	outcome outcome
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

// isLinearizable tries every order of the operations. In a cache, the value of a set may be evicted at once.
func (h *history) isLinearizable(isCache bool) bool {
	var open positions
	for i, o := range h.ops[:h.count] {
		if o.outcome == succeeded || (o.outcome == inDoubt && o.kind != opRead) {
			open |= 1 << i
		}
	}
	return h.canOrder(item{}, open, isCache)
}

func (h *history) canOrder(current item, open positions, isCache bool) bool {
	if open&h.finished == 0 {
		return true
	}
	for i := range h.count {
		o := &h.ops[i]
		rest := open &^ (1 << i)
		if rest == open || o.after&open != 0 {
			continue
		}
		next, res := o.kind.apply(current, o.id, 1)
		if o.outcome == succeeded && res != o.result {
			continue
		}
		if h.canOrder(next, rest, isCache) || (isCache && o.kind == opSet && h.canOrder(item{}, rest, isCache)) {
			return true
		}
	}
	return false
}

func (h *history) String() string {
	var b strings.Builder
	for i, o := range h.ops[:h.count] {
		fmt.Fprintf(&b, "\n  %d: %c%x, after %b: ", i, o.kind, uint64(o.id), o.after)
		switch o.outcome {
		case succeeded:
			fmt.Fprintf(&b, "had item %t, value %x, TTL %x", o.hadItem, uint64(o.value), uint64(o.ttl))
		case inDoubt:
			b.WriteString("in doubt")
		case notApplied:
			b.WriteString("not applied")
		}
	}
	return b.String()
}
