package causal_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/register"
)

// The reference model of a counter is a set of increments. Increment i adds 4^(i+1), so each has its own digit in
// base 4, and a digit of 2 shows an increment that counts twice. The lowest digit is the first value.
type increments uint64

const (
	maxIncrements = 28
	modelStart    = 1_800_000_000_000
	modelTTL      = 10_000
)

func (s increments) countsTwice() bool { return s&0xaaaa_aaaa_aaaa_aaa8 != 0 }

func (s increments) withoutFirstValue() increments { return s &^ 3 }

// counterWorld is an application that counts on partitioned nodes, and also counts in its own database.
type counterWorld struct {
	t       *testing.T
	rng     *rand.Rand
	nodes   [3]counterNode
	now     int64
	dots    uint64
	first   uint64 // The value with which the application creates the counter
	ttl     int64
	isGauge bool // The values are plain numbers, not sets of increments
	made    int  // The number of increments so far
	// database holds the acknowledged increments, and replaced those that an operation has removed knowingly.
	database, replaced increments
	log                []string
}

type counterNode struct {
	record        causal.Record
	completeSince uint64
}

func newCounterWorld(t *testing.T, seed uint64) *counterWorld {
	return &counterWorld{t: t, rng: rand.New(rand.NewPCG(seed, 5)), now: modelStart, first: seed % 2}
}

func (w *counterWorld) fail(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("%s\n%s", fmt.Sprintf(format, args...), strings.Join(w.log, "\n"))
}

// read returns the unexpired siblings of a record, after a round trip through its encoding.
func (w *counterWorld) read(r causal.Record) (values []increments) {
	w.t.Helper()
	if len(r.Versions) == 0 {
		return nil
	}
	head := r.Head()
	decoded, err := causal.Decode(head, r.AppendCausalMeta(nil, &head))
	if err != nil {
		w.fail("%v: %+v", err, r)
	}
	for _, it := range decoded.Siblings(nil, causal.Flush{}) {
		n, err := strconv.ParseUint(strings.TrimSpace(string(it.Value)), 10, 64)
		if err != nil || !w.isGauge && increments(n).countsTwice() {
			w.fail("%q (%s in base 4) counts an increment twice", it.Value, strconv.FormatUint(n, 4))
		}
		if it.Expiry == 0 || it.Expiry > w.now {
			values = append(values, increments(n))
		}
	}
	return values
}

func (w *counterWorld) readUnion(r causal.Record) (all increments) {
	for _, value := range w.read(r) {
		all |= value.withoutFirstValue()
	}
	return all
}

func (w *counterWorld) apply(i int, op unkai.Op) unkai.Status {
	n := &w.nodes[i]
	w.now += 100
	w.dots = max(w.dots+1, register.ClockCounter(w.now))
	if w.ttl != 0 && op.Kind != unkai.Increment {
		op.Expiry = w.now + w.ttl
	}
	env := causal.Env{
		Now: w.now, Clock: register.ClockCounter(w.now), Dot: unkai.MakeBallot(w.dots, unkai.Seat(i+1)), Epoch: 1,
		MaxValueLen: 30, CompleteSince: n.completeSince,
	}
	before := w.readUnion(n.record)
	out, _ := env.Apply(n.record, &op, nil)
	n.record = out.Record
	w.replaced |= before &^ w.readUnion(n.record)
	w.log = append(w.log, fmt.Sprintf("%d: node %d: %v %q %d: %v", w.now-modelStart, i, op.Kind, op.Value, op.Delta, out.Result.Status))
	return out.Result.Status
}

// count creates the counter if necessary, and increments it. It returns the increment.
func (w *counterWorld) count(i int) increments {
	if w.made == maxIncrements {
		return 0
	}
	w.apply(i, add(fmt.Sprint(w.first)))
	delta := increments(4) << (2 * w.made)
	if w.apply(i, incr(uint64(delta))) != unkai.OK { // The counter has just expired
		return 0
	}
	w.made++
	w.database |= delta
	return delta
}

func (w *counterWorld) merge(to, from int) {
	w.nodes[to].record = causal.Merge(w.nodes[to].record, w.nodes[from].record)
	w.log = append(w.log, fmt.Sprintf("node %d merges node %d", to, from))
	w.read(w.nodes[to].record)
}

// handOff makes node 2 a stand-in that delivers its hint and forgets the key.
func (w *counterWorld) handOff() {
	w.merge(w.rng.IntN(2), 2)
	w.nodes[2] = counterNode{completeSince: w.dots}
}

func (w *counterWorld) mergeAll() (merged causal.Record) {
	for i := range w.nodes {
		merged = causal.Merge(merged, w.nodes[i].record)
	}
	return merged
}

// Whatever the application does, no increment counts twice, and an increment is lost only to an operation that has
// seen it.
func TestCounterModel(t *testing.T) {
	for seed := range uint64(3000) {
		w := newCounterWorld(t, seed)
		hasTTL := seed%4 >= 2
		if hasTTL {
			w.ttl = modelTTL
		}
		for range 30 {
			i := w.rng.IntN(len(w.nodes))
			reloaded := fmt.Sprint(w.first + uint64(w.database))
			switch w.rng.IntN(14) {
			case 0:
				w.apply(i, add(reloaded))
			case 1:
				w.apply(i, del)
				w.apply(i, []unkai.Op{add(reloaded), set(reloaded)}[w.rng.IntN(2)])
			case 2:
				w.apply(i, del)
			case 3:
				w.apply(i, []unkai.Op{set("0"), set(reloaded)}[w.rng.IntN(2)])
			case 4:
				w.apply(i, touch(0))
			case 5:
				w.now += w.rng.Int64N(modelTTL)
			case 6:
				w.handOff()
			case 7, 8:
				w.merge(i, w.rng.IntN(len(w.nodes)))
			default:
				w.count(i)
			}
		}
		present := w.readUnion(w.mergeAll())
		if lost := w.database &^ w.replaced &^ present; lost != 0 && !hasTTL {
			w.fail("seed %d: the increments %s are lost", seed, strconv.FormatUint(uint64(lost), 4))
		}
	}
}

// Nodes that only create the counter and increment it agree on one exact total. With a TTL, the total has the
// increments of the current window and none of an earlier one, however many windows each node has seen.
func TestCounterModelAddsUp(t *testing.T) {
	for seed := range uint64(3000) {
		w := newCounterWorld(t, seed)
		if seed%4 >= 2 {
			w.ttl = modelTTL
		}
		var want increments
		for range 40 {
			i := w.rng.IntN(len(w.nodes))
			switch action := w.rng.IntN(10); {
			case action == 0 && w.ttl != 0:
				w.now += modelTTL
				want = 0
			case action == 1:
				w.apply(i, get) // As the sweeper does
			case action == 2:
				w.handOff()
			case action == 3:
				w.merge(i, w.rng.IntN(len(w.nodes)))
			default:
				want |= w.count(i)
			}
		}
		if got := w.read(w.mergeAll()); want != 0 && !slices.Equal(got, []increments{want + increments(w.first)}) {
			w.fail("seed %d: got %d, want %d", seed, got, want+increments(w.first))
		}
	}
}

// One node moves a counter up and down. At some point another deletes it and reloads the total. The merge must
// then have the true total, or keep siblings.
func TestReloadedGaugeCountsNothingTwice(t *testing.T) {
	for seed := range uint64(5000) {
		w := newCounterWorld(t, seed)
		total := w.rng.Uint64N(4)
		move := func(i int) {
			delta := 1 + w.rng.Uint64N(2)
			if w.rng.IntN(2) == 0 || delta > total {
				w.apply(i, incr(delta))
				total += delta
			} else {
				w.apply(i, decr(delta))
				total -= delta
			}
		}
		w.isGauge = true
		w.apply(0, []unkai.Op{add(fmt.Sprint(total)), set(fmt.Sprint(total))}[seed%2])
		for range w.rng.IntN(3) {
			move(0)
		}
		w.merge(1, 0)
		for range w.rng.IntN(4) {
			move(0)
		}
		w.apply(1, del)
		w.apply(1, add(fmt.Sprint(total)))
		for range w.rng.IntN(4) {
			move(0)
		}
		if got := w.read(w.mergeAll()); len(got) == 1 && uint64(got[0]) != total {
			w.fail("seed %d: got %d, want %d or siblings", seed, got, total)
		}
	}
}
