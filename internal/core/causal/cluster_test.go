package causal_test

import (
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/causal"
)

// member is a node of the model, and what it knows of the one key that there is.
type member struct {
	seat    unkai.Seat
	used    uint64 // the highest counter of its dots
	late    uint64 // by how much its counters are behind
	slow    int64  // and its clock
	since   uint64
	run     int    // of its process
	min     uint64 // counter above which it has promised to stay
	refuses unkai.Watermark
	epoch   unkai.Epoch
	flushed unkai.Epoch

	replica   bool
	watermark unkai.Watermark // of a replica
	damaged   bool            // its record is unknown
	record    causal.Record   // of a replica; of another node a hint
	knows     events

	read     causal.Record // what others told it for a change that is under way
	readSeen events
	reading  bool
}

// message is on its way, and stays so: it may come late, twice or never.
type message struct {
	kind     string
	from, to int
	run      int
	epoch    unkai.Epoch
	flushed  unkai.Epoch
	record   causal.Record
	knows    events
	receiver unkai.Watermark // that the receiver had when it was compared
	stored   unkai.Watermark
}

// round is one attempt to bring the watermark forward.
type round struct {
	on        bool
	epoch     unkai.Epoch
	watermark unkai.Watermark
	promised  events // members
	compared  events // replicas, with the first one
	told      events // replicas, by the first one
}

// rules are what the law asks of nodes. Each of the traps breaks one.
type rules struct {
	law          func(*causal.Env)
	wrote        func(*causal.Record, causal.Dot)
	merged       func(*causal.Record)
	crashForgets bool // but extends its intervals
	hurries      bool // to promise
	purgeAtOnce  bool
	replicasOnly bool
	takeOld      bool
	mayFall      bool // the watermark, from one round to the next
	anySeat      bool
	oneRound     bool
	lackIsGone   bool
	lateRepairs  bool
	tellNothing  bool
	copyBelow    bool
}

type cluster struct {
	history
	rules
	choose   func(n int) int
	unstored bool // the next change
	either   func() bool
	plain    bool
	calm     int // how much more seldom epochs change
	members  []member
	net      []*message
	clock    uint64
	counting bool // more than anything else
	now      int64
	epoch    unkai.Epoch
	flushed  unkai.Epoch
	seats    unkai.Seat
	round    round
	rounds   causal.WatermarkRounds
	trace    *line
	wrong    string
}

func newCluster(replicas, others int, r rules, choose func(int) int) *cluster {
	c := &cluster{rules: r, choose: choose, either: func() bool { return choose(2) > 0 }, calm: 1 + 20*choose(2), counting: choose(3) == 0, plain: r.copyBelow || choose(2) > 0, clock: 10, now: 1000, epoch: 1}
	for i := range replicas + others {
		c.seats++
		c.members = append(c.members, member{seat: c.seats, epoch: 1, replica: i < replicas, late: uint64(choose(3)) * 4, slow: int64(choose(4))})
	}
	return c
}

func (c *cluster) log(format string, args ...any) {
	c.trace = &line{c.trace, format, args}
}

// line of a trace: most are never read.
type line struct {
	before *line
	format string
	args   []any
}

// story is all that has happened.
func (c *cluster) story() string {
	all := c.wrong
	for l := c.trace; l != nil; l = l.before {
		all = fmt.Sprintf(l.format, l.args...) + "\n" + all
	}
	return all
}

// fail notes the first thing that is wrong.
func (c *cluster) fail(format string, args ...any) {
	if c.wrong == "" {
		c.wrong = fmt.Sprintf(format, args...)
	}
}

// holds is what a node goes by. Only for what comes from coordinators it has to be above the
// watermark.
func (c *cluster) holds(m *member) causal.Record {
	if c.plain {
		return m.record
	}
	return m.record.WithWatermark(m.watermark)
}

// merge is all that ever happens to what a node holds, but for repair and forgetting.
func (c *cluster) merge(n *member, r causal.Record, knows events) {
	merged := causal.Merge(c.holds(n), r)
	if merged.Digest() != n.record.Digest() || c.either() { // else it needs not be stored
		n.record = merged
	}
	if c.merged != nil {
		c.merged(&n.record)
	}
	c.took(n, knows)
}

// took says that n has seen more, and holds a record of that.
func (c *cluster) took(n *member, knows events) {
	n.knows |= knows
	if len(n.record.Versions) == 0 {
		n.record = causal.Record{}
		if !n.replica {
			n.knows = 0
		}
	}
	c.check(n)
}

// check compares what a node shows with what there should be.
func (c *cluster) check(n *member) {
	if n.damaged {
		return
	}
	if len(n.record.Versions) > 0 {
		h := n.record.Head()
		r, err := causal.Decode(h, n.record.AppendCausalMeta(nil, &h))
		if err != nil || r.Digest() != n.record.Digest() {
			c.fail("node %d reads %+v, %v; wrote %+v", n.seat, r, err, n.record)
		}
		n.record = r
	}
	if want, got := c.expects(n.knows, n.flushed), shows(&n.record, n.flushed); got != want {
		c.fail("node %d shows %q, want %q\n%+v\nknows %b, void %b", n.seat, got, want, n.record, n.knows, c.void)
	}
}

func (c *cluster) learn(n *member, epoch, flushed unkai.Epoch) {
	if epoch > n.epoch {
		n.epoch, n.flushed = epoch, max(n.flushed, flushed)
	}
}

func (c *cluster) send(kind string, from, to int) {
	f, t := &c.members[from], &c.members[to]
	c.net = append(c.net, &message{
		kind: kind, from: from, to: to, run: t.run, epoch: f.epoch, flushed: f.flushed,
		record: c.holds(f), knows: f.knows, receiver: t.watermark,
	})
}

// others are the members but one, in an order that is chosen.
func (c *cluster) other(than int) int {
	return (than + 1 + c.choose(len(c.members)-1)) % len(c.members)
}

// ask has a node read what another holds, for a change that it will make some time.
func (c *cluster) ask(i, other int) bool {
	n, from := &c.members[i], &c.members[other]
	if !from.replica || from.damaged {
		return false
	}
	c.learn(n, from.epoch, from.flushed)
	n.read, n.readSeen, n.reading = causal.Merge(n.read, c.holds(from)), n.readSeen|from.knows, true
	c.log("%d reads at %d", n.seat, from.seat)
	return true
}

// apply has a node change the key, with what it holds and what it has read, and tell
// others.
func (c *cluster) apply(i int, op unkai.Op, tell func()) bool {
	n := &c.members[i]
	if n.damaged || len(c.changes) == 64 {
		return false
	}
	base, seen := causal.Merge(c.holds(n), n.read), n.knows|n.readSeen
	n.read, n.readSeen, n.reading = causal.Record{}, 0, false
	n.used = 1 + max(n.used, base.Seen.MaxCounter(), n.min, c.clock-min(n.late, c.clock))
	law := causal.Env{
		Now: c.now - n.slow, MaxValueLen: 100, Dot: unkai.MakeBallot(n.used, n.seat), Epoch: n.epoch, FlushEpoch: n.flushed, CompleteSince: n.since,
	}
	after, delta, changed := c.history.apply(seen, &op, law)
	if c.law != nil {
		c.law(&law)
	}
	out, _ := law.Apply(base, &op, nil)
	c.log("%d does %v %q %d until %d at %v, having seen %b: %+v", n.seat, op.Kind, op.Value, op.Delta, op.Expiry, law.Dot, seen, out.Result.Status)
	if changed != out.Changed {
		c.fail("node %d: changed is %v, want %v", n.seat, out.Changed, changed)
	}
	if c.wrong != "" || !changed {
		return true
	}
	if c.wrote != nil {
		c.wrote(&out.Record, law.Dot)
	}
	me := len(c.changes)
	if after[0].counts && op.Kind == unkai.Set {
		// Where counting begins depends on what is forgotten.
		after[0].origin = fmt.Sprint("instead of ", out.Record.Versions[0].Counter.Origin)
	}
	c.changes = append(c.changes, &change{dot: law.Dot, seen: seen, after: after, delta: delta, acked: true})
	before := *n
	n.record = out.Record
	c.took(n, seen|1<<me)
	tell()
	if c.unstored || c.choose(8) == 7 { // its store refuses, or it crashes before the sync
		c.changes[me].acked = false
		c.log("%d has not stored it", n.seat)
		*n = before
		if !c.crashForgets {
			n.since = n.used
		}
	}
	return true
}

// op is any.
func (c *cluster) op() unkai.Op {
	if c.counting && c.choose(8) > 0 {
		return [...]unkai.Op{incr(1 << len(c.changes) % (1 << 40)), decr(3), touch(c.now + int64(c.choose(4)))}[c.choose(3)]
	}
	switch c.choose(9) {
	case 0:
		return set(fmt.Sprint("v", len(c.changes)))
	case 1:
		return set("0")
	case 2:
		return set("5")
	case 3, 4:
		return incr(1 << len(c.changes) % (1 << 40))
	case 5:
		return decr(3)
	case 6:
		return touch(c.now + int64(c.choose(4)))
	case 7:
		return del
	default:
		return get
	}
}

func (c *cluster) deliver(at int) {
	m := c.net[at]
	if c.choose(4) > 0 {
		c.net = slices.Delete(slices.Clone(c.net), at, at+1)
	}
	n := &c.members[m.to]
	if m.run != n.run {
		return
	}
	c.learn(n, m.epoch, m.flushed)
	switch m.kind {
	case "copy":
		if n.damaged || !c.takeOld && !m.record.IsNewerThan(n.refuses) {
			return
		}
		c.log("%d takes a copy of %b", n.seat, m.knows)
		if !c.copyBelow {
			n.record = n.record.WithWatermark(n.watermark)
		}
		c.merge(n, m.record, m.knows)
	case "hint":
		if n.damaged || !n.replica {
			return
		}
		c.log("%d takes a hint of %b", n.seat, m.knows)
		n.record = n.record.WithWatermark(n.watermark)
		c.merge(n, m.record, m.knows)
		if from := &c.members[m.from]; !from.replica && from.knows == m.knows {
			if c.either() {
				from.forget()
				c.log("%d forgets its hint", from.seat)
			}
		}
	case "repair":
		if !n.replica || m.epoch != n.epoch || !c.lateRepairs && m.receiver != n.watermark {
			return
		}
		c.log("%d is repaired with %b", n.seat, m.knows)
		c.repair(n, m.record, m.knows)
	case "watermark":
		if n.replica && m.epoch == n.epoch && !n.damaged {
			if c.store(n, m.stored); c.either() {
				c.purge(n)
			}
		}
	}
}

// forget drops the record of a node.
func (m *member) forget() {
	m.record, m.knows, m.since = causal.Record{}, 0, m.used
}

// repair gives a replica what another one holds. That it holds nothing isn't told.
func (c *cluster) repair(n *member, r causal.Record, knows events) {
	if len(r.Versions) == 0 && !n.damaged && !c.tellNothing {
		c.took(n, knows)
		return
	}
	if len(n.record.Versions) == 0 && !c.lackIsGone {
		n.record, n.damaged = r, false
		c.took(n, knows)
		return
	}
	n.damaged = false
	c.merge(n, r, knows)
}

func (c *cluster) store(n *member, w unkai.Watermark) {
	if n.watermark = n.watermark.Max(w); n.watermark != w {
		return
	}
	c.log("%d stores watermark %v", n.seat, w)
	for e := range c.changes {
		if d := c.changes[e].dot; w.Covers(d) && !n.knows.has(e) && !c.void.has(e) {
			if c.changes[e].acked {
				c.fail("node %d has not seen change %d below its watermark", n.seat, e)
			}
			c.void |= 1 << e
		}
	}
}
