package causal_test

import (
	"unkai"
	"unkai/internal/core/causal"
)

// step does anything that can happen next.
func (c *cluster) step() {
	i := c.choose(len(c.members))
	n := &c.members[i]
	kind := c.choose(20)
	if kind == 18 && c.choose(c.calm) > 0 {
		return
	}
	switch kind {
	case 0, 1, 2, 3:
		c.apply(i, c.op(), func() {
			for range c.choose(3) {
				c.send("copy", i, c.other(i))
			}
		})
	case 4, 5:
		c.ask(i, c.other(i))
	case 6, 7, 8:
		if len(c.net) > 0 {
			c.deliver(c.choose(len(c.net)))
		}
	case 9:
		c.handOver(i)
	case 10:
		c.compare(i)
	case 11, 12, 13, 14:
		c.bringForward()
	case 15:
		c.purge(n)
	case 16:
		c.clock += uint64(c.choose(6))
		c.now += int64(c.choose(3))
	case 17:
		c.crash(n)
	case 18:
		c.seldom(i)
	case 19:
		c.learn(n, c.epoch, c.flushed)
	}
}

func (c *cluster) seldom(i int) {
	n := &c.members[i]
	switch c.choose(4) {
	case 0:
		c.epoch++
		c.flushed = c.epoch
		c.learn(n, c.epoch, c.flushed)
		c.log("%d flushes in epoch %d", n.seat, c.epoch)
	case 1:
		c.damage(n)
	case 2:
		c.rejoin(n)
	case 3:
		c.move(i, c.other(i))
	}
}

// handOver sends a hint to a replica.
func (c *cluster) handOver(i int) {
	if n := &c.members[i]; !n.replica && len(n.record.Versions) > 0 {
		c.send("hint", i, c.other(i))
	}
}

// compare has a replica send what another one lacks.
func (c *cluster) compare(i int) {
	n, j := &c.members[i], c.other(i)
	if o := &c.members[j]; n.replica && o.replica && !n.damaged && (o.damaged || n.record.Digest() != o.record.Digest()) {
		c.send("repair", i, j)
	}
}

func (c *cluster) crash(n *member) {
	c.log("%d crashes", n.seat)
	n.run++
	n.refuses = unkai.Watermark{}
	n.read, n.readSeen, n.reading = causal.Record{}, 0, false
	if !c.crashForgets {
		n.since = n.used
	}
}

// damage makes a record unreadable of which others have all.
func (c *cluster) damage(n *member) {
	for i := range c.members {
		if o := &c.members[i]; o != n && n.replica && o.replica && !n.damaged && !o.damaged && n.knows&^o.knows == 0 {
			c.epoch++
			c.learn(n, c.epoch, c.flushed)
			c.log("%d finds its record damaged, in epoch %d", n.seat, c.epoch)
			n.forget()
			n.damaged = true
			return
		}
	}
}

// rejoin has a node without data begin anew, as another one with a slow clock.
func (c *cluster) rejoin(n *member) {
	if n.replica || len(n.record.Versions) > 0 {
		return
	}
	c.seats++
	c.epoch++
	c.log("%d rejoins as %d in epoch %d", n.seat, c.seats, c.epoch)
	*n = member{seat: c.seats, run: n.run + 1, epoch: c.epoch, flushed: c.flushed, late: 1 << 40}
}

// move puts a node in the place of a replica, which keeps a hint of what it had.
func (c *cluster) move(from, to int) {
	f, t := &c.members[from], &c.members[to]
	if !f.replica || f.damaged || t.replica {
		return
	}
	c.epoch++
	c.log("%d takes the place of %d in epoch %d", t.seat, f.seat, c.epoch)
	hint, knows := t.record, t.knows
	t.forget()
	t.replica, t.record, t.knows, t.watermark = true, f.record, f.knows, f.watermark
	f.replica, f.record, f.watermark, f.since = false, c.holds(f), unkai.Watermark{}, f.used
	c.learn(t, c.epoch, c.flushed)
	c.took(f, 0)
	c.merge(t, hint, knows)
}

func (c *cluster) purge(n *member) {
	w := n.watermark
	if c.purgeAtOnce && c.allEqual() {
		w = unkai.Watermark{Counter: 1 << 40, Seat: 1 << 15}
	}
	if r, changed := n.record.Purge(w, n.flushed); changed {
		c.log("%d forgets below %v", n.seat, w)
		n.record = r
		c.took(n, 0)
	}
}

func (c *cluster) allEqual() bool {
	var first *member
	for i := range c.members {
		if n := &c.members[i]; n.replica {
			if first == nil {
				first = n
			}
			if n.damaged || n.record.Digest() != first.record.Digest() {
				return false
			}
		}
	}
	return true
}

// bringForward does the next steps of a round, of which any may have to wait.
func (c *cluster) bringForward() {
	for c.attempt() && c.choose(8) > 0 {
	}
}

func (c *cluster) attempt() bool {
	r := &c.round
	if !r.on || r.epoch != c.epoch {
		w := unkai.Watermark{Counter: c.clock - min(c.clock, uint64(c.choose(6))), Seat: c.seats}
		if c.anySeat {
			w.Seat = 1 << 15
		}
		*r = round{on: true, epoch: c.epoch, watermark: w}
		c.log("a round for %v", w)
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
	missing := func(of []int, done events) (out []int) {
		for _, i := range of {
			if !done.has(i) {
				out = append(out, i)
			}
		}
		return out
	}
	f := &c.members[replicas[0]]
	if left := missing(all, r.promised); len(left) > 0 {
		i := left[c.choose(len(left))]
		n := &c.members[i]
		c.learn(n, c.epoch, c.flushed)
		n.min = max(n.min, r.watermark.Counter)
		n.refuses = n.refuses.Max(r.watermark)
		if n.damaged || n.reading && !c.hurries || !n.replica && len(n.record.Versions) > 0 {
			return false
		}
		c.log("%d promises %v", n.seat, r.watermark)
		r.promised |= 1 << i
		return true
	}
	if left := missing(replicas, r.compared); len(left) > 0 {
		i := left[c.choose(len(left))]
		return c.equalize(f, &c.members[i], &r.compared, i)
	}
	if left := missing(replicas, r.told); len(left) > 0 {
		i := left[c.choose(len(left))]
		return c.equalize(&c.members[i], f, &r.told, i)
	}
	r.on = false
	before := c.rounds
	w := c.rounds.Complete(c.epoch, r.watermark)
	switch {
	case c.oneRound:
		w = r.watermark
	case c.mayFall:
		w = before.Complete(c.epoch, unkai.Watermark{Counter: 1 << 40, Seat: 1 << 15})
	}
	if w != (unkai.Watermark{}) {
		c.log("all may store %v", w)
		for _, j := range replicas {
			if n := &c.members[j]; !n.damaged && c.choose(3) > 0 {
				if c.store(n, w); c.either() {
					c.purge(n)
				}
				continue
			}
			c.send("watermark", replicas[0], j)
			c.net[len(c.net)-1].stored = w
		}
	}
	return true
}

// equalize gives a replica what another one holds, if they differ.
func (c *cluster) equalize(to, from *member, done *events, i int) bool {
	if to.damaged || from.damaged {
		return false
	}
	if *done |= 1 << i; to.record.Digest() == from.record.Digest() {
		c.took(to, from.knows)
	} else {
		c.repair(to, c.holds(from), from.knows)
	}
	c.log("%d has all that %d knows", to.seat, from.seat)
	return true
}

// heal ends all faults, and says what is wrong then.
func (c *cluster) heal() string {
	c.log("the end")
	c.net = nil
	for i := range c.members {
		n := &c.members[i]
		c.crash(n)
		c.learn(n, c.epoch, c.flushed)
	}
	first := 0
	for !c.members[first].replica || c.members[first].damaged {
		first++
	}
	f := &c.members[first]
	for range 3 {
		for i := range c.members {
			n := &c.members[i]
			switch {
			case !n.replica:
				c.merge(f, n.record, n.knows)
				n.forget()
			case n.damaged || len(n.record.Versions) == 0 || len(f.record.Versions) == 0:
				if !n.damaged && len(f.record.Versions) == 0 {
					c.repair(f, c.holds(n), n.knows)
				}
				c.repair(n, c.holds(f), f.knows)
			default:
				c.merge(f, c.holds(n), n.knows)
				c.merge(n, c.holds(f), f.knows)
			}
		}
	}
	var acked events
	for e := range c.changes {
		if c.changes[e].acked {
			acked |= 1 << e
		}
	}
	for i := range c.members {
		if n := &c.members[i]; n.replica && acked&^n.knows != 0 {
			c.fail("node %d never saw %b", n.seat, acked&^n.knows)
		}
	}
	if !c.allEqual() {
		c.fail("the replicas differ")
	}
	c.clock = 1 << 30
	for range 3 {
		for i := range c.members {
			if n := &c.members[i]; n.replica {
				c.store(n, unkai.Watermark{Counter: c.clock, Seat: c.seats})
				c.purge(n)
				if r := &n.record; len(r.Siblings(nil, n.flushed)) == 0 && len(r.Versions) > 0 {
					c.fail("node %d keeps what is gone: %+v", n.seat, r)
				}
			}
		}
	}
	return c.wrong
}
