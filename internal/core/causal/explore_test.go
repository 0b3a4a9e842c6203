package causal_test

import (
	"hash/maphash"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// explorer tries every interleaving of a few actors' steps, with messages that arrive at any time,
// twice or never.
type explorer struct {
	actors [][]func(*cluster) bool // A step returns false if it cannot run yet
	seen   map[uint64]bool
	failed *cluster
	limit  int
}

// forEachOutcome calls visit with each state in which an action can end.
func forEachOutcome(c *cluster, action func(*cluster) bool, visit func(*cluster)) {
	for choices, maxFlips := 0, 0; choices < 1<<maxFlips; choices++ {
		d, flips := c.clone(), 0
		d.flipCoin = func() bool { flips++; return choices>>(flips-1)&1 != 0 }
		done := action(d)
		d.flipCoin = func() bool { return false }
		if maxFlips = max(maxFlips, flips); done {
			visit(d)
		}
	}
}

func (e *explorer) explore(c *cluster, positions []int) {
	key := c.fingerprint(positions)
	if e.failed != nil || e.seen[key] || len(e.seen) > e.limit {
		return
	}
	e.seen[key] = true
	if end := c.clone(); c.violation != "" || end.healAndCheck() != "" {
		e.failed = end
		return
	}
	for i, steps := range e.actors {
		if positions[i] < len(steps) {
			next := slices.Clone(positions)
			next[i]++
			forEachOutcome(c, steps[positions[i]], func(d *cluster) { e.explore(d, next) })
		}
	}
	for i := range c.net {
		forEachOutcome(c, func(d *cluster) bool { d.deliverMessage(i); return true }, func(d *cluster) { e.explore(d, positions) })
	}
}

// clone copies the cluster, sharing only immutable data.
func (c *cluster) clone() *cluster {
	d := *c
	d.members = slices.Clone(c.members)
	d.changes, d.net = slices.Clip(c.changes), slices.Clip(c.net)
	return &d
}

var seed = maphash.MakeSeed()

// fingerprint hashes all state that affects later steps.
func (c *cluster) fingerprint(positions []int) uint64 {
	var h maphash.Hash
	h.SetSeed(seed)
	add := func(n ...uint64) {
		for _, n := range n {
			maphash.WriteComparable(&h, n)
		}
	}
	record := func(r *causal.Record, knows changeSet) {
		add(uint64(knows), r.Digest(), uint64(len(r.Seen.Intervals)))
		maphash.WriteComparable(&h, r.Seen.Watermark)
		for _, i := range r.Seen.Intervals {
			maphash.WriteComparable(&h, i)
		}
		for _, m := range r.Seen.Removals {
			maphash.WriteComparable(&h, m)
		}
		for _, v := range r.Versions {
			if add(uint64(v.Epoch)); v.Counter != nil {
				for _, e := range v.Counter.Lanes {
					maphash.WriteComparable(&h, e)
				}
			}
		}
	}
	for _, n := range positions {
		add(uint64(n))
	}
	for i := range c.members {
		m := c.members[i]
		record(&m.record, m.seen)
		record(&m.read, m.readSeen)
		m.record, m.read = causal.Record{}, causal.Record{}
		add(uint64(m.seat), m.maxCounter, m.completeSince, uint64(m.bootID), m.minCounter, uint64(m.epoch))
		maphash.WriteComparable(&h, [2]kv.Watermark{m.rejectBelow, m.watermark})
		maphash.WriteComparable(&h, [3]bool{m.replica, m.corrupt, m.reading})
	}
	net := uint64(0) // in any order
	for i := range c.net {
		m := c.net[i]
		d := maphash.Comparable(seed, [4]int{m.from, m.to, m.bootID, int(m.epoch)}) + maphash.String(seed, m.kind)
		d += maphash.Comparable(seed, [2]kv.Watermark{m.receiver, m.stored})
		net += maphash.Comparable(seed, [3]uint64{d, m.record.Digest(), uint64(m.seen)})
	}
	add(net, uint64(c.epoch), c.clock, uint64(c.now), uint64(c.void), uint64(len(c.changes)))
	for _, e := range c.changes {
		add(uint64(e.dot), uint64(e.seen))
		maphash.WriteComparable(&h, e.acked)
	}
	maphash.WriteComparable(&h, c.round)
	maphash.WriteComparable(&h, c.lastRound)
	return h.Sum64()
}

type action = func(*cluster) bool

// writeAction makes node i apply op and send the result to the given nodes.
func writeAction(i int, op kv.Op, to ...int) action {
	return func(c *cluster) bool {
		return c.applyOp(i, op, func() {
			for _, j := range to {
				c.sendRecord("copy", i, j)
			}
		})
	}
}

// lostWriteAction makes node i send a change that it fails to store locally.
func lostWriteAction(i int, op kv.Op, to int) action {
	return func(c *cluster) bool {
		c.failNextStore = true
		done := writeAction(i, op, to)(c)
		c.failNextStore = false
		return done
	}
}

func crashAction(i int) action {
	return func(c *cluster) bool { c.crashNode(&c.members[i]); return true }
}

func readAction(i, j int) action { return func(c *cluster) bool { return c.readFrom(i, j) } }

func handoffAction(i, j int) action {
	return func(c *cluster) bool {
		if len(c.members[i].record.Versions) > 0 {
			c.sendRecord("hint", i, j)
		}
		return true
	}
}

func repairAction(i, j int) action {
	return func(c *cluster) bool { c.sendRecord("repair", i, j); return true }
}

// watermarkActions returns the steps of two rounds, which advance the watermark to that of the
// first.
func watermarkActions(nodes, replicas int) []action {
	one := slices.Repeat([]action{(*cluster).stepWatermarkRound}, nodes+2*replicas+1)
	return slices.Concat(one, one)
}

func setClock(n uint64) action { return func(c *cluster) bool { c.clock = n; return true } }

func advanceTime(ms int64) action {
	return func(c *cluster) bool { c.now += ms; c.clock += 5; return true }
}

type configuration struct {
	name             string
	replicas, others int
	actors           [][]action
}

func (cfg *configuration) explore(r rules) (failed *cluster, states int) {
	e := explorer{actors: cfg.actors, seen: map[uint64]bool{}, limit: 1 << 20}
	c := newCluster(cfg.replicas, cfg.others, r, func(int) int { return 0 })
	for i := range c.members {
		c.members[i].counterLag = 10
	}
	c.members[len(c.members)-1].clockLag = 3
	e.explore(c, make([]int, len(cfg.actors)))
	return e.failed, len(e.seen)
}

func withExpiry(op kv.Op, expiry int64) kv.Op { op.Expiry = expiry; return op }

var configurations = []configuration{
	{"a delete beside a write elsewhere", 2, 1, [][]action{
		{writeAction(0, set("a"), 1), writeAction(0, del, 1), advanceTime(0)},
		{readAction(2, 1), writeAction(2, set("b")), handoffAction(2, 0)},
		watermarkActions(3, 2),
	}},
	{"a delete beside a touch elsewhere", 2, 1, [][]action{
		{writeAction(0, set("a"), 1), writeAction(0, del), advanceTime(0)},
		{readAction(2, 1), writeAction(2, touch(2000), 0), handoffAction(2, 0)},
		watermarkActions(3, 2),
	}},
	{"an expiry beside a touch elsewhere", 2, 1, [][]action{
		{writeAction(0, withExpiry(set("a"), 1002), 1), advanceTime(3), writeAction(0, get), advanceTime(0)},
		{readAction(2, 1), writeAction(2, touch(2000)), handoffAction(2, 0)},
		watermarkActions(3, 2),
	}},
	{"a copy of what its writer has lost", 2, 0, [][]action{
		{advanceTime(0), advanceTime(0), lostWriteAction(1, set("a"), 0)},
		{crashAction(0)},
		watermarkActions(2, 2),
	}},
	{"a watermark that falls", 2, 0, [][]action{
		{lostWriteAction(1, set("a"), 0)},
		{crashAction(0)},
		slices.Concat([]action{setClock(20)}, watermarkActions(2, 2)[:7], []action{setClock(5)}, watermarkActions(2, 2)[:7]),
	}},
	{"replicas that have forgotten are compared", 2, 1, [][]action{
		{writeAction(2, set("a")), handoffAction(2, 0), writeAction(0, del), advanceTime(0)},
		{repairAction(1, 0)},
		watermarkActions(3, 2),
	}},
	{"a repair that comes late", 2, 0, [][]action{
		{writeAction(0, set("a")), repairAction(0, 1), writeAction(0, del), advanceTime(0)},
		watermarkActions(2, 2),
	}},
	{"a reset beside an increment", 2, 0, [][]action{
		{
			writeAction(0, set("5"), 1), writeAction(0, incr(1), 1),
			writeAction(0, set("0"), 1), writeAction(0, incr(2), 1),
		},
		{writeAction(1, incr(4), 0), writeAction(1, touch(3000), 0), writeAction(1, del, 0)},
	}},
	{"counting on two nodes", 1, 1, [][]action{
		{writeAction(0, set("5"), 1), writeAction(0, incr(1)), writeAction(0, touch(3000)), writeAction(0, incr(2), 1)},
		{readAction(1, 0), writeAction(1, incr(4)), handoffAction(1, 0), writeAction(1, incr(8)), handoffAction(1, 0)},
	}},
}

func TestAllOrders(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, cfg := range configurations {
		t.Run(cfg.name, func(t *testing.T) {
			if strings.Contains(cfg.name, "beside a touch") && !testenv.IsFull() {
				t.Skip("full tier only: set UNKAI_FULL=1")
			}
			failed, n := cfg.explore(rules{})
			if t.Logf("%d states", n); failed != nil {
				t.Error(failed.formatTrace())
			}
		})
	}
}
