// Package lincheck verifies client histories. It records operations and their results, and uses
// Porcupine to check that each key behaved as a linearizable register. The model is core/command,
// which other tests compare with memcached. VerifyCart and VerifyCounter check always-writable
// keys.
//
// cart.go describes the carts, and [LockWorkload] tests a lock that protects another key.
package lincheck

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
)

// History collects operations. It is safe for concurrent use.
type History struct {
	clock atomic.Int64 // Logical clock that orders calls and returns
	mu    sync.Mutex
	ops   []porcupine.Operation
}

// StartOp records the start of an operation. Call the returned function with its result.
//
// An operation that was not applied is left out of the history. One that is in doubt may take
// effect at any later time, or never.
func (h *History) StartOp(client int, op kv.Op) func(kv.Result) {
	op.Key, op.Value = bytes.Clone(op.Key), bytes.Clone(op.Value)
	call := h.clock.Add(1)
	return func(r kv.Result) {
		if r.Status == kv.Failed {
			return
		}
		r.Item.Value = bytes.Clone(r.Item.Value)
		end := h.clock.Add(1)
		if r.Status == kv.InDoubt {
			end = math.MaxInt64
		}
		h.mu.Lock()
		h.ops = append(h.ops, porcupine.Operation{ClientId: client, Input: op, Call: call, Output: r, Return: end})
		h.mu.Unlock()
	}
}

// StartQuery records the start of an index query as a read of key. Call the returned function with
// the query's result for that key. A Miss means that the key was absent or did not match.
func (h *History) StartQuery(client int, key []byte, matches func(value []byte) bool) func(kv.Result) {
	call := h.clock.Add(1)
	end := h.StartOp(client, kv.Op{Key: key})
	return func(r kv.Result) {
		if r.Status != kv.Miss {
			end(r)
			return
		}
		now := h.clock.Add(1)
		h.mu.Lock()
		defer h.mu.Unlock()
		h.ops = append(h.ops, porcupine.Operation{
			ClientId: client,
			Input:    kv.Op{Key: bytes.Clone(key)},
			Call:     call,
			Output:   noMatch(matches),
			Return:   now,
		})
	}
}

// noMatch is the output of a query that did not return the key. It holds the query's predicate.
type noMatch func(value []byte) bool

// nextStates returns the states that the register may have after this output.
func (o noMatch) nextStates(s state) (after []any) {
	if !s.item.Exists() || !o(s.item.Value) {
		after = append(after, s)
	}
	if s.item.Expiry != 0 {
		after = append(after, state{})
	}
	return after
}

// Len returns the number of operations in the history.
func (h *History) Len() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.ops)
}

// Result is the outcome of History.Check.
type Result struct {
	// Linearizable is true if the history was shown to be linearizable.
	Linearizable bool
	// TimedOut is true if the check reached its time limit without a result.
	TimedOut bool

	model porcupine.Model
	info  porcupine.LinearizationInfo
}

// Check searches, for at most limit, for an order of the operations that explains all results. It
// checks each key separately. With more than about eight clients per key, it is likely to time out.
func (h *History) Check(limit time.Duration) Result {
	h.mu.Lock()
	ops := slices.Clone(h.ops)
	h.mu.Unlock()
	m := newModel()
	res, info := porcupine.CheckOperationsVerbose(m, ops, limit)
	return Result{Linearizable: res == porcupine.Ok, TimedOut: res == porcupine.Unknown, model: m, info: info}
}

// WriteHTML writes a visualization of the history and of where linearization fails.
func (v Result) WriteHTML(w io.Writer) error { return porcupine.Visualize(v.model, v.info, w) }

// state is the content of a register. After a write in doubt, the CAS unique is unknown until a
// later result reveals it.
type state struct {
	item       kv.Item
	casUnknown bool
}

// newModel returns the linearizability model: one register per key. It is nondeterministic because
// an item may have expired and its CAS unique may be unknown.
func newModel() porcupine.Model {
	m := porcupine.NondeterministicModel{
		Partition: partitionByKey,
		Init:      func() []any { return []any{state{}} },
		Step: func(s, in, out any) []any {
			if o, ok := out.(noMatch); ok {
				return o.nextStates(s.(state))
			}
			return stepRegister(s.(state), in.(kv.Op), out.(kv.Result))
		},
		Equal: func(a, b any) bool {
			x, y := a.(state), b.(state)
			return x.casUnknown == y.casUnknown && isSameItem(x.item, y.item)
		},
		DescribeOperation: func(in, out any) string {
			if _, ok := out.(noMatch); ok {
				return fmt.Sprintf("find(%q) → no match", in.(kv.Op).Key)
			}
			return describeOp(in.(kv.Op), out.(kv.Result))
		},
		DescribeState: func(s any) string { return fmt.Sprintf("%q", s.(state).item.Value) },
	}
	return m.ToModel()
}

func partitionByKey(ops []porcupine.Operation) [][]porcupine.Operation {
	byKey := map[string][]porcupine.Operation{}
	for _, o := range ops {
		k := string(o.Input.(kv.Op).Key)
		byKey[k] = append(byKey[k], o)
	}
	return slices.Collect(maps.Values(byKey))
}

func isSameItem(a, b kv.Item) bool {
	return bytes.Equal(a.Value, b.Value) && a.Flags == b.Flags && a.CAS == b.CAS &&
		a.Stale == b.Stale && a.Won == b.Won && a.Expiry == b.Expiry
}

// These are placeholders for an unknown CAS unique: unknownCAS compares above all others, and
// lowestCAS below.
const (
	unknownCAS = math.MaxUint64
	lowestCAS  = 1
)

// stepRegister returns the states that may follow s if op returned res, or none if that result is
// impossible.
//
// An item with an expiration time may vanish at any point, because the checker does not know the
// nodes' clocks. It must not reappear.
func stepRegister(s state, op kv.Op, res kv.Result) []any {
	after := s.applyOp(op, res)
	if s.item.Expiry != 0 {
		after = append(after, state{}.applyOp(op, res)...)
	}
	return after
}

// applyOp returns the states that can follow s if op takes effect and returns res, or none if that
// is impossible. An InDoubt result matches any outcome.
func (s state) applyOp(op kv.Op, res kv.Result) (after []any) {
	for _, cas := range s.possibleCAS(op, res) {
		before := s.item
		before.CAS = cas
		env := command.Env{CAS: res.Item.CAS, MaxValueLen: kv.MaxValueLen}
		if res.Status == kv.InDoubt {
			env.CAS = unknownCAS
		}
		out, _ := env.Apply(before, &op, nil)
		if res.Status != kv.InDoubt && !isSameResult(out.Result, op, res) {
			continue
		}
		if !out.Changed {
			out.Item = before
		}
		hasLowestPlaceholder := s.casUnknown && out.Item.CAS == lowestCAS
		unknown := out.Item.CAS == unknownCAS || hasLowestPlaceholder
		if unknown {
			out.Item.CAS = unknownCAS
		}
		after = append(after, state{out.Item, unknown})
	}
	return after
}

// possibleCAS returns the values of the item's CAS unique that op can tell apart.
// A comparison tells equal from unequal. With Invalidate, it also matters whether op.CAS is the lower one.
func (s state) possibleCAS(op kv.Op, res kv.Result) []uint64 {
	switch {
	case !s.casUnknown:
		return []uint64{s.item.CAS}
	case (op.Kind == kv.Get || op.Kind == kv.Touch) && res.Status == kv.OK:
		return []uint64{res.Item.CAS}
	case !op.Compare || op.CAS == 0:
		return []uint64{unknownCAS}
	case op.Invalidate && op.CAS > lowestCAS:
		return []uint64{unknownCAS, op.CAS, lowestCAS}
	default:
		return []uint64{unknownCAS, op.CAS}
	}
}

func isSameResult(want kv.Result, op kv.Op, got kv.Result) bool {
	if want.Status != got.Status {
		return false
	}
	if got.Status != kv.OK {
		return true
	}
	switch op.Kind {
	case kv.Get:
		return (op.NoValue || bytes.Equal(want.Item.Value, got.Item.Value)) && want.Item.Flags == got.Item.Flags &&
			want.Item.CAS == got.Item.CAS && want.Won == got.Won
	case kv.Increment, kv.Decrement:
		return want.Number == got.Number
	}
	return true
}

func describeOp(op kv.Op, res kv.Result) string {
	s := fmt.Sprintf("%v(%q", op.Kind, op.Key)
	if len(op.Value) > 0 {
		s += fmt.Sprintf(", %q", op.Value)
	}
	if op.Compare {
		s += fmt.Sprintf(", cas %v", kv.Ballot(op.CAS))
	}
	s += ") → "
	switch res.Status {
	case kv.OK:
		if op.Kind == kv.Get {
			return s + fmt.Sprintf("%q, cas %v", res.Item.Value, kv.Ballot(res.Item.CAS))
		}
		return s + "ok"
	case kv.InDoubt:
		return s + "in doubt"
	}
	return s + fmt.Sprintf("status %d", res.Status)
}

// RandomOp returns a random operation on key, of a kind that a History can check.
func RandomOp(r *rand.Rand, key []byte) kv.Op {
	op := kv.Op{Key: key, Meta: true}
	op.Kind = []kv.Kind{
		kv.Get, kv.Get, kv.Get, kv.Get, kv.Set, kv.Set, kv.Set, kv.Add, kv.Replace,
		kv.Append, kv.Prepend, kv.Increment, kv.Increment, kv.Decrement, kv.Delete, kv.Touch,
	}[r.IntN(16)]
	switch op.Kind {
	case kv.Set, kv.Add, kv.Replace, kv.Append, kv.Prepend:
		op.Value = strconv.AppendInt(nil, r.Int64N(1000), 10)
	case kv.Increment, kv.Decrement:
		op.Delta = uint64(1 + r.IntN(5))
	}
	return op
}
