package causal_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/test/testenv"
)

const (
	ruleStart  = 1_800_000_000_000
	ruleExpiry = ruleStart + 100_000
)

// ruleKey is a key's real record beside its specification.
type ruleKey struct {
	record causal.Record
	spec   specKey
	status [2]kv.Status // Of the last command: the real one and the specified one
	last   *specCommand
}

// apply runs a command at a node.
func (k ruleKey) apply(c *specCommand, seat kv.Seat, step int, now int64) ruleKey {
	op := c.op
	if c.read != noSibling {
		if items := k.record.Siblings(nil, causal.Flush{}); len(items) > 0 {
			first, last := 0, len(items)-1
			op.CAS = [...]uint64{
				firstSibling: causal.SiblingCAS(items[0].CAS, first, len(items)),
				lastSibling:  causal.SiblingCAS(items[0].CAS, last, len(items)),
				allSiblings:  items[0].CAS,
			}[c.read]
		}
	}
	clock := register.ClockCounter(now) + uint64(step)*kv.Stride
	env := causal.Env{Now: now, Clock: clock, Dot: kv.MakeBallot(clock, seat), Epoch: 1, MaxValueLen: 100}
	out, _ := env.Apply(k.record, &op, nil)
	k.record, k.status[0], k.last = out.Record, out.Result.Status, c
	k.spec, k.status[1] = k.spec.apply(c, step, now)
	return k
}

// expire lets a node find the values that have expired. The specification keeps them until the merge.
func (k ruleKey) expire(seat kv.Seat, step int, now int64) ruleKey {
	k.record = k.apply(&specCommand{effect: keeps}, seat, step, now).record
	return k
}

func (k ruleKey) merge(a, b ruleKey, now int64) ruleKey {
	return ruleKey{record: causal.Merge(a.record, b.record), spec: k.spec.merge(a.spec, b.spec, now)}
}

// compare describes how the record differs from the specification, or returns "".
func (k ruleKey) compare(now int64) string {
	items := k.record.UnexpiredSiblings(causal.Flush{}, now)
	isSame := func(it kv.Item, v specValue) bool {
		mayBeSum := v.isNumber && !v.isInvalidated // Any of its parts may supply the flags
		hasText := string(bytes.TrimSpace(it.Value)) == v.text
		return hasText && it.Expiry == v.expiry && (it.Stale == v.isStale || mayBeSum)
	}
	if k.status[0] == k.status[1] && slices.EqualFunc(items, k.spec, isSame) {
		return ""
	}
	var got specKey
	for _, it := range items {
		got = append(got, specValue{text: string(it.Value), expiry: it.Expiry, isStale: it.Stale})
	}
	return fmt.Sprintf("got %v with status %d, want %v with status %d", got, k.status[0], k.spec, k.status[1])
}

// checkMerged also checks that the record can be stored, and that neither side's old record changes it.
func (k ruleKey) checkMerged(now int64, earlier ...ruleKey) string {
	if len(k.record.Versions) > 0 {
		if _, err := causal.Decode(encodeRecord(k.record)); err != nil {
			return fmt.Sprintf("%v: %+v", err, k.record)
		}
	}
	for _, old := range earlier {
		again := k
		if again.record = causal.Merge(old.record, k.record); again.record.Digest() == k.record.Digest() {
			continue
		}
		if violation := again.compare(now); violation != "" {
			return "after an old record has arrived: " + violation
		}
	}
	return k.compare(now)
}

// listRuleKeys returns the keys before the partition.
func listRuleKeys() map[string]ruleKey {
	run := func(k ruleKey, seat kv.Seat, step int, ops ...kv.Op) ruleKey {
		for i, op := range ops {
			c := &specCommand{op: op}
			c.effect = c.findEffect()
			k = k.apply(c, seat, step+i, ruleStart)
		}
		return k
	}
	var absent ruleKey
	create := func(ops ...kv.Op) ruleKey { return run(absent, 1, 1, ops...) }
	expiring := func(op kv.Op) kv.Op { return withExpiry(op, ruleExpiry) }
	restore := kv.Op{Kind: kv.Add, Value: []byte("40"), Restored: true}
	beside := func(k ruleKey, ops ...kv.Op) ruleKey { return absent.merge(k, run(absent, 2, 3, ops...), ruleStart) }
	return map[string]ruleKey{
		"an absent key":      absent,
		"a text":             create(expiring(set("old"))),
		"an edited text":     create(expiring(set("old")), kv.Op{Kind: kv.Append, Value: []byte("er")}),
		"a number":           create(set("40")),
		"a counter":          create(expiring(add("0")), incr(40)),
		"a restored counter": create(add("0"), incr(40), del, restore),
		"siblings":           beside(create(expiring(set("old"))), set("1"), incr(40)),
		"sibling counters":   beside(create(set("1"), incr(20)), add("1"), incr(40)),
	}
}

// ruleTest runs the commands on one key.
type ruleTest struct {
	t         *testing.T
	commands  []*specCommand
	failures  int
	histories int
	shapes    map[string]bool
}

func (r *ruleTest) report(violation string, keys ...ruleKey) {
	if r.histories++; violation == "" {
		return
	}
	if r.failures++; r.failures > maxRuleFailures {
		r.t.FailNow()
	}
	for _, k := range slices.Backward(keys) {
		violation = k.last.request + "\n" + violation
	}
	r.t.Error(violation)
}

const maxRuleFailures = 3

// describe identifies a state, so that the test continues from each only once.
func (k ruleKey) describe() string {
	var b bytes.Buffer
	for _, v := range k.spec {
		type withoutString specValue
		fmt.Fprint(&b, withoutString(v))
	}
	for _, v := range k.record.Versions {
		fmt.Fprint(&b, v.Dot, v.ValueDot, v.Tombstone, v.Item.Won, v.Counter != nil)
	}
	return b.String()
}

// shape is like describe, but ignores the bytes of the values and which side has written them.
func (k ruleKey) shape(now int64) string {
	var parts []string
	for _, v := range k.record.Versions {
		isRevised := v.Counter != nil && v.Counter.IsRevised
		parts = append(parts, fmt.Sprint(v.Tombstone, v.Dot == v.ValueDot, v.Counter != nil, isRevised))
	}
	slices.Sort(parts)
	for _, v := range k.spec.unexpired(now) {
		parts = append(parts, fmt.Sprint(v.isNumber, min(v.origin, 0), min(v.first, 2), v.isRemainder, v.parent != 0))
	}
	return fmt.Sprint(parts, now)
}

// listSides returns the different states that one command can leave on one side.
func (r *ruleTest) listSides(before ruleKey, seat kv.Seat, step int) (sides []ruleKey) {
	known := map[string]bool{}
	for _, c := range r.commands {
		k := before.apply(c, seat, step, ruleStart)
		r.report(k.checkMerged(ruleStart, before), k)
		if state := k.describe(); !known[state] {
			known[state] = true
			sides = append(sides, k)
		}
	}
	return sides
}

// runPartitions runs every pair of commands on the two sides, and every command after the merge. The key's TTL can end
// during the partition or after it. Outside the full tier, the third commands run on only one key of each shape.
func (r *ruleTest) runPartitions(before ruleKey) {
	const afterExpiry = ruleExpiry + 1000
	timings := [][2]int64{{ruleStart, ruleStart}} // Of the merge and the third command
	if slices.ContainsFunc(before.spec, func(v specValue) bool { return v.expiry != 0 }) {
		timings = append(timings, [2]int64{ruleStart, afterExpiry}, [2]int64{afterExpiry, afterExpiry})
	}
	others := r.listSides(before, 2, 11)
	for _, a := range r.listSides(before, 1, 10) {
		for _, b := range others {
			for _, at := range timings {
				a, b := a.expire(1, 12, at[0]), b.expire(2, 13, at[0])
				merged := before.merge(a, b, at[0])
				r.report(merged.checkMerged(at[0], a, b), a, b)
				merged = merged.expire(1, 14, at[1])
				shape := merged.shape(at[1])
				if r.shapes[shape] && !testenv.IsLong() {
					continue
				}
				r.shapes[shape] = true
				for _, c := range r.commands {
					k := merged.apply(c, 1, 15, at[1])
					if k.record.Digest() == merged.record.Digest() {
						r.report(k.compare(at[1]), a, b, k)
					} else {
						r.report(k.checkMerged(at[1], b), a, b, k)
					}
				}
			}
		}
	}
}

func TestEveryCommandFollowsTheRule(t *testing.T) {
	testenv.SkipIfShort(t)
	commands := listCommands(t)
	for name, before := range listRuleKeys() {
		t.Run(name, func(t *testing.T) {
			r := ruleTest{t: t, commands: commands, shapes: map[string]bool{}}
			r.runPartitions(before)
			t.Logf("%d commands, %d histories", len(commands), r.histories)
		})
	}
}
