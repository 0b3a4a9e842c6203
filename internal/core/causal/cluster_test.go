package causal_test

import (
	"fmt"
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

// member is a node of the model, with its state of the model's single key.
type member struct {
	seat          kv.Seat
	maxCounter    uint64 // Highest counter of its dots
	counterLag    uint64
	clockLag      int64
	completeSince uint64
	bootID        int
	minCounter    uint64 // Its promise: new dots are above this counter
	rejectBelow   kv.Watermark
	epoch         kv.Epoch
	flushEpoch    kv.Epoch

	replica   bool
	watermark kv.Watermark // Replicas only
	corrupt   bool
	record    causal.Record // A hint if the node is not a replica
	seen      changeSet

	read     causal.Record // Read from other nodes for an in-flight change
	readSeen changeSet
	reading  bool
}

// message is in flight. It may arrive late, twice or never.
type message struct {
	kind       string
	from, to   int
	bootID     int
	epoch      kv.Epoch
	flushEpoch kv.Epoch
	record     causal.Record
	seen       changeSet
	receiver   kv.Watermark // The receiver's watermark at the time of the comparison
	stored     kv.Watermark
}

// round is one attempt to advance the watermark.
type round struct {
	active    bool
	epoch     kv.Epoch
	watermark kv.Watermark
	promised  changeSet // Members that have promised
	pulled    changeSet // Replicas merged into the first replica
	pushed    changeSet // Replicas that have merged the first replica's record
}

// rules selects bugs to inject. The zero value is the correct protocol.
type rules struct {
	editEnv               func(*causal.Env)
	onWrite               func(*causal.Record, causal.Dot)
	onMerge               func(*causal.Record)
	extendAfterCrash      bool
	promiseEarly          bool
	purgeAtOnce           bool
	replicasOnly          bool
	acceptOldCopies       bool
	allowLowerRound       bool // A round may be lower than the previous one
	anySeat               bool
	oneRound              bool
	missingIsDeleted      bool
	lateRepairs           bool
	replicateAbsence      bool
	mergeWithoutWatermark bool
}

type cluster struct {
	history
	rules
	choose            func(n int) int
	failNextStore     bool
	flipCoin          func() bool
	skipWatermark     bool
	epochChangeRarity int
	members           []member
	net               []*message
	clock             uint64
	counting          bool // Most operations are arithmetic
	now               int64
	epoch             kv.Epoch
	flushEpoch        kv.Epoch
	seats             kv.Seat
	round             round
	lastRound         round // The last completed one
	trace             *traceLine
	violation         string
}

func newCluster(replicas, others int, r rules, choose func(int) int) *cluster {
	c := &cluster{rules: r, choose: choose, flipCoin: func() bool { return choose(2) > 0 }, epochChangeRarity: 1 + 20*choose(2), counting: choose(3) == 0, skipWatermark: r.mergeWithoutWatermark || choose(2) > 0, clock: 10, now: 1000, epoch: 1}
	for i := range replicas + others {
		c.seats++
		c.members = append(c.members, member{seat: c.seats, epoch: 1, replica: i < replicas, counterLag: uint64(choose(3)) * 4, clockLag: int64(choose(4))})
	}
	return c
}

func (c *cluster) logEvent(format string, args ...any) {
	c.trace = &traceLine{c.trace, format, args}
}

// traceLine is formatted lazily, because most traces are never printed.
type traceLine struct {
	prev   *traceLine
	format string
	args   []any
}

func (c *cluster) formatTrace() string {
	all := c.violation
	for l := c.trace; l != nil; l = l.prev {
		all = fmt.Sprintf(l.format, l.args...) + "\n" + all
	}
	return all
}

// recordViolation keeps the first violation.
func (c *cluster) recordViolation(format string, args ...any) {
	if c.violation == "" {
		c.violation = fmt.Sprintf(format, args...)
	}
}

// effectiveRecord returns the record that a node uses. The watermark is optional here; it is
// required only when merging a record from a coordinator.
func (c *cluster) effectiveRecord(m *member) causal.Record {
	if c.skipWatermark {
		return m.record
	}
	return m.record.WithWatermark(m.watermark)
}

// mergeRecord is the only way a node's record changes, apart from repair and purging.
func (c *cluster) mergeRecord(n *member, r causal.Record, incoming changeSet) {
	merged := causal.Merge(c.effectiveRecord(n), r)
	if merged.Digest() != n.record.Digest() || c.flipCoin() { // Storing an equivalent record is optional
		n.record = merged
	}
	if c.onMerge != nil {
		c.onMerge(&n.record)
	}
	c.markSeen(n, incoming)
}

// markSeen records that n's record now reflects the incoming changes.
func (c *cluster) markSeen(n *member, incoming changeSet) {
	n.seen |= incoming
	if len(n.record.Versions) == 0 {
		n.record = causal.Record{}
		if !n.replica {
			n.seen = 0
		}
	}
	c.checkMember(n)
}

// checkCAS checks that the CAS unique depends on the values, and not on how many versions each has.
func (c *cluster) checkCAS(n *member) {
	if len(n.record.Versions) < 2 {
		return
	}
	if slices.ContainsFunc(n.record.Versions, func(v causal.Version) bool { return v.Tombstone && v.Counter != nil }) {
		return // An expired counter can be part of a sum
	}
	values := slices.DeleteFunc(slices.Clone(n.record.Versions), func(v causal.Version) bool { return v.Tombstone })
	values = slices.CompactFunc(values, func(a, b causal.Version) bool { return a.ValueDot == b.ValueDot })
	if untouched := (causal.Record{Versions: values}); untouched.CAS() != n.record.CAS() {
		c.recordViolation("node %d: a touch has changed the CAS unique of %+v", n.seat, n.record)
	}
}

// checkMember compares a node's record with the reference model.
func (c *cluster) checkMember(n *member) {
	if n.corrupt {
		return
	}
	if len(n.record.Versions) > 0 {
		h := n.record.Head()
		r, err := causal.Decode(h, n.record.AppendCausalMeta(nil, &h))
		if err != nil || r.Digest() != n.record.Digest() {
			c.recordViolation("node %d reads %+v, %v; wrote %+v", n.seat, r, err, n.record)
		}
		n.record = r
		c.checkCAS(n)
	}
	if want, got := c.expectedSiblings(n.seen, n.flushEpoch), actualSiblings(&n.record, n.flushEpoch); got != want {
		c.recordViolation("node %d returns %q, want %q\n%+v\nseen %b, void %b", n.seat, got, want, n.record, n.seen, c.void)
	}
}

func (c *cluster) learnEpoch(n *member, epoch, flushEpoch kv.Epoch) {
	if epoch > n.epoch {
		n.epoch, n.flushEpoch = epoch, max(n.flushEpoch, flushEpoch)
	}
}

func (c *cluster) sendRecord(kind string, from, to int) {
	f, t := &c.members[from], &c.members[to]
	c.net = append(c.net, &message{
		kind: kind, from: from, to: to, bootID: t.bootID, epoch: f.epoch, flushEpoch: f.flushEpoch,
		record: c.effectiveRecord(f), seen: f.seen, receiver: t.watermark,
	})
}

// otherMember picks any member other than except.
func (c *cluster) otherMember(except int) int {
	return (except + 1 + c.choose(len(c.members)-1)) % len(c.members)
}

// readFrom makes node i read another node's record for a later change.
func (c *cluster) readFrom(i, other int) bool {
	n, from := &c.members[i], &c.members[other]
	if !from.replica || from.corrupt {
		return false
	}
	c.learnEpoch(n, from.epoch, from.flushEpoch)
	n.read, n.readSeen, n.reading = causal.Merge(n.read, c.effectiveRecord(from)), n.readSeen|from.seen, true
	c.logEvent("%d reads at %d", n.seat, from.seat)
	return true
}

// applyOp makes node i change the key, based on its own record and the ones it has read. It then
// calls replicate.
func (c *cluster) applyOp(i int, op kv.Op, replicate func()) bool {
	n := &c.members[i]
	if n.corrupt || len(c.changes) == 64 {
		return false
	}
	base, seen := causal.Merge(c.effectiveRecord(n), n.read), n.seen|n.readSeen
	n.read, n.readSeen, n.reading = causal.Record{}, 0, false
	n.maxCounter = 1 + max(n.maxCounter, base.Seen.MaxCounter(), n.minCounter, c.clock-min(n.counterLag, c.clock))
	env := causal.Env{
		Now: toMillis(c.now - n.clockLag), MaxValueLen: 100, Dot: kv.MakeBallot(n.maxCounter, n.seat),
		Epoch: n.epoch, Flush: causal.Flush{Epoch: n.flushEpoch}, CompleteSince: n.completeSince,
	}
	if op.Expiry != 0 {
		op.Expiry = toMillis(op.Expiry)
	}
	startedAt := register.ClockCounter(max(env.Now, c.lastPurgeableExpiry()))
	want := c.history.applyOp(seen, &op, env, startedAt)
	changed := want != nil
	if c.editEnv != nil {
		c.editEnv(&env)
	}
	out, _ := env.Apply(base, &op, nil)
	// Env.Clock would also decide the order of siblings, which the reference model derives from the dots.
	if v := out.Record.Versions; changed && op.Kind == kv.Set && v[0].Counter != nil {
		v[0].Counter.StartedAt = startedAt
	}
	c.logEvent("%d does %v %q %d until %d at %v, having seen %b: %+v", n.seat, op.Kind, op.Value, op.Delta, op.Expiry, env.Dot, seen, out.Result.Status)
	if changed != out.Changed {
		c.recordViolation("node %d: changed is %v, want %v", n.seat, out.Changed, changed)
	}
	if c.violation != "" || !changed {
		return true
	}
	if c.onWrite != nil {
		c.onWrite(&out.Record, env.Dot)
	}
	index := len(c.changes)
	want.dot, want.seen, want.acked = env.Dot, seen, true
	c.changes = append(c.changes, want)
	before := *n
	n.record = out.Record
	c.markSeen(n, seen|1<<index)
	replicate()
	if c.failNextStore || c.choose(8) == 7 { // The store rejects the write, or the node crashes before the fsync
		c.changes[index].acked = false
		c.logEvent("%d has not stored it", n.seat)
		*n = before
		if !c.extendAfterCrash {
			n.completeSince = n.maxCounter
		}
	}
	return true
}

// toMillis converts the model's time. Each of its units changes register.ClockCounter.
func toMillis(t int64) int64 { return modelStart + 16*t }

// lastPurgeableExpiry returns the last expiration time of the counters whose tombstones a watermark covers. A watermark
// trails the clock by seconds, so no node's clock is behind that time.
func (c *cluster) lastPurgeableExpiry() (last int64) {
	for e, ch := range c.changes {
		isCovered := slices.ContainsFunc(c.members, func(m member) bool { return m.watermark.Covers(ch.dot) })
		for _, v := range ch.after {
			if isCovered && v.tombstone && v.madeBy == e {
				last = max(last, v.expiry)
			}
		}
	}
	return last
}

func (c *cluster) randomOp() kv.Op {
	if c.counting && c.choose(8) > 0 {
		return [...]kv.Op{incr(1 << len(c.changes) % (1 << 40)), decr(3), touch(c.now + int64(c.choose(4)))}[c.choose(3)]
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

func (c *cluster) deliverMessage(at int) {
	m := c.net[at]
	if c.choose(4) > 0 {
		c.net = slices.Delete(slices.Clone(c.net), at, at+1)
	}
	n := &c.members[m.to]
	if m.bootID != n.bootID {
		return
	}
	c.learnEpoch(n, m.epoch, m.flushEpoch)
	switch m.kind {
	case "copy":
		if n.corrupt || !c.acceptOldCopies && !m.record.IsNewerThan(n.rejectBelow) {
			return
		}
		c.logEvent("%d takes a copy of %b", n.seat, m.seen)
		if !c.mergeWithoutWatermark {
			n.record = n.record.WithWatermark(n.watermark)
		}
		c.mergeRecord(n, m.record, m.seen)
	case "hint":
		if n.corrupt || !n.replica {
			return
		}
		c.logEvent("%d takes a hint of %b", n.seat, m.seen)
		n.record = n.record.WithWatermark(n.watermark)
		c.mergeRecord(n, m.record, m.seen)
		if from := &c.members[m.from]; !from.replica && from.seen == m.seen {
			if c.flipCoin() {
				from.dropRecord()
				c.logEvent("%d forgets its hint", from.seat)
			}
		}
	case "repair":
		if !n.replica || m.epoch != n.epoch || !c.lateRepairs && m.receiver != n.watermark {
			return
		}
		c.logEvent("%d is repaired with %b", n.seat, m.seen)
		c.repairReplica(n, m.record, m.seen)
	case "watermark":
		if n.replica && m.epoch == n.epoch && !n.corrupt {
			if c.storeWatermark(n, m.stored); c.flipCoin() {
				c.purgeRecord(n)
			}
		}
	}
}

func (m *member) dropRecord() {
	m.record, m.seen, m.completeSince = causal.Record{}, 0, m.maxCounter
}

// repairReplica sends another replica's record to n. The absence of a record is not replicated.
func (c *cluster) repairReplica(n *member, r causal.Record, incoming changeSet) {
	if len(r.Versions) == 0 && !n.corrupt && !c.replicateAbsence {
		c.markSeen(n, incoming)
		return
	}
	if len(n.record.Versions) == 0 && !c.missingIsDeleted {
		n.record, n.corrupt = r, false
		c.markSeen(n, incoming)
		return
	}
	n.corrupt = false
	c.mergeRecord(n, r, incoming)
}

func (c *cluster) storeWatermark(n *member, w kv.Watermark) {
	if n.watermark = n.watermark.Max(w); n.watermark != w {
		return
	}
	c.logEvent("%d stores watermark %v", n.seat, w)
	for e := range c.changes {
		if d := c.changes[e].dot; w.Covers(d) && !n.seen.has(e) && !c.void.has(e) {
			if c.changes[e].acked {
				c.recordViolation("node %d has not seen change %d below its watermark", n.seat, e)
			}
			c.void |= 1 << e
		}
	}
}
