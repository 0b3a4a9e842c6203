package causal_test

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
)

// This file is the specification of the rule in basis.go. It has no dots, contexts or lanes: a key is a list of values,
// and a merge compares both sides of a partition with the key before it. Package command supplies the effect of an
// operation on one item.

// specKey holds a key's values, winner first.
type specKey []specValue

// specValue is one value. Its times are the numbers of steps, and each step runs one command.
type specValue struct {
	text    string
	expiry  int64
	isStale bool
	// A value keeps its ID when it is renewed or incremented. An edit gets a new one, and the old one as its parent.
	id, parent                 int
	writtenAt, renewedAt       int
	isInvalidated, isRemainder bool
	// A number counts from first. Its origin is the ID of the set that wrote it, fresh or restored.
	isNumber     bool
	origin       int
	first, total int64
	startedAt    int
}

const fresh, restored = -1, -2

// sibling selects the CAS unique of a conditional command.
type sibling int

const (
	noSibling sibling = iota // A unique that the key does not have
	firstSibling
	lastSibling
	allSiblings
)

// specCommand is an operation that some protocol can request.
type specCommand struct {
	request string
	op      kv.Op
	read    sibling
	effect  effect
}

// effect is how an operation's value depends on the old one.
type effect int

const (
	overwrites effect = iota
	keeps
	derives
)

// run applies the command to one value, or to an absent key if v is nil.
func (c *specCommand) run(v *specValue, now int64) command.Outcome {
	const unique = 99
	var it kv.Item
	if v != nil {
		it = kv.Item{Value: []byte(v.text), Expiry: v.expiry, Stale: v.isStale, CAS: unique}
	}
	op := c.op
	if c.read != noSibling {
		op.CAS = unique
	}
	out, _ := command.Env{Now: now, CAS: unique + 1, MaxValueLen: 100}.Apply(it, &op, nil)
	return out
}

// findEffect observes what the command makes of two different values.
func (c *specCommand) findEffect() effect {
	one, two := c.run(&specValue{text: "5"}, ruleStart).Item.Value, c.run(&specValue{text: "8"}, ruleStart).Item.Value
	switch {
	case bytes.Equal(one, two):
		return overwrites
	case string(one) == "5":
		return keeps
	}
	return derives
}

func hasExpired(expiry, now int64) bool { return expiry != 0 && expiry <= now }

func laterExpiry(a, b int64) int64 {
	if a == 0 || b == 0 {
		return 0
	}
	return max(a, b)
}

func (k specKey) unexpired(now int64) specKey {
	return slices.DeleteFunc(slices.Clone(k), func(v specValue) bool { return hasExpired(v.expiry, now) })
}

// apply states the rule: a command replaces only the values that it is based on.
func (k specKey) apply(c *specCommand, step int, now int64) (specKey, kv.Status) {
	k = k.unexpired(now)
	var target *specValue
	from, to := 0, len(k) // The basis
	if len(k) > 0 {
		if c.read == lastSibling {
			from = len(k) - 1
		}
		if c.effect == derives || (c.op.Compare && c.read != allSiblings) {
			to = from + 1
		}
		target = new(k[from])
	}
	out := c.run(target, now)
	switch {
	case out.Result.Status != kv.OK:
	case !out.Item.Exists() || hasExpired(out.Item.Expiry, now):
		k = slices.Delete(k, from, to)
	case c.effect == keeps && target != nil:
		for i := from; i < to; i++ {
			k[i].renew(c, step, now)
		}
	default:
		k = slices.Replace(k, from, to, c.newValue(target, out.Item, step))
	}
	return k.addUp(), out.Result.Status
}

func (v *specValue) renew(c *specCommand, step int, now int64) {
	if out := c.run(v, now); out.Changed {
		v.expiry, v.isStale, v.renewedAt = out.Item.Expiry, out.Item.Stale, step
		v.isInvalidated = v.isInvalidated || c.op.Invalidate
	}
}

// newValue returns the value with which the command replaces old, which may be nil.
func (c *specCommand) newValue(old *specValue, it kv.Item, step int) specValue {
	v := specValue{text: string(it.Value), expiry: it.Expiry, isStale: it.Stale}
	v.id, v.writtenAt, v.origin, v.startedAt = step, step, step, step
	n, isNumber := command.ParseNumber(it.Value)
	v.isNumber, v.first, v.total = isNumber, int64(n), int64(n)
	counts := c.op.Kind == kv.Increment || c.op.Kind == kv.Decrement
	switch {
	case old != nil && counts:
		v.id, v.origin, v.first, v.startedAt = old.id, old.origin, old.first, old.startedAt
		v.total = old.total + int64(n) - max(old.total, 0)
	case old != nil && c.effect == derives:
		v.parent = old.id
	case c.op.Kind == kv.Increment && c.op.Delta == n: // The first value is the first increment
		v.origin, v.first = fresh, 0
	case c.op.Restored && n != 0:
		v.origin = restored
	case n == 0, counts, c.op.Kind == kv.Add:
		v.origin = fresh
	}
	return v
}

func (k specKey) find(isWanted func(specValue) bool) *specValue {
	if i := slices.IndexFunc(k, isWanted); i >= 0 {
		return &k[i]
	}
	return nil
}

// merge returns the key after a partition in which it has become a on one side and b on the other.
func (k specKey) merge(a, b specKey, now int64) (out specKey) {
	isOld := func(v specValue) bool { return slices.ContainsFunc(k, func(o specValue) bool { return o.id == v.id }) }
	out = slices.DeleteFunc(slices.Concat(a, b), isOld) // New values survive
	for _, old := range k {
		isSame := func(v specValue) bool { return v.id == old.id }
		x, y := a.find(isSame), b.find(isSame)
		left := cmp.Or(x, y)
		edit := out.find(func(v specValue) bool { return v.parent == old.id })
		switch {
		case x != nil && y != nil:
			out = append(out, old.mergeChanges(*x, *y, now))
		case left == nil, *left == old: // A removal stays removed
		case left.writtenAt != old.writtenAt: // But it removes only the increments that it has seen
			v := *left
			if v.origin == restored {
				v.origin, v.first = fresh, 0
			}
			v.total, v.isRemainder = v.first+left.total-old.total, true
			out = append(out, v)
		case edit != nil && hasExpired(edit.expiry, now):
			out = append(out, *left)
		case edit != nil:
			edit.expiry = laterExpiry(edit.expiry, left.expiry)
		}
	}
	return out.addUp().unexpired(now)
}

// mergeChanges combines the renewals and increments that have made x and y of the value.
func (v specValue) mergeChanges(x, y specValue, now int64) specValue {
	switch v {
	case x:
		return y
	case y:
		return x
	}
	for _, side := range []*specValue{&x, &y} {
		if hasExpired(side.expiry, now) { // Only its increments remain
			side.isStale, side.isInvalidated = false, false
		}
	}
	return x.plus(y, y.total-v.total)
}

// plus returns v combined with o, which contributes delta. The later expiration wins.
func (v specValue) plus(o specValue, delta int64) specValue {
	v.total += delta
	v.expiry, v.writtenAt = laterExpiry(v.expiry, o.expiry), max(v.writtenAt, o.writtenAt)
	v.isInvalidated = v.isInvalidated || o.isInvalidated
	v.isStale = v.isStale || v.isInvalidated
	v.isRemainder = v.isRemainder && o.isRemainder
	return v
}

func isFreshStart(v, old specValue) bool {
	staysAboveOne := old.first > 1 && old.total >= old.first
	return v.origin == fresh && (v.first == 0 || v.first == old.first || (v.first == 1 && staysAboveOne))
}

// sumRules report whether the increments of o add to v, by the rules in counter_read.go.
var sumRules = []func(v, o specValue) bool{
	func(v, o specValue) bool {
		return v.origin == o.origin && v.first == o.first && v.writtenAt > o.writtenAt
	},
	func(v, o specValue) bool {
		return v.origin == restored && !v.isRemainder && v.startedAt < o.startedAt && isFreshStart(o, v)
	},
	func(v, o specValue) bool { return o.isRemainder && v.id != o.id && isFreshStart(v, o) },
}

// addUp adds up the counters, and orders the values.
func (k specKey) addUp() specKey {
	for rule, addsUp := range sumRules {
		for i := len(k) - 1; i >= 0; i-- {
			o := &k[i]
			j := -1 // The candidate with the highest first value
			for n, v := range k {
				if v.isNumber && o.isNumber && addsUp(v, *o) && (j < 0 || v.first > k[j].first) {
					j = n
				}
			}
			if j < 0 {
				continue
			}
			if k[j] = k[j].plus(*o, o.total-o.first); rule == 0 {
				k[j].startedAt = min(k[j].startedAt, o.startedAt)
			}
			k = slices.Delete(k, i, i+1)
		}
	}
	for i := range k {
		if k[i].isNumber {
			k[i].text = strconv.FormatInt(max(k[i].total, 0), 10)
		}
	}
	rank := func(v specValue) int {
		if v.isRemainder {
			return v.writtenAt - 100
		}
		return v.writtenAt
	}
	slices.SortStableFunc(k, func(a, b specValue) int { return rank(b) - rank(a) })
	return k
}

func (v specValue) String() string { return fmt.Sprintf("{%q %d %t}", v.text, v.expiry, v.isStale) }
