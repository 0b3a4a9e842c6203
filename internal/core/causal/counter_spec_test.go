package causal_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// These tests run the model of counter_model_test.go.

var workloads = []workload{
	{}, {hasTTL: true}, {first: 1}, {first: 1, hasTTL: true}, {first: 1, decrements: true}, {reloads: true},
}

func newRandomWorld(seed uint64) (*counterWorld, *rand.Rand) {
	rng := rand.New(rand.NewPCG(seed, 5))
	return newCounterWorld(2+rng.IntN(2), workloads[seed%uint64(len(workloads))]), rng
}

func (w *counterWorld) runRandomSteps(rng *rand.Rand, steps int) {
	for i := 0; i < steps && w.violation == ""; i++ {
		w.randomStep(rng)
	}
}

// Each history ends with a delete, after which the replicas must be able to purge the key.
func TestCounterModelRandomly(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range testenv.BySize[uint64](1500, 6000, 40_000) {
		w, rng := newRandomWorld(seed)
		w.runRandomSteps(rng, 80)
		w.heal()
		w.remove(0)
		w.purge()
		w.purge()
		w.purge()
		if r := w.nodes[0].record; len(r.Versions) > 0 {
			w.fail("the deleted counter was not purged: %+v", r)
		}
		if w.violation != "" {
			t.Fatalf("seed %d, %+v:\n%s", seed, w.workload, w.report())
		}
	}
}

// counterSteps is what can happen to two replicas and a stand-in.
var counterSteps = []func(*counterWorld){
	func(w *counterWorld) { w.count(0) },
	func(w *counterWorld) { w.count(1) },
	func(w *counterWorld) { w.count(2) },
	func(w *counterWorld) { w.remove(0) },
	func(w *counterWorld) { w.remove(1) },
	func(w *counterWorld) { w.reset(1) },
	func(w *counterWorld) { w.reset(2) },
	func(w *counterWorld) { w.persist(1) },
	func(w *counterWorld) { w.flushWithout(0) },
	func(w *counterWorld) { w.send(0, 1) },
	func(w *counterWorld) { w.send(1, 0) },
	func(w *counterWorld) { w.send(0, 2) },
	func(w *counterWorld) { w.handOff(1) },
	func(w *counterWorld) { w.restart(0) },
	func(w *counterWorld) { w.sweep(1) },
	(*counterWorld).endWindow,
	(*counterWorld).purge,
}

// exploreCounter runs every sequence of up to depth steps, and heals the cluster after each. It returns the first world
// with a violation, and counts the sequences.
func exploreCounter(w *counterWorld, depth int, sequences *int) *counterWorld {
	*sequences++
	healed := w.clone()
	if healed.heal(); healed.violation != "" {
		return healed
	}
	for i := 0; i < len(counterSteps) && depth > 0; i++ {
		next := w.clone()
		counterSteps[i](next)
		if failed := exploreCounter(next, depth-1, sequences); failed != nil {
			return failed
		}
	}
	return nil
}

// The sequences start with a counter that both replicas have. They have up to four steps, or five in the full tier.
func TestCounterModelExhaustively(t *testing.T) {
	testenv.SkipIfShort(t)
	w := newCounterWorld(2, workload{hasTTL: true})
	w.count(0)
	w.send(0, 1)
	sequences := 0
	if failed := exploreCounter(w, testenv.BySize(4, 4, 5), &sequences); failed != nil {
		t.Fatal(failed.report())
	}
	t.Logf("%d sequences", sequences)
}

// hardHistories are too long for the exhaustive test, and rare among the random ones. Each has three replicas.
var hardHistories = map[string]func(*counterWorld){
	"two replicas flush different parts of a lane": func(w *counterWorld) {
		w.count(1)
		w.heal()
		w.count(1)
		w.send(1, 2)
		w.flushWithout(1)
		w.create(0)
		w.create(2)
		w.count(1)
		w.link(1, 0)
		w.link(1, 2)
		w.count(0)
		w.count(1)
	},
	"a flush follows a delete": func(w *counterWorld) {
		w.count(2)
		w.heal()
		w.remove(0)
		w.create(0)
		w.count(2)
		w.heal()
		w.flushWithout(2)
		w.create(0)
		w.count(2)
	},
	"a stand-in counts after a reset": func(w *counterWorld) {
		w.count(0)
		w.remove(0)
		w.create(0)
		w.purge()
		w.count(0)
		w.count(3)
	},
	"the watermark is ahead of the clock": func(w *counterWorld) {
		w.restart(2)
		w.count(2)
		w.purge()
		w.flushWithout(2)
		w.sweep(0)
		w.create(0)
		w.count(2)
	},
}

func TestCounterModelInHardHistories(t *testing.T) {
	for name, history := range hardHistories {
		w := newCounterWorld(3, workload{})
		history(w)
		if w.heal(); w.violation != "" {
			t.Errorf("%s:\n%s", name, w.report())
		}
	}
}

// Merge is commutative, associative and idempotent. The test compares whole encodings, and so the counters' state.
// It ignores the tombstone that a flush has made of a touched counter, which a merge may drop sooner in one order.
func TestCounterMergeLaws(t *testing.T) {
	isFlushedTouch := func(v causal.Version) bool { return v.Tombstone && v.Counter == nil && v.Dot != v.ValueDot }
	isSame := func(a, b causal.Record) bool {
		a.Versions = slices.DeleteFunc(slices.Clone(a.Versions), isFlushedTouch)
		b.Versions = slices.DeleteFunc(slices.Clone(b.Versions), isFlushedTouch)
		if len(a.Versions) == 0 || len(b.Versions) == 0 {
			return len(a.Versions) == len(b.Versions)
		}
		headA, metaA := encodeRecord(a)
		headB, metaB := encodeRecord(b)
		return reflect.DeepEqual(headA, headB) && bytes.Equal(metaA, metaB)
	}
	for seed := range testenv.BySize[uint64](1000, 4000, 40_000) {
		w, rng := newRandomWorld(seed)
		for range 6 {
			w.runRandomSteps(rng, 10)
			order := rng.Perm(len(w.nodes))
			x, y, z := w.nodes[order[0]].record, w.nodes[order[1]].record, w.nodes[order[2]].record
			xy := causal.Merge(x, y)
			for law, holds := range map[string]bool{
				"commutative": isSame(xy, causal.Merge(y, x)),
				"associative": isSame(causal.Merge(xy, z), causal.Merge(x, causal.Merge(y, z))),
				"idempotent":  isSame(causal.Merge(x, x), x) && isSame(causal.Merge(xy, y), xy),
			} {
				if !holds {
					t.Fatalf("seed %d: the merge of nodes %v is not %s:\n%s", seed, order[:3], law, w.report())
				}
			}
		}
	}
}

// Repair compares digests. Records with equal digests must read the same.
func TestEqualDigestsHaveEqualCounters(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range testenv.BySize[uint64](500, 2000, 20_000) {
		w, rng := newRandomWorld(seed)
		byDigest := map[uint64]causal.Record{}
		for range 60 {
			w.randomStep(rng)
			for _, n := range w.nodes {
				other, ok := byDigest[n.record.Digest()]
				if ok && fmt.Sprint(other.Siblings(nil, w.flush)) != fmt.Sprint(n.record.Siblings(nil, w.flush)) {
					t.Fatalf("seed %d: %+v and %+v have the same digest:\n%s", seed, other, n.record, w.report())
				}
				byDigest[n.record.Digest()] = n.record
			}
		}
	}
}

// A counter's size depends on its writers. Neither resets nor restarts make it grow. The watermark advances only when
// the record waits for it.
func TestCounterSizeIsBounded(t *testing.T) {
	for name, c := range map[string]struct {
		event    func(w *counterWorld, i int)
		maxBytes int
	}{
		"resets":   {(*counterWorld).reset, 400},
		"deletes":  {(*counterWorld).remove, 400},
		"windows":  {func(w *counterWorld, _ int) { w.now += modelTTL }, 400},
		"restarts": {(*counterWorld).restart, 1400},
	} {
		w := newCounterWorld(3, workload{hasTTL: true})
		for step := range 3000 {
			i := step % 3
			c.event(w, i)
			w.apply(i, withExpiry(add("0"), w.now+modelTTL))
			w.apply(i, incr(1))
			for to := range 3 {
				w.send(i, to)
			}
			_, meta := encodeRecord(w.nodes[i].record)
			if len(meta) > c.maxBytes {
				t.Fatalf("%s: the counter has %d bytes after %d steps", name, len(meta), step)
			}
			if causal.NeedsSweep(meta) {
				w.purge()
			}
		}
	}
}

// The model cannot predict the value after an append. Every record must still be valid, and the replicas must
// converge.
func TestCountersConvergeAfterAnyOperation(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range testenv.BySize[uint64](400, 1600, 12_000) {
		w, rng := newRandomWorld(seed)
		for range 70 {
			i := rng.IntN(len(w.nodes))
			switch rng.IntN(30) {
			case 1, 2, 3, 4, 5, 6, 7, 8:
				ops := []kv.Op{
					del, set("0"), set("7"), add("1"), decr(3), incr(2), touch(w.now + modelTTL/2), touch(0), get,
					{Kind: kv.Append, Value: []byte("0")}, {Kind: kv.Delete, Invalidate: true},
				}
				w.apply(i, ops[rng.IntN(len(ops))])
			default:
				w.randomStep(rng)
			}
			for _, n := range w.nodes {
				if len(n.record.Versions) == 0 {
					continue
				}
				if _, err := causal.Decode(encodeRecord(n.record)); err != nil {
					t.Fatalf("seed %d: %v: %+v\n%s", seed, err, n.record, w.report())
				}
			}
		}
		w.heal()
		want := fmt.Sprint(w.nodes[0].record.UnexpiredSiblings(w.flush, w.now))
		for i := 1; i < w.standIn(); i++ {
			if got := fmt.Sprint(w.nodes[i].record.UnexpiredSiblings(w.flush, w.now)); got != want {
				t.Fatalf("seed %d: node %d reads %s, but node 0 reads %s:\n%s", seed, i, got, want, w.report())
			}
		}
	}
}
