// Package command is the law of what an operation does to an item. The server,
// the tests against memcached and the linearizability model all use this one
// function, so that they cannot disagree.
package command

import (
	"math"
	"slices"
	"strconv"

	"unkai"
	"unkai/internal/core/terms"
)

// Effect is what an operation has done to an item.
type Effect struct {
	// Changed says that the item is not what was there: it must be written, and
	// the result holds only when it has been.
	Changed bool
	// Replaced says that the change put a new item in the place of the old one:
	// the marks of having been read begin anew.
	Replaced bool
}

var replaced = Effect{Changed: true, Replaced: true}

// Outcome is what Apply decided.
type Outcome struct {
	// Item that shall stand if it has changed; the zero Item: the key shall be absent. Its
	// Value may alias the old value, the operation's, or the scratch buffer.
	Item unkai.Item
	Effect
	Result unkai.Result
}

// Env is what the operations need to know beside the item.
type Env struct {
	// Now in milliseconds since 1970.
	Now int64
	// CAS is the cas unique for a changed item, never used for this key before.
	CAS uint64
	// MaxValueLen is the longest value that may result, in bytes.
	MaxValueLen int
}

// Apply says what op makes of old, the zero Item when the key is absent.
// Scratch may be used for a new value; the grown buffer is returned, for the
// next call.
//
// An item that has expired is absent, and finding it so is a change by itself:
// once anybody was told that it is gone, it must be gone for everybody,
// whatever their clocks say.
func (l Env) Apply(old unkai.Item, op *unkai.Op, scratch []byte) (Outcome, []byte) {
	out := Outcome{Item: old}
	out.Effect, scratch = l.ApplyInPlace(&out.Item, op, &out.Result, scratch)
	if out.Result.Status != unkai.OK {
		out.Item = unkai.Item{}
	}
	return out, scratch
}

// ApplyInPlace is Apply in place, for where copies of items and results count: it becomes the item
// that shall stand. The bytes of its value are not written to.
func (l Env) ApplyInPlace(it *unkai.Item, op *unkai.Op, res *unkai.Result, scratch []byte) (Effect, []byte) {
	*res = unkai.Result{}
	res.ExpiryBefore = it.Expiry
	expired := it.Exists() && it.Expiry != 0 && it.Expiry <= l.Now
	if expired {
		*it = unkai.Item{}
	}
	kept := it.Value
	given, value := terms.SplitRawValue(kept)
	it.Value = value // an operation sees nothing else
	// Each changes the item only if it says OK.
	var effect Effect
	switch op.Kind {
	case unkai.Get:
		res.Status, effect = l.get(it, op, res)
	case unkai.Touch:
		res.Status, effect = touch(it, op)
	case unkai.Set, unkai.Add, unkai.Replace:
		res.Status, effect = l.store(it, op)
	case unkai.Append, unkai.Prepend:
		res.Status, effect = l.extend(it, op, &scratch)
	case unkai.Increment, unkai.Decrement:
		res.Status, effect = l.count(it, op, res, &scratch)
	default:
		res.Status, effect = l.remove(it, op)
	}
	effect.Changed = effect.Changed || expired
	if res.Status != unkai.OK {
		it.Value = kept
		return effect, scratch
	}
	res.Item, res.Size = *it, len(it.Value)
	if op.Kept || len(value) < len(kept) || terms.HasMagicPrefix(it.Value) {
		scratch = keep(it, op, res, kept, given, scratch)
	}
	return effect, scratch
}

// keep makes of the value that shall stand what is kept: behind the terms that the client gave with
// it. They stay until another value is set, as the flags do.
func keep(it *unkai.Item, op *unkai.Op, res *unkai.Result, kept, given, scratch []byte) []byte {
	switch op.Kind {
	case unkai.Get, unkai.Touch:
		if it.Value = kept; op.Kept && op.Kind == unkai.Get {
			res.Item.Value = kept
		}
		return scratch
	case unkai.Delete:
		if it.Exists() && !op.DropValue {
			it.Value = kept
		}
		return scratch
	case unkai.Set, unkai.Add, unkai.Replace:
		if op.Kept {
			_, value := terms.SplitRawValue(it.Value)
			res.Size = len(value)
			return scratch
		}
		given = nil
	default:
	}
	if !it.Exists() || len(given) == 0 && !terms.HasMagicPrefix(it.Value) {
		return scratch
	}
	start := len(scratch)
	scratch = append(terms.AppendExplicit(scratch, given), it.Value...)
	it.Value = scratch[start:len(scratch):len(scratch)]
	return scratch
}

// IsBlindWrite reports whether op's outcome does not depend on what was there.
func IsBlindWrite(op *unkai.Op) bool { return op.Kind == unkai.Set && !op.Compare }

// IsReadOnly reports whether op can never change an item that is neither stale
// nor expired.
func IsReadOnly(op *unkai.Op) bool {
	return op.Kind == unkai.Get && !op.Retouch && !op.Vivify && op.Recache == 0
}

func refuse(s unkai.Status) (unkai.Status, Effect) { return s, Effect{} }

// unique is the cas unique for what op leaves behind.
func (l Env) unique(op *unkai.Op) uint64 {
	if op.NewCAS != 0 {
		return op.NewCAS
	}
	return l.CAS
}

func (l Env) get(it *unkai.Item, op *unkai.Op, res *unkai.Result) (unkai.Status, Effect) {
	if !it.Exists() {
		if !op.Vivify {
			return refuse(unkai.Miss)
		}
		*it = unkai.Item{CAS: l.unique(op), Expiry: op.VivifyExpiry, Won: true}
		res.Created, res.Won = true, true
		return unkai.OK, replaced
	}
	before, expiry := it.Expiry, it.Expiry
	if op.Retouch && op.RecacheLast {
		expiry = op.Expiry
	}
	wins := op.Meta && !it.Won &&
		(it.Stale || op.Recache != 0 && expiry != 0 && expiry < op.Recache)
	res.Won, res.WonBefore = wins, it.Won
	if wins {
		it.Won = true
	}
	if op.Retouch {
		it.Expiry = op.Expiry
	}
	return unkai.OK, Effect{Changed: wins || it.Expiry != before}
}

func touch(it *unkai.Item, op *unkai.Op) (unkai.Status, Effect) {
	if !it.Exists() {
		return refuse(unkai.Miss)
	}
	before := it.Expiry
	it.Expiry = op.Expiry
	return unkai.OK, Effect{Changed: it.Expiry != before}
}

func (l Env) store(it *unkai.Item, op *unkai.Op) (unkai.Status, Effect) {
	late := false
	switch {
	case op.Kind == unkai.Add:
		if it.Exists() {
			return refuse(unkai.NotStored)
		}
	case op.Compare:
		if !it.Exists() {
			return refuse(unkai.Miss)
		}
		if late = op.CAS != it.CAS; late && (!op.Invalidate || op.CAS == 0 || op.CAS > it.CAS) {
			return refuse(unkai.Exists)
		}
	case op.Kind == unkai.Replace:
		if !it.Exists() {
			return refuse(unkai.NotStored)
		}
	}
	it.Value, it.Flags, it.CAS, it.Stale = op.Value, op.Flags, l.unique(op), late
	if !late { // a late value takes only the place of the value
		it.Won, it.Expiry = false, op.Expiry
	}
	return unkai.OK, replaced
}

func (l Env) extend(it *unkai.Item, op *unkai.Op, scratch *[]byte) (unkai.Status, Effect) {
	if !it.Exists() {
		if !op.Vivify {
			return refuse(unkai.NotStored)
		}
		*it = unkai.Item{Value: op.Value, Flags: op.Flags, Expiry: op.VivifyExpiry, CAS: l.unique(op)}
		return unkai.OK, replaced
	}
	if op.Compare && op.CAS != 0 && op.CAS != it.CAS {
		return refuse(unkai.Exists)
	}
	if len(it.Value)+len(op.Value) > l.MaxValueLen {
		return refuse(unkai.NotStored)
	}
	first, second := it.Value, op.Value
	if op.Kind == unkai.Prepend {
		first, second = second, first
	}
	start := len(*scratch)
	*scratch = append(append(*scratch, first...), second...)
	*it = unkai.Item{Value: slices.Clip((*scratch)[start:]), Flags: it.Flags, Expiry: it.Expiry, CAS: l.unique(op)}
	return unkai.OK, replaced
}

func (l Env) count(it *unkai.Item, op *unkai.Op, res *unkai.Result, scratch *[]byte) (unkai.Status, Effect) {
	start := len(*scratch)
	if !it.Exists() {
		if !op.Vivify {
			return refuse(unkai.Miss)
		}
		*scratch = strconv.AppendUint(*scratch, op.Initial, 10)
		*it = unkai.Item{Value: slices.Clip((*scratch)[start:]), Expiry: op.VivifyExpiry, CAS: l.unique(op)}
		res.Number, res.Created = op.Initial, true
		return unkai.OK, replaced
	}
	if len(it.Value) == 0 { // memcached looks at this first
		return refuse(unkai.NotNumber)
	}
	if op.Compare && op.CAS != 0 && op.CAS != it.CAS {
		return refuse(unkai.Exists)
	}
	n, ok := number(it.Value)
	if !ok {
		return refuse(unkai.NotNumber)
	}
	if op.Kind == unkai.Increment {
		n += op.Delta
	} else {
		n -= min(op.Delta, n)
	}
	*scratch = strconv.AppendUint(*scratch, n, 10)
	it.CAS = l.unique(op)
	if op.Retouch {
		it.Expiry = op.Expiry
	}
	grown := len(*scratch)-start > len(it.Value)
	if grown {
		it.Stale, it.Won = false, false
	}
	// As in memcached a shorter number keeps the length of the older one.
	for len(*scratch)-start < len(it.Value) {
		*scratch = append(*scratch, ' ')
	}
	it.Value, res.Number = slices.Clip((*scratch)[start:]), n
	return unkai.OK, Effect{Changed: true, Replaced: grown}
}

// number reads a value as memcached does, that is as strtoull does: white
// space, a sign, digits, and then the end, white space or a zero byte. A minus
// is taken where the negated number wraps around to a positive one.
func number(v []byte) (uint64, bool) {
	i := 0
	for i < len(v) && isSpace(v[i]) {
		i++
	}
	negative := i < len(v) && v[i] == '-'
	if negative || i < len(v) && v[i] == '+' {
		i++
	}
	var n uint64
	digits := false
	for ; i < len(v) && v[i] >= '0' && v[i] <= '9'; i++ {
		d := uint64(v[i] - '0')
		if n > (math.MaxUint64-d)/10 {
			return 0, false
		}
		n, digits = n*10+d, true
	}
	if negative {
		n = -n
		if int64(n) < 0 {
			return 0, false
		}
	}
	return n, digits && (i == len(v) || v[i] == 0 || isSpace(v[i]))
}

func isSpace(c byte) bool { return c == ' ' || c >= '\t' && c <= '\r' }

func (l Env) remove(it *unkai.Item, op *unkai.Op) (unkai.Status, Effect) {
	if !it.Exists() {
		return refuse(unkai.Miss)
	}
	if op.Compare && op.CAS != it.CAS {
		return refuse(unkai.Exists)
	}
	if !op.Invalidate && !op.DropValue {
		*it = unkai.Item{}
		return unkai.OK, replaced
	}
	if op.DropValue {
		*it = unkai.Item{}
	}
	it.CAS = l.unique(op)
	if op.Retouch {
		it.Expiry = op.Expiry
	}
	if op.Invalidate {
		it.Stale, it.Won = true, false
	}
	return unkai.OK, Effect{Changed: true, Replaced: op.DropValue}
}
