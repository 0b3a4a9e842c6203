package causal_test

import (
	"hash/maphash"
	"slices"
	"strings"
	"testing"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/testenv"
)

// explorer tries every order in which a few actors can do what they do, one thing
// after the other, while messages come at any time, twice or never.
type explorer struct {
	actors [][]func(*cluster) bool // false: it can't be done yet
	seen   map[uint64]bool
	wrong  *cluster
	limit  int
}

// outcomes calls visit with each of the ways in which an action can end.
func outcomes(c *cluster, action func(*cluster) bool, visit func(*cluster)) {
	for choices, most := 0, 0; choices < 1<<most; choices++ {
		d, asked := c.clone(), 0
		d.either = func() bool { asked++; return choices>>(asked-1)&1 != 0 }
		done := action(d)
		d.either = func() bool { return false }
		if most = max(most, asked); done {
			visit(d)
		}
	}
}

func (e *explorer) explore(c *cluster, at []int) {
	key := c.fingerprint(at)
	if e.wrong != nil || e.seen[key] || len(e.seen) > e.limit {
		return
	}
	e.seen[key] = true
	if end := c.clone(); c.wrong != "" || end.heal() != "" {
		e.wrong = end
		return
	}
	for i, steps := range e.actors {
		if at[i] < len(steps) {
			next := slices.Clone(at)
			next[i]++
			outcomes(c, steps[at[i]], func(d *cluster) { e.explore(d, next) })
		}
	}
	for i := range c.net {
		outcomes(c, func(d *cluster) bool { d.deliver(i); return true }, func(d *cluster) { e.explore(d, at) })
	}
}

// clone shares what nobody writes to.
func (c *cluster) clone() *cluster {
	d := *c
	d.members = slices.Clone(c.members)
	d.changes, d.net = slices.Clip(c.changes), slices.Clip(c.net)
	return &d
}

var seed = maphash.MakeSeed()

// fingerprint is the same for what can go on in the same ways only.
func (c *cluster) fingerprint(at []int) uint64 {
	var h maphash.Hash
	h.SetSeed(seed)
	add := func(n ...uint64) {
		for _, n := range n {
			maphash.WriteComparable(&h, n)
		}
	}
	record := func(r *causal.Record, knows events) {
		add(uint64(knows), r.Digest(), uint64(len(r.Seen.Intervals)))
		maphash.WriteComparable(&h, r.Seen.Watermark)
		for _, i := range r.Seen.Intervals {
			maphash.WriteComparable(&h, i)
		}
		for _, v := range r.Versions {
			if add(uint64(v.Epoch)); v.Counter != nil {
				for _, e := range v.Counter.Entries {
					maphash.WriteComparable(&h, e)
				}
			}
		}
	}
	for _, n := range at {
		add(uint64(n))
	}
	for i := range c.members {
		m := c.members[i]
		record(&m.record, m.knows)
		record(&m.read, m.readSeen)
		m.record, m.read = causal.Record{}, causal.Record{}
		add(uint64(m.seat), m.used, m.since, uint64(m.run), m.min, uint64(m.epoch))
		maphash.WriteComparable(&h, [2]unkai.Watermark{m.refuses, m.watermark})
		maphash.WriteComparable(&h, [3]bool{m.replica, m.damaged, m.reading})
	}
	net := uint64(0) // in any order
	for i := range c.net {
		m := c.net[i]
		d := maphash.Comparable(seed, [4]int{m.from, m.to, m.run, int(m.epoch)}) + maphash.String(seed, m.kind)
		d += maphash.Comparable(seed, [2]unkai.Watermark{m.receiver, m.stored})
		net += maphash.Comparable(seed, [3]uint64{d, m.record.Digest(), uint64(m.knows)})
	}
	add(net, uint64(c.epoch), c.clock, uint64(c.now), uint64(c.void), uint64(len(c.changes)))
	for _, e := range c.changes {
		add(uint64(e.dot), uint64(e.seen))
		maphash.WriteComparable(&h, e.acked)
	}
	maphash.WriteComparable(&h, c.round)
	maphash.WriteComparable(&h, c.rounds)
	return h.Sum64()
}

// What actors do.

type action = func(*cluster) bool

// write has a node make a change, and copy it to some others.
func write(i int, op unkai.Op, to ...int) action {
	return func(c *cluster) bool {
		return c.apply(i, op, func() {
			for _, j := range to {
				c.send("copy", i, j)
			}
		})
	}
}

// lose has a node copy a change that it can't store itself.
func lose(i int, op unkai.Op, to int) action {
	return func(c *cluster) bool {
		c.unstored = true
		done := write(i, op, to)(c)
		c.unstored = false
		return done
	}
}

func crash(i int) action { return func(c *cluster) bool { c.crash(&c.members[i]); return true } }

func read(i, j int) action { return func(c *cluster) bool { return c.ask(i, j) } }

func handOver(i, j int) action {
	return func(c *cluster) bool {
		if len(c.members[i].record.Versions) > 0 {
			c.send("hint", i, j)
		}
		return true
	}
}

func repair(i, j int) action { return func(c *cluster) bool { c.send("repair", i, j); return true } }

// rounds brings the watermark forward, to what there is at the time of the first.
func rounds(nodes, replicas int) []action {
	one := slices.Repeat([]action{(*cluster).attempt}, nodes+2*replicas+1)
	return slices.Concat(one, one)
}

func clock(n uint64) action { return func(c *cluster) bool { c.clock = n; return true } }

func later(ms int64) action { return func(c *cluster) bool { c.now += ms; c.clock += 5; return true } }

type configuration struct {
	name             string
	replicas, others int
	actors           [][]action
}

func (cfg *configuration) explore(r rules) (wrong *cluster, states int) {
	e := explorer{actors: cfg.actors, seen: map[uint64]bool{}, limit: 1 << 20}
	if testing.Short() {
		e.limit = 3000
	}
	c := newCluster(cfg.replicas, cfg.others, r, func(int) int { return 0 })
	for i := range c.members {
		c.members[i].late = 10
	}
	c.members[len(c.members)-1].slow = 3
	e.explore(c, make([]int, len(cfg.actors)))
	return e.wrong, len(e.seen)
}

func until(op unkai.Op, expiry int64) unkai.Op { op.Expiry = expiry; return op }

var configurations = []configuration{
	{"a delete beside a write elsewhere", 2, 1, [][]action{
		{write(0, set("a"), 1), write(0, del, 1), later(0)},
		{read(2, 1), write(2, set("b")), handOver(2, 0)},
		rounds(3, 2),
	}},
	{"a delete beside a touch elsewhere", 2, 1, [][]action{
		{write(0, set("a"), 1), write(0, del), later(0)},
		{read(2, 1), write(2, touch(2000), 0), handOver(2, 0)},
		rounds(3, 2),
	}},
	{"an expiry beside a touch elsewhere", 2, 1, [][]action{
		{write(0, until(set("a"), 1002), 1), later(3), write(0, get), later(0)},
		{read(2, 1), write(2, touch(2000)), handOver(2, 0)},
		rounds(3, 2),
	}},
	{"a copy of what its writer has lost", 2, 0, [][]action{
		{later(0), later(0), lose(1, set("a"), 0)},
		{crash(0)},
		rounds(2, 2),
	}},
	{"a watermark that falls", 2, 0, [][]action{
		{lose(1, set("a"), 0)},
		{crash(0)},
		slices.Concat([]action{clock(20)}, rounds(2, 2)[:7], []action{clock(5)}, rounds(2, 2)[:7]),
	}},
	{"replicas that have forgotten are compared", 2, 1, [][]action{
		{write(2, set("a")), handOver(2, 0), write(0, del), later(0)},
		{repair(1, 0)},
		rounds(3, 2),
	}},
	{"a repair that comes late", 2, 0, [][]action{
		{write(0, set("a")), repair(0, 1), write(0, del), later(0)},
		rounds(2, 2),
	}},
	{"counting on two nodes", 1, 1, [][]action{
		{write(0, set("5"), 1), write(0, incr(1)), write(0, touch(3000)), write(0, incr(2), 1)},
		{read(1, 0), write(1, incr(4)), handOver(1, 0), write(1, incr(8)), handOver(1, 0)},
	}},
}

func TestAllOrders(t *testing.T) {
	for _, cfg := range configurations {
		t.Run(cfg.name, func(t *testing.T) {
			if strings.Contains(cfg.name, "beside a touch") && !testenv.IsFull() {
				t.Skip("full tier only: set UNKAI_FULL=1")
			}
			wrong, n := cfg.explore(rules{})
			if t.Logf("%d states", n); wrong != nil {
				t.Error(wrong.story())
			}
		})
	}
}
