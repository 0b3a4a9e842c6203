package round_test

import (
	"math/bits"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/round"
)

// This file stands for the coordinator. It executes actions and reports events, and decides nothing.

// actor is a client with its coordinator's state for the client's current operations.
type actor struct {
	client
	operation // Zero unless isBusy
	// saved holds each task's result in the first savedCount attempts.
	saved [round.MaxAttempts][maxRoundSize]result
}

type client struct {
	node   int
	script [maxScript]opKind // The remaining operations, followed by zeros
	isBusy bool
	// roundSize, if above 1, is the number of operations that the client starts together. They share a round.
	roundSize uint8
}

type operation struct {
	tasks [maxRoundSize]task

	isDirectRead bool
	read         round.Read
	round        round.Round
	tally        round.Tally
	// isDecided means that the tally is waiting for the driver.
	isDecided   bool
	mayBePurged bool

	local      item
	responses  [maxNodes]item // By member
	proposal   item
	savedCount int
}

// beliefs supplies the inputs of a round that safety must not depend on.
type beliefs interface {
	beliefs(view *round.View) round.Beliefs
	mayHaveRival() bool
}

// optimist believes that all nodes are healthy and that it has no rival. It therefore takes every shortcut.
type optimist struct{}

func (optimist) beliefs(view *round.View) round.Beliefs {
	return round.Beliefs{Live: view.AllMembers()}
}

func (optimist) mayHaveRival() bool { return false }

// skewedClocks is an optimist whose clock is ahead of the clocks of all nodes with lower IDs.
type skewedClocks struct{ optimist }

func (s skewedClocks) beliefs(view *round.View) round.Beliefs {
	beliefs := s.optimist.beliefs(view)
	if view.Self >= 0 {
		id := view.Route.Members[view.Self]
		beliefs.ClockCounter = uint64(id) * 16 * kv.Stride
	}
	return beliefs
}

// startOperation starts the next operations of a client's script.
func (w *world) startOperation(i int) {
	a := &w.actors[i]
	a.isBusy = true
	count := 0
	for ; count < max(int(a.roundSize), 1) && a.script[count] != 0; count++ {
		kind := a.script[count]
		position := w.history.start(kind)
		id := w.history.ops[position].id
		a.tasks[count] = task{position: int8(position), kind: kind, id: uint8(id), isWaiting: true}
	}
	if w.isCache && slices.Contains(a.script[:count], opSet) {
		w.history.allowEviction(count)
	}
	copy(a.script[:], a.script[count:])
	clear(a.script[maxScript-count:])
	if count == 1 && a.tasks[0].kind == opRead {
		w.startDirectRead(i)
	} else {
		w.runRound(i)
	}
}

// startCopy starts the round with which a node transfers the key to the joining set.
func (w *world) startCopy(node int) {
	a := &w.actors[copier]
	a.client = client{node: node, isBusy: true}
	a.tasks[0] = task{position: -1, kind: opRead, isWaiting: true}
	w.runRound(copier)
}

// endOperation makes an actor idle. Operations without an outcome stay in doubt.
func (w *world) endOperation(i int) {
	a := &w.actors[i]
	w.forgetMessages(i)
	a.isBusy = false
	a.operation = operation{}
}

// runRound executes the actions of a round until it must wait.
func (w *world) runRound(i int) {
	for w.executeAction(i) {
	}
}

// executeAction reports whether the round can continue at once.
func (w *world) executeAction(i int) bool {
	a := &w.actors[i]
	r := &a.round
	needsTasks := r.Action() == round.Apply || r.Action() == round.Restore
	if needsTasks && a.countTasks() == 0 {
		r.Abort()
	}
	switch r.Action() {
	case round.LoadView:
		w.loadView(a)
	case round.ReadLocal:
		a.mayBePurged = false
		return w.readLocal(i)
	case round.Apply:
		a.apply()
	case round.AcquireTurn: // Coordinators always compete
		r.OnTurn(w.beliefs.mayHaveRival())
	case round.PromiseLocally:
		r.OnLocalPromise(w.promiseIfAbsent(a.node, r.View().Route.Epoch, r.Request().Ballot))
	case round.Confirm, round.Prepare, round.Offer, round.Accept:
		w.forgetMessages(i)
		a.tally = r.StartTally()
		a.responses = [maxNodes]item{}
		w.sendRequests(i)
		return false
	case round.CompleteAccept, round.Await:
		return w.resumePhase(i)
	case round.AcceptAlone:
		w.sendRequests(i)
		return false
	case round.Save:
		a.save()
	case round.Restore:
		a.restore()
	case round.Retry, round.BackOff:
		return w.retry(i)
	case round.Finish:
		w.finishRound(i)
		return false
	}
	return true
}

func (w *world) loadView(a *actor) {
	view := w.view(a.node)
	beliefs := w.beliefs.beliefs(view)
	a.round.OnView(view, &beliefs)
}

func (w *world) readLocal(i int) bool {
	a := &w.actors[i]
	view := a.round.View()
	if view.Self < 0 {
		w.onLocalRecord(i, &message{response: round.Response{Status: round.Failed}})
		return true
	}
	w.addMessage(&message{
		actor:      i,
		from:       a.node,
		to:         a.node,
		action:     round.ReadLocal,
		epoch:      view.Route.Epoch,
		wantsValue: a.needsValue() || !a.round.MayOmitValue(),
	})
	return false
}

func (w *world) onLocalRecord(i int, m *message) {
	a := &w.actors[i]
	a.local = m.item
	ops := round.Operations{Count: a.countTasks(), Replicates: i == copier}
	if ops.Count == 0 {
		a.round.Abort()
		return
	}
	a.round.OnLocalRecord(&m.response, ops, w.nodes[a.node].memory)
}

// loadBase returns what clients see of the round's base.
func (a *actor) loadBase() item {
	base := a.local
	if member := a.round.Base(); member != round.LocalBase {
		base = a.responses[member]
	}
	if base.value == unread {
		base.value = a.local.value
	}
	return base
}

// sendRequests sends the messages of a round's action, first to its own replica.
func (w *world) sendRequests(i int) {
	a := &w.actors[i]
	view := a.round.View()
	m := message{actor: i, from: a.node, action: a.round.Action(), epoch: view.Route.Epoch, request: *a.round.Request()}
	m.request.To = 0
	switch m.action {
	case round.Confirm:
		m.wantsValue = m.request.WantsValue
	case round.Prepare:
	default:
		m.item = a.proposal
	}
	if m.action != round.Prepare && m.request.ValueOf != (round.Version{}) {
		m.item.value = unread
	}
	n := &w.nodes[a.node]
	n.reserved = max(n.reserved, m.request.Ballot.Counter())
	w.sendToMembers(&m, view, a.round.Request().To, 0)
}

func (w *world) sendToMembers(m *message, view *round.View, members, withValue quorum.Mask) {
	count := len(view.Route.Members)
	wantsValue := m.wantsValue
	for k := range count {
		m.member = (max(view.Self, 0) + k) % count
		if members.Has(m.member) {
			m.to = int(view.Route.Members[m.member]) - 1
			m.wantsValue = wantsValue || withValue.Has(m.member)
			w.addMessage(m)
		}
	}
}

func (w *world) resumePhase(i int) bool {
	a := &w.actors[i]
	examined := a.tally
	a.round.ResumeTally(&a.tally, &examined)
	if a.round.Action() == round.CompleteAccept {
		w.sendRequests(i)
	}
	a.isDecided = a.tally.IsDecided()
	return w.tryReportTally(i)
}

// tryReportTally passes a decided tally to the round. The coordinator calls its own replica in its own goroutine, so
// it cannot do that before the replica has executed the request.
func (w *world) tryReportTally(i int) bool {
	a := &w.actors[i]
	if !a.isDecided || w.hasLocalRequest(i) {
		return false
	}
	a.isDecided = false
	a.round.OnTally(&a.tally, a.mayBePurged)
	return true
}

func (w *world) hasLocalRequest(i int) bool {
	for k := range w.count {
		if m := &w.messages[k]; m.actor == i && m.isLocal() && !m.isResponse {
			return true
		}
	}
	return false
}

// retry leaves a round in its backoff until the scheduler wakes it.
func (w *world) retry(i int) bool {
	a := &w.actors[i]
	w.forgetMessages(i)
	a.tally = round.Tally{}
	a.responses = [maxNodes]item{}
	switch {
	case a.round.Tries() > w.maxTries || a.countTasks() == 0:
		a.round.Abort()
	case a.round.Action() == round.Retry:
		w.loadView(a)
	default:
		return false
	}
	return true
}

func (w *world) finishRound(i int) {
	a := &w.actors[i]
	w.nodes[a.node].memory.Merge(a.round.Memory())
	if w.hasOnlyDelays && a.round.Cause() == round.Superseded {
		w.violation = "a write is in doubt without a fault"
	}
	switch {
	case i != copier:
		w.reportOutcomes(a)
	case a.round.Outcome() == round.Succeeded:
		w.finishCopy(a.node)
	}
	w.endOperation(i)
}

// receive hands a response to its actor. Unless isPaused is set, the actor continues at once if it can.
func (w *world) receive(m *message, isPaused bool) {
	if m.actor == noActor {
		return
	}
	a := &w.actors[m.actor]
	visibility := &a.round.View().Visibility
	if a.isDirectRead {
		visibility = &a.read.Visibility
	}
	m.item.cas = visibility.VisibleCAS(&m.response.Record)
	if m.item.cas == 0 {
		m.item = item{}
	}
	switch m.action {
	case round.ReadLocal:
		w.onLocalRecord(m.actor, m)
		w.runRound(m.actor)
	case round.AcceptAlone:
		a.round.OnLocalAccept(&m.response)
		w.runRound(m.actor)
	default:
		a.responses[m.member] = m.item
		a.tally.Record(m.member, &m.response)
		a.isDecided = a.isDecided || a.tally.IsDecided()
		if !isPaused {
			w.resumeActor(m.actor, m.response.Status)
		}
	}
}

// resumeActor continues an actor whose tally may be decided. status is that of the last response.
func (w *world) resumeActor(i int, status round.Status) {
	a := &w.actors[i]
	switch {
	case a.isDirectRead && a.isDecided:
		w.continueDirectRead(i, status)
	case w.tryReportTally(i):
		w.runRound(i)
	}
}

// startDirectRead reads the value from the nearest replica, and versions from the next ones of a quorum.
func (w *world) startDirectRead(i int) {
	a := &w.actors[i]
	view := w.view(a.node)
	a.isDirectRead = true
	a.read = round.NewRead(view.Topology(), view.Route, w.key)
	a.tally = a.read.StartTally(0)
	var members, withValue quorum.Mask
	for k := 0; !view.Route.Write.IsMet(members); k++ {
		members = members.With((max(view.Self, 0) + k) % len(view.Route.Members))
		if k == 0 {
			withValue = members
		}
	}
	w.sendReads(i, members, withValue)
}

func (w *world) sendReads(i int, members, withValue quorum.Mask) {
	a := &w.actors[i]
	a.tally.AddReads(members, withValue)
	view := round.View{Route: a.read.Route, Self: -1}
	for member, id := range view.Route.Members {
		if int(id)-1 == a.node {
			view.Self = member
		}
	}
	w.sendToMembers(&message{actor: i, from: a.node, action: round.Confirm, epoch: view.Route.Epoch}, &view, members, withValue)
}

func (w *world) continueDirectRead(i int, status round.Status) {
	a := &w.actors[i]
	a.isDecided = false
	action := a.read.OnTally(&a.tally)
	if len(a.read.Route.Members) == 1 && action != round.ApplyRead {
		action = a.read.OnSoleResponse(status)
	}
	switch action {
	case round.ReadMore:
		unsent := a.tally.Unsent()
		w.sendReads(i, unsent, quorum.Mask(0).With(bits.TrailingZeros64(uint64(unsent))))
	case round.ApplyRead:
		w.endDirectRead(i, succeeded, a.responses[a.tally.Holder()].read())
	case round.FailRead:
		w.endDirectRead(i, notApplied, result{})
	default:
		w.forgetMessages(i)
		a.operation = operation{tasks: a.tasks}
		if w.hasRound(a.node, i) { // A node runs one round per key. The coordinator would queue the read.
			w.endDirectRead(i, notApplied, result{})
			return
		}
		w.runRound(i)
	}
}

func (w *world) endDirectRead(i int, outcome outcome, res result) {
	w.history.finish(int(w.actors[i].tasks[0].position), outcome, res)
	w.endOperation(i)
}

// hasRound reports whether an actor other than the given one runs a round on a node.
func (w *world) hasRound(node, except int) bool {
	for i := range w.actors {
		if a := &w.actors[i]; i != except && a.isBusy && a.node == node && !a.isDirectRead {
			return true
		}
	}
	return false
}
