package coordinator

import (
	"math/bits"
	"slices"
	"sync/atomic"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// direct answers a read without a round, or will when the replicas have. It
// reports false when only a round can: when the item has to be changed after
// all, or the epoch has passed.
func (c *Coordinator) direct(w *work, t *task) bool {
	top := c.cfg.Topology()
	bucket := c.space.Bucket(t.hash)
	route := top.Route(bucket)
	if len(route.Members) > 1 || route.Members[0] != c.cfg.Self {
		return c.directPoll(w, t, route)
	}
	call := w.call
	call.Epoch, call.Bucket, call.Hash, call.Key, call.NoValue = route.Epoch, bucket, t.hash, t.op.Key, false
	call.Access, call.Buf, call.Done, call.Tag = access(t.op, w.now), w.batch.Values, w, t.index
	if !c.cfg.Local.Read(call) {
		w.call = new(replica.Call) // this one is the replica's until it has answered
		w.direct++
		t.state = inFlight
		return true
	}
	if call.Status == replica.OK {
		w.batch.Values = call.Buf
	}
	return c.directed(w, t, top, call)
}

// directed ends a direct read.
func (c *Coordinator) directed(w *work, t *task, top *topology.Topology, call *replica.Call) bool {
	if call.Status == replica.Fenced {
		return false
	}
	if call.Status != replica.OK {
		*t.result = failure(call)
		t.state = answered
		w.done(t)
		return true
	}
	law := command.Env{Now: w.now, MaxValueLen: c.cfg.MaxValue}
	item := visible(top, &call.Found.Record)
	if out, _ := law.ApplyInPlace(&item, t.op, t.result, nil); out.Changed {
		*t.result = unkai.Result{}
		// The round will read again; the key was not read by anybody in between.
		t.peeked, t.fetched, t.accessed = true, call.Found.Fetched, call.Found.LastAccess
		return false
	}
	if t.op.NoValue {
		t.result.Item.Value = nil // it is memory of the call, which others get next
	}
	t.result.Flushed = flushed(top, &call.Found.Record)
	t.result.Fetched, t.result.Accessed = call.Found.Fetched, call.Found.LastAccess
	t.state = answered
	w.done(t)
	return true
}

// OnCallDone implements replica.Answered for direct reads of the one replica.
func (w *work) OnCallDone(call *replica.Call) { w.post(event{direct: call}) }

// directLate goes on with a direct read that the one replica has answered.
func (w *work) directLate(call *replica.Call) {
	w.direct--
	t := &w.tasks[call.Tag]
	if atomic.LoadUint32(&t.state) == abandoned {
		return
	}
	if top := w.c.cfg.Topology(); call.Epoch == top.Route(call.Bucket).Epoch && w.c.directed(w, t, top, call) {
		return
	}
	w.round(t)
}

// round makes a direct read a round's.
func (w *work) round(t *task) {
	t.state = waiting
	if r := w.c.join(w.c.stripe(t.hash), t); r != nil {
		w.c.lead(w, r)
	}
}

// reading reports whether a direct read of t's key is under way.
func (w *work) reading(t *task, started int) bool {
	for i := range started {
		if q := &w.tasks[i]; q.hash == t.hash && atomic.LoadUint32(&q.state) == inFlight && command.IsReadOnly(q.op) {
			return true
		}
	}
	return false
}

// directPoll reads at this node's replica, or without one at the first that is alive, and
// asks as many others for their versions as it takes.
func (c *Coordinator) directPoll(w *work, t *task, route *topology.Route) bool {
	from := c.own(route)
	away := from < 0
	if away {
		from = slices.IndexFunc(route.CurrentReplicas(), c.alive)
	}
	if from < 0 {
		*t.result = unkai.Result{Status: unkai.Failed, Err: ErrNotReplica}
		t.state = answered
		w.done(t)
		return true
	}
	q := c.poll(w, route, register.Confirming)
	q.task, q.items, q.away = t, quorum.Mask(0).With(from), away
	t.state = inFlight
	t.poll = q
	w.direct++
	if c.sendReads(q, c.nearest(route, from), t.op.Key, t.hash, access(t.op, w.now)) {
		return w.polled(q)
	}
	return true
}

// sendReads asks members for what they hold of a key: some for the item, the others for its
// version.
func (c *Coordinator) sendReads(q *poll, members quorum.Mask, key []byte, hash uint64, a store.AccessTime) bool {
	bucket := c.space.Bucket(hash)
	return q.send(members, func(ask *ask) {
		ask.Epoch, ask.Bucket, ask.Hash, ask.Key = q.route.Epoch, bucket, hash, key
		ask.Access, ask.NoValue = store.NoAccess, !q.items.Has(ask.member)
		if !ask.NoValue {
			ask.Access = a
		}
	})
}

// sendMore asks members that were not asked at first. A node without a replica of its own asks
// them for the item, too: the one that was to give it may be the one that is late.
func (c *Coordinator) sendMore(q *poll, members quorum.Mask) bool {
	if q.away {
		q.items |= members
	}
	return c.sendReads(q, members, q.task.op.Key, q.task.hash, store.NoAccess)
}

// nearest are a member and others of the present set, the living first: as many as must hold
// the same version for it to be known as chosen. They are those whose ids follow the member's,
// round and round. So the reads of a node go to few others, and share messages; and of a set
// each is asked as often as it asks.
func (c *Coordinator) nearest(route *topology.Route, from int) quorum.Mask {
	all := quorum.FirstN(len(route.Members))
	if route.Migrating {
		return all
	}
	need := max(route.Read.Current.Required, route.Write.Current.Required)
	members, dead := quorum.Mask(0).With(from), quorum.Mask(0)
	for members.Count() < need {
		rest := all &^ members &^ dead
		if rest == 0 {
			return all // some may be there all the same
		}
		if i := successor(route.Members, from, rest); c.alive(route.Members[i]) {
			members = members.With(i)
		} else {
			dead = dead.With(i)
		}
	}
	return members
}

// successor is that of some members whose id comes next after the id of one.
func successor(ids []unkai.NodeID, of int, among quorum.Mask) int {
	next := -1
	for i, id := range ids {
		if among.Has(i) && (next < 0 || id-ids[of] < ids[next]-ids[of]) {
			next = i
		}
	}
	return next
}

// polled goes on with a direct read whose poll is decided, and reports false
// when it needs a round and the caller is to begin it.
func (w *work) polled(q *poll) bool {
	c, t := w.c, q.task
	if !q.chosen() && !q.stale && c.widen(w, q) {
		return true
	}
	w.direct--
	t.poll = nil
	t.parts.told(q)
	defer q.leave()
	have := q.tally.Yes & q.items
	if !q.chosen() || have == 0 || q.stale {
		return c.leaveTo(w, t, q.route)
	}
	call := &q.asks[bits.TrailingZeros64(uint64(have))].Call
	if v := call.Found.Record.Item.Value; len(v) > 0 && !t.op.NoValue {
		start := len(w.batch.Values)
		w.batch.Values = append(w.batch.Values, v...)
		call.Found.Record.Item.Value = w.batch.Values[start:len(w.batch.Values):len(w.batch.Values)]
	}
	return c.directed(w, t, c.cfg.Topology(), call)
}

// leaveTo leaves a read to the first of the key's nodes that is alive, if that is
// another one: a round here would only get in its way. It reports whether it has.
func (c *Coordinator) leaveTo(w *work, t *task, route *topology.Route) bool {
	for _, id := range route.Members {
		if id == c.cfg.Self {
			return false
		}
		if c.alive(id) {
			break
		}
	}
	*t.result = unkai.Result{Status: unkai.Failed, Err: ErrNeedsCoordinator}
	t.state = answered
	w.done(t)
	return true
}

// widen asks the members that were not asked, if there are any, and reports
// whether their answers are to be waited for.
func (c *Coordinator) widen(w *work, q *poll) bool {
	rest := quorum.FirstN(len(q.route.Members)) &^ q.asked
	if rest == 0 {
		return false
	}
	q.reopen()
	return !c.sendMore(q, rest)
}
