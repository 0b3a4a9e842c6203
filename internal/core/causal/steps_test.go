package causal_test

import (
	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

func (c *cluster) randomStep() {
	i := c.choose(len(c.members))
	n := &c.members[i]
	kind := c.choose(20)
	if kind == 18 && c.choose(c.epochChangeRarity) > 0 {
		return
	}
	switch kind {
	case 0, 1, 2, 3:
		c.applyOp(i, c.randomOp(), func() {
			for range c.choose(3) {
				c.sendRecord("copy", i, c.otherMember(i))
			}
		})
	case 4, 5:
		c.readFrom(i, c.otherMember(i))
	case 6, 7, 8:
		if len(c.net) > 0 {
			c.deliverMessage(c.choose(len(c.net)))
		}
	case 9:
		c.sendHint(i)
	case 10:
		c.sendRepair(i)
	case 11, 12, 13, 14:
		c.advanceWatermark()
	case 15:
		c.purgeRecord(n)
	case 16:
		c.clock += uint64(c.choose(6))
		c.now += int64(c.choose(3))
	case 17:
		c.crashNode(n)
	case 18:
		c.changeEpoch(i)
	case 19:
		c.learnEpoch(n, c.epoch, c.flushEpoch)
	}
}

func (c *cluster) changeEpoch(i int) {
	n := &c.members[i]
	switch c.choose(4) {
	case 0:
		c.epoch++
		c.flushEpoch = c.epoch
		c.learnEpoch(n, c.epoch, c.flushEpoch)
		c.logEvent("%d flushes in epoch %d", n.seat, c.epoch)
	case 1:
		c.corruptRecord(n)
	case 2:
		c.rejoinNode(n)
	case 3:
		c.replaceReplica(i, c.otherMember(i))
	}
}

// sendHint hands a hint off to another node.
func (c *cluster) sendHint(i int) {
	if n := &c.members[i]; !n.replica && len(n.record.Versions) > 0 {
		c.sendRecord("hint", i, c.otherMember(i))
	}
}

// sendRepair makes replica i send its record to a replica that differs.
func (c *cluster) sendRepair(i int) {
	n, j := &c.members[i], c.otherMember(i)
	if o := &c.members[j]; n.replica && o.replica && !n.corrupt && (o.corrupt || n.record.Digest() != o.record.Digest()) {
		c.sendRecord("repair", i, j)
	}
}

func (c *cluster) crashNode(n *member) {
	c.logEvent("%d crashes", n.seat)
	n.bootID++
	n.rejectBelow = kv.Watermark{}
	n.read, n.readSeen, n.reading = causal.Record{}, 0, false
	if !c.extendAfterCrash {
		n.completeSince = n.maxCounter
	}
}

// corruptRecord makes n's record unreadable, if another replica has seen all of its changes.
func (c *cluster) corruptRecord(n *member) {
	for i := range c.members {
		if o := &c.members[i]; o != n && n.replica && o.replica && !n.corrupt && !o.corrupt && n.seen&^o.seen == 0 {
			c.epoch++
			c.learnEpoch(n, c.epoch, c.flushEpoch)
			c.logEvent("%d finds its record corrupt, in epoch %d", n.seat, c.epoch)
			n.dropRecord()
			n.corrupt = true
			return
		}
	}
}

// rejoinNode restarts a node without data as a new incarnation with a slow clock.
func (c *cluster) rejoinNode(n *member) {
	if n.replica || len(n.record.Versions) > 0 {
		return
	}
	c.seats++
	c.epoch++
	c.logEvent("%d rejoins as %d in epoch %d", n.seat, c.seats, c.epoch)
	*n = member{seat: c.seats, bootID: n.bootID + 1, epoch: c.epoch, flushEpoch: c.flushEpoch, counterLag: 1 << 40}
}

// replaceReplica migrates the key to another node. The former replica keeps its record as a hint.
func (c *cluster) replaceReplica(from, to int) {
	f, t := &c.members[from], &c.members[to]
	if !f.replica || f.corrupt || t.replica {
		return
	}
	c.epoch++
	c.logEvent("%d takes the place of %d in epoch %d", t.seat, f.seat, c.epoch)
	hint, hintSeen := t.record, t.seen
	t.dropRecord()
	t.replica, t.record, t.seen, t.watermark = true, f.record, f.seen, f.watermark
	f.replica, f.record, f.watermark, f.completeSince = false, c.effectiveRecord(f), kv.Watermark{}, f.maxCounter
	c.learnEpoch(t, c.epoch, c.flushEpoch)
	c.markSeen(f, 0)
	c.mergeRecord(t, hint, hintSeen)
}

func (c *cluster) purgeRecord(n *member) {
	w := n.watermark
	if c.purgeAtOnce && c.areReplicasEqual() {
		w = kv.Watermark{Counter: 1 << 40, Seat: 1 << 15}
	}
	if r, changed := n.record.Purge(w, causal.Flush{Epoch: n.flushEpoch}); changed {
		c.logEvent("%d purges below %v", n.seat, w)
		n.record = r
		c.markSeen(n, 0)
	}
}

func (c *cluster) areReplicasEqual() bool {
	var first *member
	for i := range c.members {
		if n := &c.members[i]; n.replica {
			if first == nil {
				first = n
			}
			if n.corrupt || n.record.Digest() != first.record.Digest() {
				return false
			}
		}
	}
	return true
}

// advanceWatermark runs some steps of a watermark round, until one has to wait.
func (c *cluster) advanceWatermark() {
	for c.stepWatermarkRound() && c.choose(8) > 0 {
	}
}

func (c *cluster) stepWatermarkRound() bool {
	r := &c.round
	if !r.active || r.epoch != c.epoch {
		w := kv.Watermark{Counter: c.clock - min(c.clock, uint64(c.choose(6))), Seat: c.seats}
		if c.anySeat {
			w.Seat = 1 << 15
		}
		*r = round{active: true, epoch: c.epoch, watermark: w}
		c.logEvent("a round for %v", w)
	}
	var all, replicas []int
	for i := range c.members {
		if all = append(all, i); c.members[i].replica {
			replicas = append(replicas, i)
		}
	}
	if c.replicasOnly {
		all = replicas
	}
	missing := func(members []int, done changeSet) (out []int) {
		for _, i := range members {
			if !done.has(i) {
				out = append(out, i)
			}
		}
		return out
	}
	f := &c.members[replicas[0]]
	if pending := missing(all, r.promised); len(pending) > 0 {
		i := pending[c.choose(len(pending))]
		n := &c.members[i]
		c.learnEpoch(n, c.epoch, c.flushEpoch)
		n.minCounter = max(n.minCounter, r.watermark.Counter)
		n.rejectBelow = n.rejectBelow.Max(r.watermark)
		if n.corrupt || n.reading && !c.promiseEarly || !n.replica && len(n.record.Versions) > 0 {
			return false
		}
		c.logEvent("%d promises %v", n.seat, r.watermark)
		r.promised |= 1 << i
		return true
	}
	if pending := missing(replicas, r.pulled); len(pending) > 0 {
		i := pending[c.choose(len(pending))]
		return c.syncReplica(f, &c.members[i], &r.pulled, i)
	}
	if pending := missing(replicas, r.pushed); len(pending) > 0 {
		i := pending[c.choose(len(pending))]
		return c.syncReplica(&c.members[i], f, &r.pushed, i)
	}
	r.active = false
	last := c.lastRound
	c.lastRound = round{epoch: c.epoch, watermark: r.watermark}
	var w kv.Watermark
	switch {
	case c.oneRound:
		w = r.watermark
	case last.epoch == c.epoch && (c.allowLowerRound || r.watermark.Max(last.watermark) == r.watermark):
		w = last.watermark
	}
	if w != (kv.Watermark{}) {
		c.logEvent("all may store %v", w)
		for _, j := range replicas {
			if n := &c.members[j]; !n.corrupt && c.choose(3) > 0 {
				if c.storeWatermark(n, w); c.flipCoin() {
					c.purgeRecord(n)
				}
				continue
			}
			c.sendRecord("watermark", replicas[0], j)
			c.net[len(c.net)-1].stored = w
		}
	}
	return true
}

// syncReplica merges from's record into to's if they differ.
func (c *cluster) syncReplica(to, from *member, done *changeSet, i int) bool {
	if to.corrupt || from.corrupt {
		return false
	}
	if *done |= 1 << i; to.record.Digest() == from.record.Digest() {
		c.markSeen(to, from.seen)
	} else {
		c.repairReplica(to, c.effectiveRecord(from), from.seen)
	}
	c.logEvent("%d has all that %d knows", to.seat, from.seat)
	return true
}

// healAndCheck ends all faults, lets the replicas converge, and returns any violation.
func (c *cluster) healAndCheck() string {
	c.logEvent("the end")
	c.net = nil
	for i := range c.members {
		n := &c.members[i]
		c.crashNode(n)
		c.learnEpoch(n, c.epoch, c.flushEpoch)
	}
	first := 0
	for !c.members[first].replica || c.members[first].corrupt {
		first++
	}
	f := &c.members[first]
	for range 3 {
		for i := range c.members {
			n := &c.members[i]
			switch {
			case !n.replica:
				c.mergeRecord(f, n.record, n.seen)
				n.dropRecord()
			case n.corrupt || len(n.record.Versions) == 0 || len(f.record.Versions) == 0:
				if !n.corrupt && len(f.record.Versions) == 0 {
					c.repairReplica(f, c.effectiveRecord(n), n.seen)
				}
				c.repairReplica(n, c.effectiveRecord(f), f.seen)
			default:
				c.mergeRecord(f, c.effectiveRecord(n), n.seen)
				c.mergeRecord(n, c.effectiveRecord(f), f.seen)
			}
		}
	}
	var acked changeSet
	for e := range c.changes {
		if c.changes[e].acked {
			acked |= 1 << e
		}
	}
	for i := range c.members {
		if n := &c.members[i]; n.replica && acked&^n.seen != 0 {
			c.recordViolation("node %d never saw %b", n.seat, acked&^n.seen)
		}
	}
	if !c.areReplicasEqual() {
		c.recordViolation("the replicas differ")
	}
	c.clock = 1 << 30
	for range 3 {
		for i := range c.members {
			if n := &c.members[i]; n.replica {
				c.storeWatermark(n, kv.Watermark{Counter: c.clock, Seat: c.seats})
				c.purgeRecord(n)
				if r := &n.record; len(r.Siblings(nil, causal.Flush{Epoch: n.flushEpoch})) == 0 && len(r.Versions) > 0 {
					c.recordViolation("node %d did not purge a deleted record: %+v", n.seat, r)
				}
			}
		}
	}
	return c.violation
}
