package purge_test

import (
	"fmt"
	"strings"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
)

// expansion lists the successors of one world.
type expansion struct {
	*bounds
	from  *world
	visit func(d description, next *world)
	next  world
}

// try visits the result of a transition, unless that returns false.
func (x *expansion) try(d description, transition func(w *world) bool) {
	x.next = *x.from
	if transition(&x.next) {
		x.next.forgetUnused()
		x.visit(d, &x.next)
	}
}

func spend(left *uint8) bool {
	if *left == 0 {
		return false
	}
	*left--
	return true
}

func (x *expansion) expand() {
	x.expandManagers()
	x.expandLeader()
	if m := x.from.delayed; m.record != 0 {
		x.try(say("the delayed record arrives at node %d", int(m.to)), func(w *world) bool {
			w.delayed = message{}
			return w.deliver(m)
		})
	}
	for n := range x.nodes {
		if x.from.newest().cluster.has(n) {
			x.expandFaults(n)
			x.expandClients(n)
			x.expandPromise(n)
			x.expandDrop(n)
			x.expandHandoff(n)
			x.expandReplica(n)
		}
	}
}

// say returns a description. It numbers its arguments from 1.
func say(format string, nodes ...int) description {
	d := description{format: format}
	for i, n := range nodes {
		d.args[i] = n + 1
	}
	return d
}

// description is the text of an event. It is formatted only for a failure.
type description struct {
	format string
	args   [3]int
}

func (d description) String() string {
	var args []any
	for _, n := range d.args[:strings.Count(d.format, "%")] {
		args = append(args, n)
	}
	return fmt.Sprintf(d.format, args...)
}

// deliver passes a message to the store in which its receiver serves the key.
func (w *world) deliver(m message) bool {
	n := int(m.to)
	p := w.placeOf(n)
	isRefused := w.nodes[n].epoch != m.epoch || p == hintStore && w.viewOf(n).isDrained(n)
	return !isRefused && w.receive(p, m)
}

func (w *world) newMessage(from, to int, r recordID, reason causal.MergeReason) message {
	m := message{record: r, to: uint8(to), epoch: w.nodes[from].epoch, reason: uint8(reason)}
	if reason == causal.MergeRepair {
		m.compared = w.nodes[to].disks[mainStore].applied.watermark
	}
	return m
}

func (w *world) delay(m message) bool {
	isFree := w.delayed.record == 0
	w.delayed = m
	return isFree && spend(&w.left.deviations)
}

func (x *expansion) expandFaults(n int) {
	from := &x.from.nodes[n]
	if from.epoch != x.from.epoch {
		x.try(say("node %d learns the topology", n), func(w *world) bool {
			w.nodes[n].epoch = w.epoch
			return true
		})
	}
	for p, name := range [...]string{"node %d writes back its store", "node %d writes back its hints"} {
		if d := from.disks[p]; d.applied != d.synced {
			x.try(say(name, n), func(w *world) bool {
				w.sync(n, place(p))
				return true
			})
		}
	}
	if x.from.left.restarts > 0 {
		x.try(say("node %d loses power", n), func(w *world) bool { return w.losePower(n) })
	}
	if from.isFull || x.from.left.fullDisks > 0 {
		x.try(say("the disk of node %d fills up or recovers", n), func(w *world) bool {
			w.nodes[n].isFull = !from.isFull
			return from.isFull || spend(&w.left.fullDisks)
		})
	}
}

func (w *world) losePower(n int) bool {
	node := &w.nodes[n]
	for p := range node.disks {
		node.disks[p].applied = node.disks[p].synced
	}
	node.process++
	node.volatile = volatile{completeSince: node.reserved}
	if int(w.delayed.to) == n {
		w.delayed = message{}
	}
	if int(w.leaderNode) == n {
		w.leader, w.leaderEpoch = purge.Leader{}, 0
		w.endPromises()
	}
	return spend(&w.left.restarts)
}

// expandClients runs each operation at a node, after a fetch from any other node or none.
func (x *expansion) expandClients(n int) {
	from := x.from
	if from.left.ops == 0 && from.nodes[n].fetched.record == 0 || from.viewOf(n).isDrained(n) {
		return
	}
	if fetched := from.nodes[n].fetched; fetched.record != 0 {
		x.try(say("node %d abandons its batch", n), func(w *world) bool {
			w.nodes[n].fetched = fetch{}
			return true
		})
		x.expandOps(n, fetched)
		return
	}
	x.expandOps(n, fetch{})
	for other := range x.nodes {
		fetched := from.fetchFrom(other)
		if other == n || fetched.record == 0 || from.nodes[other].epoch != from.nodes[n].epoch {
			continue
		}
		x.expandOps(n, fetched)
		x.try(say("node %d fetches from node %d and pauses", n, other), func(w *world) bool {
			w.nodes[n].fetched = fetched
			return spend(&w.left.deviations)
		})
	}
}

// opTexts has the descriptions by kind, without and with a fetch, and without and with a delayed copy.
var opTexts = func() (texts [expire + 1][2][2]string) {
	for kind, verb := range [...]string{"sets", "deletes", "touches", "expires"} {
		for i, fetch := range [...]string{"", " after a fetch"} {
			text := "change %d: node %d " + verb + " the key" + fetch
			texts[kind][i] = [2]string{text, text + "; its copy to node %d is delayed"}
		}
	}
	return texts
}()

func (x *expansion) expandOps(n int, fetched fetch) {
	for _, kind := range x.alphabet {
		texts := &opTexts[kind][min(fetched.record, 1)]
		x.try(say(texts[0], int(x.from.numOps), n), func(w *world) bool { return w.applyOp(n, kind, fetched) })
		for to := range x.nodes {
			if to == n || x.from.left.deviations == 0 {
				continue
			}
			x.try(say(texts[1], int(x.from.numOps), n, to), func(w *world) bool {
				reason := causal.MergeHandoff
				if w.viewOf(n).members().has(to) {
					reason = causal.MergeWrite
				}
				return w.applyOp(n, kind, fetched) && w.delay(w.newMessage(n, to, w.recordAt(n, w.placeOf(n)), reason))
			})
		}
	}
}

// applyOp gives the change the lowest dot that the rules allow, as a node with a slow clock does.
func (w *world) applyOp(n int, kind opKind, fetched fetch) bool {
	node, p := &w.nodes[n], w.placeOf(n)
	if node.isFull && kind == set || !spend(&w.left.ops) {
		return false
	}
	if node.lastPlace != p {
		node.lastPlace = p
		node.forgetOwnWrites()
	}
	before := w.mergeFetched(n, fetched).get()
	counter := 1 + max(uint8(before.Seen.MaxCounter()), uint8(node.promised), node.completeSince)
	c := change{node: uint8(n), counter: counter, kind: kind, epoch: node.epoch}
	op, now := kind.opAt()
	env := causal.Env{
		Now: now, MaxValueLen: 1, Dot: c.dot(), Epoch: kv.Epoch(node.epoch), Flush: flushOf(w.viewOf(n)),
		CompleteSince: uint64(node.completeSince),
	}
	out, _ := env.Apply(*before, &op, nil)
	if !out.Changed {
		return false
	}
	w.recordChange(c, before, &out.Record)
	node.fetched = fetch{}
	node.lastDot, node.reserved = max(node.lastDot, counter), max(node.reserved, counter)
	w.writeRecord(n, p, intern(out.Record))
	return true
}

// expandSteps runs the rest of a procedure, and also interrupts it before each later step.
func (x *expansion) expandSteps(text string, n int, steps []purge.Step, p procedure) {
	first := int(*p.next(x.from))
	for stop := first + 1; stop <= len(steps); stop++ {
		isComplete := stop == len(steps)
		if !isComplete && x.from.left.deviations == 0 {
			continue
		}
		x.try(say(text, n, first, stop-1), func(w *world) bool {
			*p.next(w) = 0
			for _, step := range steps[first:stop] {
				if !p.run(w, step) {
					return isComplete // The earlier steps have had their effect
				}
			}
			if isComplete {
				p.end(w)
				return true
			}
			*p.next(w) = uint8(stop)
			return spend(&w.left.deviations)
		})
	}
}

type procedure struct {
	next func(*world) *uint8 // Returns the node's index into the steps
	run  func(*world, purge.Step) bool
	end  func(*world) // Follows the last step
}

var promiseSteps, dropSteps = purge.PromiseSteps(), purge.DropSteps()

// runStep executes one step of a promise or a drop, and reports whether it has succeeded.
func (w *world) runStep(n int, step purge.Step) bool {
	node := &w.nodes[n]
	switch step {
	case purge.ReserveDots:
		node.reserved = max(node.reserved, uint8(w.promises.target))
	case purge.RejectOldWrites:
		node.promised = max(node.promised, w.promises.target)
	case purge.AwaitBatches:
		return node.fetched.record == 0 && node.delivered == 0
	case purge.CheckFormerCopy:
		return !w.hasFormerCopy(n)
	case purge.CheckHints:
		return w.recordAt(n, hintStore) == 0
	case purge.SyncStore:
		w.sync(n, mainStore)
	case purge.SyncHints:
		w.sync(n, hintStore)
	case purge.HandOffCopy: // expandDrop also tries a replica that confirms the record
		r := w.recordAt(n, mainStore)
		return r == 0 || w.receive(hintStore, message{record: r, to: uint8(n), reason: uint8(causal.MergeRepair)})
	case purge.DeleteCopy:
		if w.placeOf(n) == mainStore || w.viewOf(n).changed != node.dropEpoch {
			return false
		}
		node.droppedIn, node.dropEpoch = node.dropEpoch, 0
		node.forgetOwnWrites()
		w.write(n, mainStore, contents{})
	}
	return true
}

// expandDrop runs a drop in which one replica confirms the record, or none.
func (x *expansion) expandDrop(n int) {
	if !x.from.hasFormerCopy(n) && x.from.nodes[n].dropStep == 0 {
		return
	}
	stored := x.from.recordAt(n, mainStore)
	for to := range x.nodes {
		isDelivered := to != n
		if isDelivered && (stored == 0 || !x.from.viewOf(n).members().has(to)) {
			continue
		}
		run := func(w *world, step purge.Step) bool {
			if step == dropSteps[0] {
				w.nodes[n].dropEpoch = w.viewOf(n).changed
			}
			if step == purge.HandOffCopy && isDelivered && w.deliver(w.newMessage(n, to, stored, causal.MergeHandoff)) {
				return true
			}
			isDone := w.runStep(n, step)
			if !isDone {
				w.nodes[n].dropEpoch = 0
			}
			return isDone
		}
		next := func(w *world) *uint8 { return &w.nodes[n].dropStep }
		x.expandSteps("node %d runs steps %d to %d of a drop", n, dropSteps, procedure{next, run, func(*world) {}})
	}
}

// expandPromise lets a node respond to the leader. A denial is like a delay, because the leader asks again.
func (x *expansion) expandPromise(n int) {
	round, node := x.from.promises, &x.from.nodes[n]
	hasEpoch := node.epoch == round.epoch || node.promiseStep != 0
	if round.epoch == 0 || !hasEpoch || round.granted.has(n) {
		return
	}
	x.expandSteps("node %d runs steps %d to %d of a promise", n, promiseSteps, procedure{
		next: func(w *world) *uint8 { return &w.nodes[n].promiseStep },
		run:  func(w *world, step purge.Step) bool { return w.runStep(n, step) },
		end:  func(w *world) { w.grant(n) },
	})
}

func (w *world) grant(n int) {
	round := &w.promises
	round.granted |= only(n)
	round.processes[n] = w.nodes[n].process
	top := w.topologies[round.epoch]
	if round.granted != top.cluster {
		return
	}
	next := purge.Round{Placement: kv.Epoch(top.changed), Watermark: round.target.watermark()}
	for i, process := range round.processes {
		next.Promisers = next.Promisers.With(kv.NodeID(i+1), uint64(process))
	}
	if confirmed := w.leader.OnPromised(next); confirmed != (kv.Watermark{}) {
		w.announced = announcement{round.epoch, mark(confirmed.Counter), top.current}
	}
	w.leaderEpoch = round.epoch
	w.endPromises()
}

func (w *world) endPromises() {
	w.promises = promises{}
	for n := range w.nodes {
		w.nodes[n].promiseStep = 0
	}
}

// expandLeader starts a round for the highest dot so far, or reports a comparison. Like the real leader, it needs a
// reason to purge.
func (x *expansion) expandLeader() {
	from := x.from
	for n := range x.nodes {
		view, epoch := from.viewOf(n), from.nodes[n].epoch
		if view.joining != 0 || view.current.first() != n || epoch < max(from.leaderEpoch, from.promises.epoch) {
			continue
		}
		hasRound := int(from.leaderNode) == n && !from.leader.NeedsPromises(kv.Epoch(view.changed))
		if hasRound && from.areReplicasEqual(n) {
			x.try(say("node %d finds the replicas identical", n), func(w *world) bool {
				w.leader.OnCompared()
				return true
			})
		}
		if !hasRound && from.promises.epoch != epoch && from.hasGarbage(n) {
			x.try(say("node %d requests promises", n), func(w *world) bool { return w.requestPromises(n) })
		}
	}
}

func (w *world) hasGarbage(n int) bool {
	for _, v := range w.recordAt(n, mainStore).get().Versions {
		if v.Tombstone || flushOf(w.viewOf(n)).Hides(&v) {
			return true
		}
	}
	return false
}

func (w *world) requestPromises(n int) bool {
	if int(w.leaderNode) != n {
		w.leader, w.leaderNode = purge.Leader{}, uint8(n)
	}
	w.endPromises()
	w.promises.epoch = w.nodes[n].epoch
	for _, c := range w.ops {
		w.promises.target = max(w.promises.target, mark(c.counter))
	}
	return true
}

func (w *world) areReplicasEqual(leader int) bool {
	for n := range w.nodes {
		isEqual := w.nodes[n].epoch == w.nodes[leader].epoch && w.recordAt(n, mainStore).digest() == w.recordAt(leader, mainStore).digest()
		if w.viewOf(leader).current.has(n) && !isEqual {
			return false
		}
	}
	return true
}

func (x *expansion) expandHandoff(n int) {
	from := x.from
	if from.nodes[n].delivered != 0 {
		x.try(say("node %d deletes the delivered hint, unless it has changed", n), func(w *world) bool { return w.deleteHint(n) })
		return
	}
	hint := from.recordAt(n, hintStore)
	for to := range x.nodes {
		if hint == 0 || !from.viewOf(n).members().has(to) {
			continue
		}
		m := from.newMessage(n, to, hint, causal.MergeHandoff)
		send := func(w *world) bool {
			w.nodes[n].delivered = hint
			return w.deliver(m)
		}
		x.try(say("node %d hands its hint off to node %d", n, to), func(w *world) bool { return send(w) && w.deleteHint(n) })
		if from.left.deviations > 0 {
			x.try(say("node %d sends its hint to node %d and pauses", n, to), func(w *world) bool {
				return send(w) && spend(&w.left.deviations)
			})
			x.try(say("a hint from node %d to node %d is delayed", n, to), func(w *world) bool { return w.delay(m) })
		}
	}
}

func (w *world) deleteHint(n int) bool {
	node := &w.nodes[n]
	if w.recordAt(n, hintStore).digest() == node.delivered.digest() {
		node.forgetOwnWrites()
		w.writeRecord(n, hintStore, 0)
	}
	node.delivered = 0
	return true
}

// expandReplica runs the sweeper, repair and migration of a node.
func (x *expansion) expandReplica(n int) {
	from := x.from
	view, epoch, stored := from.viewOf(n), from.nodes[n].epoch, from.recordAt(n, mainStore)
	if !view.members().has(n) {
		return
	}
	if a := from.announced; a.to.has(n) && a.epoch == epoch {
		x.try(say("node %d stores the watermark", n), func(w *world) bool {
			w.raiseWatermark(n, a.watermark)
			if w.announced.to &^= only(n); w.announced.to == 0 {
				w.announced = announcement{}
			}
			return true
		})
	}
	if remaining, isChanged := from.purged(n); isChanged && stored != 0 {
		x.try(say("node %d purges", n), func(w *world) bool {
			w.writeRecord(n, mainStore, remaining)
			return true
		})
	}
	for other := range x.nodes {
		if other != n && view.members().has(other) && from.nodes[other].epoch == epoch {
			x.expandRepair(n, other)
		}
	}
}

func (x *expansion) expandRepair(n, other int) {
	from := x.from
	view, own, theirs := from.viewOf(n), from.recordAt(n, mainStore), from.recordAt(other, mainStore)
	if own.digest() != theirs.digest() {
		if merged := from.mergeFetched(n, from.fetchFrom(other)); merged != 0 && merged != own && theirs != 0 && !from.nodes[n].isFull {
			x.try(say("node %d merges the record of node %d", n, other), func(w *world) bool {
				w.writeRecord(n, mainStore, merged)
				return true
			})
		}
		if own != 0 {
			m := from.newMessage(n, other, own, causal.MergeRepair)
			x.try(say("node %d repairs node %d", n, other), func(w *world) bool { return w.deliver(m) })
			x.try(say("a repair from node %d to node %d is delayed", n, other), func(w *world) bool { return w.delay(m) })
		}
	}
	isTransfer := view.current.has(n) && (view.joining &^ view.current).has(other) && view.changed == from.newest().changed
	if isTransfer && !from.isCopied {
		x.try(say("node %d transfers the bucket to node %d", n, other), func(w *world) bool {
			if own != 0 && !w.deliver(w.newMessage(n, other, own, causal.MergeRepair)) {
				return false
			}
			w.sync(other, mainStore)
			w.raiseWatermark(other, w.nodes[n].disks[mainStore].applied.watermark)
			w.isCopied = true
			return true
		})
	}
}

func (x *expansion) expandManagers() {
	top := x.from.newest()
	if x.from.epoch+1 == maxTopologies {
		return
	}
	if x.from.left.flushes > 0 {
		x.try(say("the managers flush the key"), func(w *world) bool {
			next := top
			next.flushed = w.epoch + 1
			return w.publish(next) && spend(&w.left.flushes)
		})
	}
	if top.joining != 0 {
		x.try(say("the managers cancel the job"), func(w *world) bool { return w.place(top.current, 0, 0) })
		if x.from.isCopied {
			x.try(say("the managers end the job"), func(w *world) bool { return w.place(top.joining, 0, top.leaving) })
		}
		return
	}
	for n := range x.nodes {
		if top.current.has(n) && x.from.left.jobs > 0 {
			x.expandJobs(n)
		}
		if top.cluster.has(n) && top.isDrained(n) && x.from.nodes[n].epoch >= top.changed {
			x.try(say("the managers remove node %d", n), func(w *world) bool {
				next := top
				next.cluster &^= only(n)
				return !purge.HasUnsentWrites(func(check purge.Step) bool { return w.runStep(n, check) }) && w.publish(next)
			})
		}
	}
}

// expandJobs detaches a replica. Its successor must have dropped an earlier copy.
func (x *expansion) expandJobs(n int) {
	top := x.from.newest()
	for to := range x.nodes {
		hasDropped := x.from.nodes[to].epoch >= top.changed && !x.from.hasFormerCopy(to)
		if top.cluster.has(to) && !top.current.has(to) && hasDropped {
			x.try(say("the managers start to replace node %d with node %d", n, to), func(w *world) bool {
				return w.place(top.current, top.current&^only(n)|only(to), only(n)) && spend(&w.left.jobs)
			})
		}
	}
}

func (w *world) place(current, joining, leaving nodeSet) bool {
	next := w.newest()
	next.changed, next.current, next.joining, next.leaving = w.epoch+1, current, joining, leaving
	w.isCopied = false
	return w.publish(next)
}

func (w *world) publish(next topology) bool {
	w.epoch++
	w.topologies[w.epoch] = next
	return true
}
