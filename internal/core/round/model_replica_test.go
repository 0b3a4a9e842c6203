package round_test

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/round"
)

// This file stands for replica.Local and its store.

// storedState returns the acceptor's state without its promise in memory.
func (n *node) storedState() register.State {
	if n.stored.Accepted == 0 {
		return n.stored.WithMinBallot(n.minBallot)
	}
	return n.stored.State
}

func (n *node) state() register.State { return n.storedState().WithVolatilePromise(n.volatilePromise) }

func (n *node) sync() { n.durable = n.stored }

func (r *record) describe() round.Record {
	return round.Record{Ballot: r.Accepted, Epoch: r.Epoch, CAS: r.cas}
}

func (r *record) isTombstone() bool { return r.Accepted != 0 && r.cas == 0 }

func (r *record) hasVersion(v round.Version) bool { return r.cas != 0 && r.describe().Version == v }

// execute turns a request into its response. The caller syncs the replica before it delivers that.
func (w *world) execute(m *message) {
	m.isResponse = true
	view := w.view(m.to)
	switch {
	case view.Route.Epoch != m.epoch || view.Self < 0:
		m.response = round.Response{Status: round.Fenced, IsAhead: view.Route.Epoch > m.epoch}
	case m.isRead():
		w.nodes[m.to].read(m)
	case m.action == round.Prepare:
		w.prepare(m)
	default:
		w.accept(m)
	}
}

func (n *node) read(m *message) {
	m.response = round.Response{Record: n.stored.describe(), Promised: n.storedState().Promised}
	m.item = n.stored.item
	if !m.wantsValue && m.item.cas != 0 {
		m.item.value = unread
	}
}

func (w *world) prepare(m *message) {
	n := &w.nodes[m.to]
	next, ok := n.state().Prepare(m.request.Ballot)
	if !ok {
		m.response = round.Response{Status: round.Rejected, Promised: next.Promised}
		return
	}
	m.response = round.Response{Record: n.stored.describe(), Promised: n.stored.Promised, MinBallot: n.minBallot}
	m.item = n.stored.item
	if n.stored.hasVersion(m.request.ValueOf) {
		m.item.value = unread
	}
	if m.request.MayStayInMemory && n.tryPromiseInMemory(m.request.Ballot) {
		return
	}
	promised := n.stored
	promised.Promised = next.Promised
	w.write(m, promised)
}

func (n *node) tryPromiseInMemory(b kv.Ballot) bool {
	if n.stored != (record{}) || n.durable != n.stored {
		return false
	}
	n.volatilePromise = b
	n.reserved = max(n.reserved, b.Counter())
	return true
}

// promiseIfAbsent executes round.PromiseLocally.
func (w *world) promiseIfAbsent(i int, epoch kv.Epoch, b kv.Ballot) bool {
	n := &w.nodes[i]
	_, ok := n.state().Prepare(b)
	return ok && w.view(i).Route.Epoch == epoch && n.tryPromiseInMemory(b)
}

func (w *world) accept(m *message) {
	n := &w.nodes[m.to]
	request := &m.request
	old := n.state()
	next, ok := old.Accept(request.Ballot, request.NextBallot)
	if m.action == round.Offer || m.action == round.AcceptAlone {
		next, ok = old.AcceptOnto(request.Base, request.Ballot, request.NextBallot)
	}
	if !ok {
		m.response = round.Response{Status: round.Rejected, Promised: max(old.Promised, request.Ballot)}
		return
	}
	if old.Accepted == request.Ballot && (n.stored.cas != m.item.cas || n.stored.ttl != m.item.ttl) {
		w.violation = "one ballot has two values"
	}
	accepted := record{State: next, item: m.item}
	accepted.Epoch = m.epoch
	if request.ValueOf != (round.Version{}) && !w.supplyValue(m, &accepted) {
		m.response = round.Response{Status: round.ValueMissing}
		return
	}
	m.response = round.Response{}
	w.write(m, accepted)
}

// supplyValue completes an accept that omits its value. If the replica lacks the value, the sender's replica
// supplies it if it can. That stands for a repeated accept.
func (w *world) supplyValue(m *message, accepted *record) bool {
	own := &w.nodes[m.to].stored
	senders := &w.nodes[m.from].stored
	switch {
	case own.hasVersion(m.request.ValueOf):
		accepted.value = own.value
	case senders.hasVersion(m.request.ValueOf) || senders.hasVersion(accepted.describe().Version):
		accepted.value = senders.value
	default:
		return false
	}
	return true
}

// write stores a record, unless the disk is full.
func (w *world) write(m *message, next record) {
	n := &w.nodes[m.to]
	hasSpace := !n.isFull || next.isTombstone() || (m.request.UsesReserve && w.hasReserve)
	if !hasSpace {
		m.response = round.Response{Status: round.Full}
		return
	}
	n.stored = next
}

// purge removes a record, and raises the minimum ballot in the same write.
func (n *node) purge() {
	n.minBallot = max(n.minBallot, n.stored.Promised)
	n.stored = record{}
	n.sync()
}

// isGarbage reports whether a node may purge its record without asking the other replicas.
func (w *world) isGarbage(i int) bool {
	stored := &w.nodes[i].stored
	if *stored == (record{}) {
		return false
	}
	return stored.Accepted == 0 || w.view(i).IsFlushed(stored.Epoch)
}

// isPurgeConfirmed reports whether all replicas have agreed to the purge of a node's tombstone.
func (w *world) isPurgeConfirmed(i int) bool {
	c := &w.nodes[i].confirmed
	return c.tombstone != 0 && c.by == w.view(i).AllMembers()
}

// collectConfirmations records which replicas agree to the purge of each tombstone. A confirmation stays valid
// whatever its sender does afterwards, so the replicas may agree at different times.
func (w *world) collectConfirmations() {
	for i := range w.size {
		n := &w.nodes[i]
		route := w.view(i).Route
		mayPurge := w.remaining.sweeps > 0 && n.stored.isTombstone() && !route.Migrating && w.view(i).Self >= 0
		if !mayPurge {
			n.confirmed = confirmations{}
			continue
		}
		if n.confirmed.tombstone != n.stored.Accepted || n.confirmed.epoch != route.Epoch {
			n.confirmed = confirmations{tombstone: n.stored.Accepted, epoch: route.Epoch}
		}
		for member, id := range route.Members {
			if !n.confirmed.by.Has(member) && w.confirmPurge(int(id)-1, &n.confirmed) {
				n.confirmed.by = n.confirmed.by.With(member)
			}
		}
	}
}

func (w *world) confirmPurge(i int, c *confirmations) bool {
	n := &w.nodes[i]
	if w.view(i).Route.Epoch != c.epoch || !n.storedState().ConfirmsPurge(c.tombstone) {
		return false
	}
	n.sync()
	for j := range w.actors {
		if a := &w.actors[j]; a.isBusy && a.node == i {
			a.mayBePurged = true
		}
	}
	return true
}

// findRepair returns a chosen record that node i lacks and would accept. Repair observes stored promises only.
func (w *world) findRepair(i int) (copied record, ok bool) {
	view := w.view(i)
	if view.Self < 0 || view.Route.Migrating || w.nodes[i].isFull {
		return copied, false
	}
	stored := w.nodes[i].storedState()
	for _, id := range view.Route.Members {
		copied = w.nodes[id-1].durable
		next, isAllowed := stored.Accept(copied.Accepted, 0)
		isNeeded := copied.IsNewerThan(stored.Epoch, stored.Accepted) && !view.IsFlushed(copied.Epoch)
		if isAllowed && isNeeded && view.Route.IsChosen(copied.Epoch, w.findHolders(view, copied.Accepted)) {
			copied.Promised = next.Promised
			return copied, true
		}
	}
	return copied, false
}

// findHolders returns the members that are in the epoch of a view, and durably hold a ballot.
func (w *world) findHolders(view *round.View, b kv.Ballot) (holders quorum.Mask) {
	for member, id := range view.Route.Members {
		if w.nodes[id-1].durable.Accepted == b && w.view(int(id)-1).Route.Epoch == view.Route.Epoch {
			holders = holders.With(member)
		}
	}
	return holders
}

// restart loses what a node has only in memory, including its operations.
func (w *world) restart(i int, losesUnsynced bool) {
	n := &w.nodes[i]
	if losesUnsynced {
		n.stored = n.durable
	}
	n.sync()
	n.volatilePromise = register.Ceiling(n.reserved)
	n.memory = round.NewMemory(n.reserved)
	n.confirmed = confirmations{}
	for j := range w.actors {
		if a := &w.actors[j]; a.isBusy && a.node == i {
			w.endOperation(j)
		}
	}
	for k := w.count - 1; k >= 0; k-- {
		switch m := &w.messages[k]; {
		case m.to != i:
		case m.isLocal():
			w.takeMessage(k)
		case m.isResponse:
			m.isLost = true
		}
	}
}
