// Package command defines the effect of each operation on an item as a pure function. The server,
// the memcached compatibility tests and the linearizability model all use it, so they cannot
// disagree.
//
// # Terms
//
//   - Package terms defines raw values. With Op.Kept, an operation reads or stores the raw value.
//   - A stale item has been invalidated by the meta protocol, but can still be read.
//   - A client wins the right to recache an item if it is the first to find it stale, absent or about to expire.
//   - An [Interpreter] runs a [kv.Program].
//   - To vivify is to create an absent item. To retouch is to set the expiration time as part of another operation.
package command

import (
	"math"
	"slices"
	"strconv"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/terms"
)

// Effect describes how an operation changed an item.
type Effect struct {
	// Changed means that the item must be written before the result is valid.
	Changed bool
	// Replaced means that a new item replaced the old one, which resets the fetched flag and the
	// last access time.
	Replaced bool
}

var replaced = Effect{Changed: true, Replaced: true}

// Outcome is the result of Apply.
type Outcome struct {
	// Item is the item to store if Changed is set. The zero Item deletes the key. Its Value may
	// alias the old value, the operation's value or the scratch buffer.
	Item kv.Item
	Effect
	Result kv.Result
}

// Env holds the inputs of an operation other than the item.
type Env struct {
	// Now is the current time in Unix milliseconds.
	Now int64
	// CAS is the CAS unique for a changed item. It must be new for this key.
	CAS uint64
	// MaxValueLen is the maximum length of a resulting value, in bytes.
	MaxValueLen int
	// UnseenBytes is the size of what a write replaces apart from the item's Value: its siblings, or
	// a value that was not read.
	UnseenBytes int
	// RecordsDeletes makes the delete of an absent key a change, which leaves a tombstone. A conditional
	// delete must expect the CAS unique 0, which no item has.
	RecordsDeletes bool
	// ChangedSinceLoss is the input of kv.Op.UnlessDeleted, and is needed only for such an operation.
	// It means that the key was written, deleted or flushed since the cluster lost data. The merge of a backup
	// must not restore such a key.
	ChangedSinceLoss bool
	// Budget limits the memory of a program. It may be nil.
	Budget Budget
}

// Apply applies op to old, which is the zero Item if the key is absent. It may append a new value
// to scratch, and returns the buffer for reuse.
//
// An expired item is absent, and finding one counts as a change. Once one client has seen the miss,
// all clients must see it, regardless of the nodes' clocks.
func (env Env) Apply(old kv.Item, op *kv.Op, scratch []byte) (Outcome, []byte) {
	out := Outcome{Item: old}
	out.Effect, scratch = env.ApplyInPlace(&out.Item, op, &out.Result, scratch)
	if out.Result.Status != kv.OK {
		out.Item = kv.Item{}
	}
	return out, scratch
}

// ApplyInPlace is like Apply but updates it and res in place to avoid copies. It does not modify
// the bytes of the old value.
func (env Env) ApplyInPlace(it *kv.Item, op *kv.Op, res *kv.Result, scratch []byte) (Effect, []byte) {
	// applyLimited wraps applyUnlimited in the namespace's rules for size, maximum TTL and eviction (limits.go).
	if op.Limits != nil || op.Evict {
		return env.applyLimited(it, op, res, scratch)
	}
	return env.applyUnlimited(it, op, res, scratch)
}

func (env Env) hasExpired(it *kv.Item) bool {
	return it.Exists() && it.Expiry != 0 && it.Expiry <= env.Now
}

func (env Env) applyUnlimited(it *kv.Item, op *kv.Op, res *kv.Result, scratch []byte) (Effect, []byte) {
	*res = kv.Result{}
	res.ExpiryBefore = it.Expiry
	expired := env.hasExpired(it)
	if expired {
		*it = kv.Item{}
	}
	raw := it.Value
	explicit, value := terms.SplitRawValue(raw)
	it.Value = value // Operations see the value without its index terms
	// Each function changes the item only if it returns OK.
	var effect Effect
	switch op.Kind {
	case kv.Get:
		res.Status, effect = env.applyGet(it, op, res)
	case kv.Touch:
		res.Status, effect = applyTouch(it, op)
	case kv.Set, kv.Add, kv.Replace:
		res.Status, effect = env.applyStore(it, op)
	case kv.Append, kv.Prepend:
		res.Status, effect = env.applyConcat(it, op, &scratch)
	case kv.Increment, kv.Decrement:
		res.Status, effect = env.applyArithmetic(it, op, res, &scratch)
	case kv.Program: // See ApplyProgram
		res.Status = kv.CannotRun
	default:
		res.Status, effect = env.applyDelete(it, op)
	}
	effect.Changed = effect.Changed || expired
	if res.Status != kv.OK {
		it.Value = raw
		return effect, scratch
	}
	res.Item, res.Size = *it, len(it.Value)
	if op.Kept || len(value) < len(raw) || terms.HasMagicPrefix(it.Value) {
		scratch = restoreTerms(it, op, res, raw, explicit, scratch)
	}
	return effect, scratch
}

// restoreTerms converts it.Value back to a raw value by prefixing the explicit index terms. Like
// the flags, the terms stay until a new value is set.
func restoreTerms(it *kv.Item, op *kv.Op, res *kv.Result, raw, explicit, scratch []byte) []byte {
	switch op.Kind {
	case kv.Get, kv.Touch:
		it.Value = raw
		if op.Kept && op.Kind == kv.Get {
			res.Item.Value = raw
		}
		return scratch
	case kv.Delete:
		if it.Exists() && !op.DropValue {
			it.Value = raw
		}
		return scratch
	case kv.Set, kv.Add, kv.Replace:
		if op.Kept {
			_, value := terms.SplitRawValue(it.Value)
			res.Size = len(value)
			return scratch
		}
		explicit = nil
	default:
	}
	// A value that starts like a header of terms gets an empty header, so that it is not parsed as one.
	needsHeader := len(explicit) > 0 || terms.HasMagicPrefix(it.Value)
	if !it.Exists() || !needsHeader {
		return scratch
	}
	start := len(scratch)
	scratch = append(terms.AppendExplicit(scratch, explicit), it.Value...)
	it.Value = scratch[start:len(scratch):len(scratch)]
	return scratch
}

// IsBlindWrite reports whether op's outcome is independent of the existing record. A plain set in a group is not,
// because the record also holds the group's other keys.
func IsBlindWrite(op *kv.Op) bool { return IsPlainSet(op) && !op.UsesGroup() }

// IsPlainSet reports whether op replaces its key's item, whatever that is.
func IsPlainSet(op *kv.Op) bool { return op.Kind == kv.Set && !op.Compare }

// IsReadOnly reports whether op can never change an item that is neither stale
// nor expired.
func IsReadOnly(op *kv.Op) bool {
	return op.Kind == kv.Get && !op.Retouch && !op.Vivify && op.Recache == 0
}

// NeedsValue reports whether the outcome of op depends on the bytes of the existing value. The size
// that a client sees does, because it excludes the index terms.
func NeedsValue(op *kv.Op) bool {
	if op.UsesGroup() { // The record's value holds the items of all its keys
		return true
	}
	switch op.Kind {
	case kv.Touch, kv.Set, kv.Add, kv.Replace, kv.Delete:
		return false
	case kv.Get:
		return !op.NoValue || !op.NoSize
	default:
		return true
	}
}

// KeepsValue reports whether op, which had this effect and left an item, left its value unchanged.
func (e Effect) KeepsValue(op *kv.Op) bool {
	// An increment or decrement changes the value without replacing the item, unless the number gets longer.
	isArithmetic := op.Kind == kv.Increment || op.Kind == kv.Decrement
	return !e.Changed || (!e.Replaced && !isArithmetic)
}

func reject(s kv.Status) (kv.Status, Effect) { return s, Effect{} }

func (env Env) newCAS(op *kv.Op) uint64 {
	if op.NewCAS != 0 {
		return op.NewCAS
	}
	return env.CAS
}

func (env Env) applyGet(it *kv.Item, op *kv.Op, res *kv.Result) (kv.Status, Effect) {
	if !it.Exists() {
		if !op.Vivify {
			return reject(kv.Miss)
		}
		*it = kv.Item{CAS: env.newCAS(op), Expiry: op.VivifyExpiry, Won: true}
		res.Created, res.Won = true, true
		return kv.OK, replaced
	}
	before, expiry := it.Expiry, it.Expiry
	if op.Retouch && op.RecacheLast {
		expiry = op.Expiry
	}
	expiresSoon := op.Recache != 0 && expiry != 0 && expiry < op.Recache
	wins := op.Meta && !it.Won && (it.Stale || expiresSoon)
	res.Won, res.WonBefore = wins, it.Won
	if wins {
		it.Won = true
	}
	// Redis's GETEX sets these flags, because it must not change a key that is not a string.
	hasWrongType := op.Flags == rediskey.HashFlags && !rediskey.IsString(it.Flags)
	if op.Retouch && !hasWrongType {
		it.Expiry = op.Expiry
	}
	return kv.OK, Effect{Changed: wins || it.Expiry != before}
}

func applyTouch(it *kv.Item, op *kv.Op) (kv.Status, Effect) {
	if !it.Exists() {
		return reject(kv.Miss)
	}
	before := it.Expiry
	it.Expiry = op.Expiry
	return kv.OK, Effect{Changed: it.Expiry != before}
}

// IsMergeOfUnchangedKey reports whether op merges a backup into a key that has not changed since a loss of data.
// The expiration time of such a key precedes the loss, so its expiration does not count as a client's delete.
func (env Env) IsMergeOfUnchangedKey(op *kv.Op) bool {
	return op.UnlessDeleted && env.RecordsDeletes && !env.ChangedSinceLoss
}

// applyStore runs a Set, Add or Replace. A compare-and-swap with an older CAS unique normally fails. With op.Invalidate
// (ms I), such an outdated write stores its value as stale instead.
func (env Env) applyStore(it *kv.Item, op *kv.Op) (kv.Status, Effect) {
	outdated := false
	expiry := op.Expiry
	switch {
	case op.Kind == kv.Add:
		if it.Exists() {
			return reject(kv.NotStored)
		}
		if op.UnlessDeleted && env.ChangedSinceLoss {
			return reject(kv.Miss)
		}
	case op.Compare && !it.Exists():
		if !env.IsMergeOfUnchangedKey(op) {
			return reject(kv.Miss)
		}
	case op.Compare:
		outdated = op.CAS != it.CAS
		storesAsStale := op.Invalidate && op.CAS != 0 && op.CAS < it.CAS
		if outdated && !storesAsStale {
			return reject(kv.Exists)
		}
		if op.CompareExpiry && it.Expiry != op.ReadExpiry {
			return reject(kv.Exists)
		}
		// A touch since the client's read has left the CAS unique unchanged. DetectTouch keeps the write from
		// undoing it.
		if op.DetectTouch && it.Expiry != op.ReadExpiry {
			if op.Expiry != op.ReadExpiry {
				return reject(kv.Exists)
			}
			expiry = it.Expiry
		}
	case op.Kind == kv.Replace:
		if !it.Exists() {
			return reject(kv.NotStored)
		}
	}
	it.Value = op.Value
	it.Flags = op.Flags
	it.CAS = env.newCAS(op)
	it.Stale = outdated || op.Stale
	if !outdated { // An outdated write keeps the win flag and the expiration time
		it.Won, it.Expiry = false, expiry
	}
	return kv.OK, replaced
}

// applyConcat appends or prepends to a value. It rejects a Redis hash, list, set or sorted set with NotNumber, which
// also stands for a wrong type.
func (env Env) applyConcat(it *kv.Item, op *kv.Op, scratch *[]byte) (kv.Status, Effect) {
	if !it.Exists() {
		if !op.Vivify {
			return reject(kv.NotStored)
		}
		*it = kv.Item{Value: op.Value, Flags: op.Flags, Expiry: op.VivifyExpiry, CAS: env.newCAS(op)}
		return kv.OK, replaced
	}
	if !rediskey.IsString(it.Flags) {
		return reject(kv.NotNumber)
	}
	if op.Compare && op.CAS != 0 && op.CAS != it.CAS {
		return reject(kv.Exists)
	}
	if len(it.Value)+len(op.Value) > env.MaxValueLen {
		return reject(kv.NotStored)
	}
	first, second := it.Value, op.Value
	if op.Kind == kv.Prepend {
		first, second = second, first
	}
	start := len(*scratch)
	*scratch = append(append(*scratch, first...), second...)
	*it = kv.Item{Value: slices.Clip((*scratch)[start:]), Flags: it.Flags, Expiry: it.Expiry, CAS: env.newCAS(op)}
	return kv.OK, replaced
}

// applyArithmetic increments or decrements a decimal value. As in memcached, an increment wraps at
// 64 bits and a decrement stops at 0. The new value is appended to scratch and aliases it.
func (env Env) applyArithmetic(
	it *kv.Item, op *kv.Op, res *kv.Result, scratch *[]byte,
) (kv.Status, Effect) {
	start := len(*scratch)
	if !it.Exists() {
		if !op.Vivify {
			return reject(kv.Miss)
		}
		*scratch = strconv.AppendUint(*scratch, op.Initial, 10)
		*it = kv.Item{Value: slices.Clip((*scratch)[start:]), Expiry: op.VivifyExpiry, CAS: env.newCAS(op)}
		res.Number, res.Created = op.Initial, true
		return kv.OK, replaced
	}
	if len(it.Value) == 0 || !rediskey.IsString(it.Flags) { // memcached checks the length before the CAS unique
		return reject(kv.NotNumber)
	}
	if op.Compare && op.CAS != 0 && op.CAS != it.CAS {
		return reject(kv.Exists)
	}
	n, ok := ParseNumber(it.Value)
	if !ok {
		return reject(kv.NotNumber)
	}
	if op.Kind == kv.Increment {
		n += op.Delta
	} else {
		n -= min(op.Delta, n)
	}
	*scratch = strconv.AppendUint(*scratch, n, 10)
	it.CAS = env.newCAS(op)
	if op.Retouch {
		it.Expiry = op.Expiry
	}
	// As in memcached, a number that fits is updated in place, and a longer one becomes a new item.
	grown := len(*scratch)-start > len(it.Value)
	if grown {
		it.Stale, it.Won = false, false
	}
	// As in memcached, a shorter number is padded to the old length.
	for len(*scratch)-start < len(it.Value) {
		*scratch = append(*scratch, ' ')
	}
	it.Value, res.Number = slices.Clip((*scratch)[start:]), n
	return kv.OK, Effect{Changed: true, Replaced: grown}
}

// ParseNumber parses a value as memcached does with strtoull: white space, a sign, digits, and then
// the end, white space or a zero byte. A minus sign is valid if the negated number wraps around to
// a positive one.
func ParseNumber(v []byte) (uint64, bool) {
	i := 0
	for i < len(v) && isSpace(v[i]) {
		i++
	}
	negative := i < len(v) && v[i] == '-'
	if negative || (i < len(v) && v[i] == '+') {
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

func isSpace(c byte) bool { return c == ' ' || (c >= '\t' && c <= '\r') }

// applyDelete removes an item. Two options of the meta protocol keep the key instead, with a new CAS unique:
// op.Invalidate marks the item as stale, and op.DropValue replaces it with an empty one.
func (env Env) applyDelete(it *kv.Item, op *kv.Op) (kv.Status, Effect) {
	if !it.Exists() {
		return kv.Miss, Effect{Changed: env.RecordsDeletes && (!op.Compare || op.CAS == 0)}
	}
	expiryDiffers := op.CompareExpiry && it.Expiry != op.ReadExpiry
	if op.Compare && (op.CAS != it.CAS || expiryDiffers) {
		return reject(kv.Exists)
	}
	if !op.Invalidate && !op.DropValue {
		*it = kv.Item{}
		return kv.OK, replaced
	}
	if op.DropValue {
		*it = kv.Item{}
	}
	it.CAS = env.newCAS(op)
	if op.Retouch {
		it.Expiry = op.Expiry
	}
	if op.Invalidate {
		it.Stale, it.Won = true, false
	}
	return kv.OK, Effect{Changed: true, Replaced: op.DropValue}
}
