package causal_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

// This file is the specification of a counter, and a cluster that runs the real code against it.
//
// A counter's value is its first value, plus every increment that no removal has observed. The specification needs only
// sets: each node knows some increments, and knows that some were removed. A merge takes the union of both sets.

// increments is a set. Increment i adds 4^i, so a value names its increments, and a digit of 2 in base 4 shows one that
// counts twice. First values are multiples of firstValueUnit.
type increments uint64

const (
	maxIncrements  = 24
	firstValueUnit = 1 << (2*maxIncrements + 2)
	modelStart     = 1_800_000_000_000
	modelTTL       = 1_000_000
	restartJump    = 1 << 32 // How far a restart moves a node's dots ahead
)

func (s increments) String() string { return strconv.FormatUint(uint64(s), 4) }

// knowledge is what the specification lets a node know.
type knowledge struct {
	added, removed increments
	persisted      increments // Of a counter without an expiration time
}

func (k *knowledge) merge(o knowledge) {
	k.added, k.removed, k.persisted = k.added|o.added, k.removed|o.removed, k.persisted|o.persisted
}

type counterNode struct {
	knowledge
	record                    causal.Record
	flush                     causal.Flush
	beforeFlush               increments // Made before flush. It has removed those that it has observed.
	maxCounter, completeSince uint64
	watermark, promised       kv.Watermark
}

// workload is how the application uses its counter.
type workload struct {
	first      uint64 // The first value, in firstValueUnit
	decrements bool
	hasTTL     bool
	reloads    bool // The application also uses other first values, which may become siblings
}

// counterWorld is a cluster with one key. Its last node is no replica, and stands in for the others.
type counterWorld struct {
	workload
	nodes   []counterNode
	delayed *counterNode // A copy of a record that is still in the network
	now     int64
	made    int // The number of increments so far

	flush                causal.Flush // The last one
	beforeFlush, expired increments
	hasPersisted         bool
	watermark            kv.Watermark // The highest that the replicas may store

	trace     *traceLine
	violation string
}

func newCounterWorld(replicas int, load workload) *counterWorld {
	return &counterWorld{workload: load, nodes: make([]counterNode, replicas+1), now: modelStart}
}

func (w *counterWorld) clone() *counterWorld {
	other := *w
	other.nodes = slices.Clone(w.nodes)
	return &other
}

func (w *counterWorld) standIn() int { return len(w.nodes) - 1 }

func (w *counterWorld) all() increments { return (1<<(2*w.made) - 1) / 3 }

func (w *counterWorld) log(format string, args ...any) { w.trace = &traceLine{w.trace, format, args} }

func (w *counterWorld) fail(format string, args ...any) {
	if w.violation == "" {
		w.violation = fmt.Sprintf(format, args...)
	}
}

func (w *counterWorld) report() string {
	return (&cluster{trace: w.trace, violation: w.violation}).formatTrace()
}

// read returns the items of a node, and the increments in each.
func (w *counterWorld) read(i int) (items []kv.Item, sets []increments) {
	items = w.nodes[i].record.UnexpiredSiblings(w.nodes[i].flush, w.now)
	for _, it := range items {
		n, err := strconv.ParseUint(strings.TrimSpace(string(it.Value)), 10, 64)
		if err != nil {
			w.fail("node %d: %v", i, err)
		}
		if w.decrements {
			n = w.first*firstValueUnit - n
		} else if !w.reloads {
			n -= w.first * firstValueUnit
		} else {
			n %= firstValueUnit
		}
		sets = append(sets, increments(n))
	}
	return items, sets
}

func (w *counterWorld) readUnion(i int) (union increments) {
	_, sets := w.read(i)
	for _, s := range sets {
		union |= s
	}
	return union
}

// check compares a node with the specification. Two kinds of increments may count or not. A flush may not have observed
// one that a partitioned node has made before it. A counter's window may have ended while another node has extended it.
func (w *counterWorld) check(i int) {
	n := &w.nodes[i]
	if len(n.record.Versions) > 0 {
		decoded, err := causal.Decode(encodeRecord(n.record))
		if err != nil {
			w.fail("node %d: %v: %+v", i, err, n.record)
			return
		}
		n.record = decoded
	}
	allowed := n.added &^ n.removed
	required := allowed &^ n.beforeFlush &^ (w.expired &^ n.persisted)
	if !w.hasPersisted {
		allowed &^= w.expired
	}
	_, sets := w.read(i)
	if got := w.readUnion(i); got&^allowed != 0 || required&^got != 0 || (len(sets) > 1 && !w.reloads) {
		w.fail("node %d reads %v in base 4, want at least %v and at most %v", i, sets, required, allowed)
	}
}

// apply runs an operation at a node, as a coordinator does.
func (w *counterWorld) apply(i int, op kv.Op) causal.Outcome {
	n := &w.nodes[i]
	w.now += 32
	record := n.record
	if len(record.Versions) > 0 {
		record = record.WithWatermark(n.watermark)
	}
	clock := register.ClockCounter(w.now)
	n.maxCounter = max(clock, 1+max(record.Seen.MaxCounter(), n.promised.Counter, n.maxCounter))
	env := causal.Env{
		Now: w.now, Clock: clock, Dot: kv.MakeBallot(n.maxCounter, kv.Seat(i+1)), MaxValueLen: 30,
		Epoch: max(n.flush.Epoch, 1), Flush: n.flush, CompleteSince: n.completeSince,
	}
	out, _ := env.Apply(record, &op, nil)
	if out.Changed {
		n.record = out.Record
	}
	w.log("node %d: %v %q %v: %v", i, op.Kind, op.Value, increments(op.Delta), out.Result.Status)
	return out
}

// replace runs an operation that removes all that the node knows, if it succeeds.
func (w *counterWorld) replace(i int, op kv.Op) {
	if w.hasTTL && op.Kind != kv.Delete {
		op.Expiry = w.now + modelTTL
	}
	if n := &w.nodes[i]; w.apply(i, op).Result.Status == kv.OK {
		n.removed |= n.added
	}
	w.check(i)
}

func firstValue(units uint64) string { return strconv.FormatUint(units*firstValueUnit, 10) }

func (w *counterWorld) create(i int) { w.replace(i, add(firstValue(w.first))) }

func (w *counterWorld) remove(i int) { w.replace(i, del) }

// reset returns the counter to its first value.
func (w *counterWorld) reset(i int) {
	if w.first == 0 {
		w.replace(i, set("0"))
		return
	}
	w.remove(i)
	w.create(i)
}

// count creates the counter if necessary, and increments it.
func (w *counterWorld) count(i int) {
	if w.made == maxIncrements {
		return
	}
	w.create(i)
	n, delta := &w.nodes[i], increments(1)<<(2*w.made)
	op := incr(uint64(delta))
	if w.decrements {
		op.Kind = kv.Decrement
	}
	_, before := w.read(i)
	out := w.apply(i, op)
	w.made++
	n.added |= delta
	after := w.readUnion(i)
	n.removed |= n.added &^ delta &^ before[0] &^ after // It replaces the other siblings and the expired windows
	if out.Result.Item.Expiry == 0 {
		n.persisted |= after
	}
	if items, _ := w.read(i); strings.TrimSpace(string(items[0].Value)) != strconv.FormatUint(out.Result.Number, 10) {
		w.fail("node %d has returned %d, but reads %s", i, out.Result.Number, items[0].Value)
	}
	w.check(i)
}

// persist removes the expiration time.
func (w *counterWorld) persist(i int) {
	items, _ := w.read(i)
	if w.apply(i, touch(0)); len(items) > 0 && items[0].Expiry != 0 {
		w.nodes[i].persisted |= w.readUnion(i) &^ w.expired
		w.hasPersisted = true
	}
	w.check(i)
}

// endWindow lets all expiration times pass.
func (w *counterWorld) endWindow() {
	if w.hasTTL {
		w.log("the window ends")
		w.now += modelTTL
		w.expired = w.all()
	}
}

// flushWithout flushes the key. The given nodes miss the flush, and learn of it with their next message.
func (w *counterWorld) flushWithout(missing ...int) {
	w.log("a flush without %v", missing)
	w.now += 32
	w.flush = causal.Flush{Epoch: max(w.flush.Epoch, 1) + 1}
	for _, i := range missing {
		late := &w.flush.Late
		late.Seats, late.After = late.Seats.With(kv.Seat(i+1)), w.now
		late.Bounds = causal.SeatBounds{{Seats: late.Seats}}
	}
	w.beforeFlush = w.all()
	for i := range w.nodes {
		if n := &w.nodes[i]; !slices.Contains(missing, i) {
			n.flush, n.beforeFlush = w.flush, w.beforeFlush
			n.removed |= n.added
			w.check(i)
		}
	}
}

func (n *counterNode) learnFlush(from *counterNode) {
	if from.flush.Epoch > n.flush.Epoch {
		n.flush, n.beforeFlush = from.flush, from.beforeFlush
	}
}

// receive merges another node's record, as a replica or a hint store does.
func (w *counterWorld) receive(to int, from *counterNode, reason causal.MergeReason) {
	n := &w.nodes[to]
	n.learnFlush(from)
	if len(from.record.Versions) == 0 {
		return
	}
	receiver := causal.Receiver{
		Watermark: n.watermark, Promised: n.promised, Flush: n.flush, IsHintStore: to == w.standIn(),
	}
	next, ok := receiver.Receive(n.record, causal.Incoming{Record: from.record, Reason: reason, Compared: n.watermark})
	if !ok {
		return
	}
	if next.Digest() != n.record.Digest() {
		n.record = next
	}
	n.merge(from.knowledge)
	w.check(to)
}

// send copies a node's record to another node.
func (w *counterWorld) send(from, to int) {
	if from == to {
		return
	}
	w.log("node %d sends its record to node %d", from, to)
	reason := causal.MergeRepair
	if from == w.standIn() || to == w.standIn() {
		reason = causal.MergeHandoff
	}
	w.receive(to, &w.nodes[from], reason)
}

// link lets two nodes exchange their records.
func (w *counterWorld) link(a, b int) {
	w.send(a, b)
	w.send(b, a)
}

// handOff makes the stand-in deliver its hint to a replica, and forget the key.
func (w *counterWorld) handOff(to int) {
	w.send(w.standIn(), to)
	w.log("the stand-in drops its hint")
	n := &w.nodes[w.standIn()]
	n.learnFlush(&w.nodes[to])
	n.record, n.knowledge, n.completeSince = causal.Record{}, knowledge{}, n.maxCounter
}

// delay puts a copy of a node's record into the network. The previous copy arrives at that node, if it is a replica.
func (w *counterWorld) delay(i int) {
	w.log("node %d sends a slow copy, and receives the previous one", i)
	previous := w.delayed
	w.delayed = new(w.nodes[i])
	if previous != nil && i != w.standIn() {
		w.receive(i, previous, causal.MergeHandoff)
	}
}

// restart moves a node's dots ahead of the clock, as its reservation does.
func (w *counterWorld) restart(i int) {
	w.log("node %d restarts", i)
	n := &w.nodes[i]
	n.maxCounter = max(n.maxCounter, n.promised.Counter, register.ClockCounter(w.now)) + restartJump
	n.completeSince = n.maxCounter
}

// sweep expires and purges a replica's record.
func (w *counterWorld) sweep(i int) {
	if i == w.standIn() {
		return
	}
	w.apply(i, get)
	w.log("node %d sweeps below %v", i, w.watermark)
	n := &w.nodes[i]
	n.watermark = w.watermark
	n.record, _ = n.record.RemoveFlushed(n.flush, n.promised)
	if remaining, changed := n.record.Purge(n.watermark, n.flush); changed {
		n.record = remaining
	}
	w.check(i)
}

// heal delivers the hint and repairs the replicas. They must then agree.
func (w *counterWorld) heal() {
	for i := range w.nodes {
		w.nodes[i].learnFlush(&counterNode{flush: w.flush, beforeFlush: w.beforeFlush})
	}
	w.handOff(0)
	for range 2 {
		for i := 1; i < w.standIn(); i++ {
			if w.nodes[i].record.Digest() != w.nodes[0].record.Digest() {
				w.link(i, 0)
			}
		}
	}
	var known knowledge
	for i := range w.standIn() {
		known.merge(w.nodes[i].knowledge)
	}
	first, _ := w.read(0)
	for i := range w.standIn() {
		w.nodes[i].knowledge = known
		w.check(i)
		isSame := func(a, b kv.Item) bool {
			return string(a.Value) == string(b.Value) && a.CAS == b.CAS && a.Expiry == b.Expiry
		}
		if items, _ := w.read(i); !slices.EqualFunc(items, first, isSame) {
			w.fail("node %d reads %+v, but node 0 reads %+v", i, items, first)
		}
	}
}

// advanceWatermark heals the cluster and runs the watermark rounds. A replica stores the result in its next sweep.
func (w *counterWorld) advanceWatermark() {
	w.heal()
	counter := register.ClockCounter(w.now)
	for i := range w.nodes {
		counter = max(counter, w.nodes[i].maxCounter, w.nodes[i].record.AwaitedCounter(), w.watermark.Counter)
	}
	w.watermark = kv.Watermark{Counter: counter, Seat: kv.Seat(len(w.nodes))}
	for i := range w.nodes {
		w.nodes[i].promised = w.watermark
	}
	w.log("the watermark is %v", w.watermark)
}

// purge advances the watermark, and sweeps all replicas.
func (w *counterWorld) purge() {
	w.advanceWatermark()
	for i := range w.standIn() {
		w.sweep(i)
	}
}

// countOrSend takes a random step that removes nothing.
func (w *counterWorld) countOrSend(rng *rand.Rand) {
	i := rng.IntN(len(w.nodes))
	switch rng.IntN(16) {
	case 0:
		w.handOff(rng.IntN(w.standIn()))
	case 1, 2:
		w.restart(i)
	case 3:
		w.advanceWatermark()
	case 4, 5:
		w.sweep(i)
	case 6:
		w.delay(i)
	case 7, 8, 9, 10:
		w.send(i, rng.IntN(len(w.nodes)))
	default:
		w.count(i)
	}
}

func (w *counterWorld) randomStep(rng *rand.Rand) {
	i := rng.IntN(len(w.nodes))
	switch rng.IntN(28) {
	case 0, 1:
		w.remove(i)
	case 2:
		w.reset(i)
	case 3:
		w.create(i)
	case 4:
		w.flushWithout(rng.Perm(len(w.nodes))[:rng.IntN(3)]...)
	case 5:
		w.endWindow()
	case 6:
		if rng.IntN(3) == 0 {
			w.persist(i)
		}
	case 7, 8:
		if w.reloads {
			first := firstValue(rng.Uint64N(3))
			w.replace(i, []kv.Op{add(first), set(first)}[rng.IntN(2)])
		}
	default:
		w.countOrSend(rng)
	}
}
