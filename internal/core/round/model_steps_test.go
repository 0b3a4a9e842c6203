package round_test

import (
	"fmt"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/round"
)

// Messages are delivered in the order in which they were sent, until none is left. The world is then idle, and the
// scheduler may start any operation or background event. It can also deviate from that order, and the search bounds
// how often it does. Any interleaving is a schedule with enough deviations.

// step is one choice of the scheduler.
type step struct {
	kind stepKind
	// target is the index of a message, an actor or a node.
	target int
}

type stepKind uint8

const (
	// These steps concern the oldest message that is not held. All but the first are deviations.
	deliver         stepKind = iota // The replica executes the request, and its sender gets the response
	holdRequest                     // The request is delayed
	holdResponse                    // The request is executed, but its fsync and its response are delayed
	holdAll                         // All requests of the sender are delayed
	refuse                          // The replica is unreachable or corrupt, and the sender knows
	deliverToPaused                 // Like deliver, but the sender is slow to handle the responses

	// These steps are possible in an idle world.
	startOp    // A client starts its next operation
	wake       // An actor's backoff or pause ends
	release    // A held message arrives
	timeOut    // An actor stops waiting for a held message; a request may still arrive
	abandon    // A client stops waiting for one operation of a round; the target is actor*maxRoundSize + task
	publish    // All nodes adopt the newest topology, or else the next one
	learnOnly  // Only one node does; a deviation
	learnRest  // All but one do; a deviation
	stayBehind // Like learnRest, for a node that is already behind
	copyKey    // A node starts to transfer the key to the joining set
	sweep      // A node purges its record
	sweepAll   // A node purges its tombstone, and makes the other replicas do so
	purgeKey   // A node purges another key of the bucket
	repair     // A node gets a chosen record that it lacks
	restart    // A node's process restarts
	losePower  // A node restarts without its unsynced write
	fillDisks  // The disks of all nodes but the first become full
)

var stepNames = [...]string{
	"deliver", "holdRequest", "holdResponse", "holdAll", "refuse", "deliverToPaused", "startOp", "wake", "release", "timeOut",
	"abandon", "publish", "learnOnly", "learnRest", "stayBehind",
	"copyKey", "sweep", "sweepAll", "purgeKey", "repair", "restart", "losePower", "fillDisks",
}

func (s step) isDeviation() bool {
	return (s.kind >= holdRequest && s.kind <= deliverToPaused) || s.kind == learnOnly || s.kind == learnRest
}

// events limits the background events of an execution.
type events struct {
	sweeps, otherPurges, repairs, restarts, fills, abandons int
}

// nextMessage returns the index of the oldest message that is not held, or -1 if the world is idle.
func (w *world) nextMessage() int {
	for i := range w.count {
		if !w.messages[i].isHeld {
			return i
		}
	}
	return -1
}

// appendDeviations appends the alternatives to the delivery of message i.
func (w *world) appendDeviations(steps []step, i int) []step {
	m := &w.messages[i]
	if m.action != round.ReadLocal { // A delayed local read is like a later start of the operation
		steps = append(steps, step{holdRequest, i})
	}
	if m.actor == noActor {
		return steps
	}
	steps = append(steps, step{holdResponse, i})
	if i+1 < w.count && !w.messages[i+1].isHeld {
		steps = append(steps, step{holdAll, i})
	}
	if !w.hasOnlyDelays {
		steps = append(steps, step{refuse, i})
	}
	return steps
}

// appendIdleSteps appends the steps that are possible in an idle world.
func (w *world) appendIdleSteps(steps []step) []step {
	for i := range w.actors {
		a := &w.actors[i]
		isPaused := a.isDecided && !w.hasLocalRequest(i)
		switch {
		case !a.isBusy && a.script[0] != 0 && !w.hasRound(a.node, i):
			steps = append(steps, step{startOp, i})
		case a.isBusy && (isPaused || a.round.Action() == round.BackOff):
			steps = append(steps, step{wake, i})
		}
		if w.remaining.abandons > 0 && i != copier && !a.isDirectRead {
			steps = a.appendAbandonSteps(steps, i)
		}
	}
	for i := range w.count {
		m := &w.messages[i]
		if !m.isLost {
			steps = append(steps, step{release, i})
		}
		if m.actor != noActor && !m.isLocal() && !w.hasOnlyDelays {
			steps = append(steps, step{timeOut, i})
		}
	}
	steps = w.appendTopologySteps(steps)
	for i := range w.size {
		steps = w.appendNodeSteps(steps, i)
	}
	if w.remaining.fills > 0 {
		steps = append(steps, step{kind: fillDisks})
	}
	return steps
}

func (a *actor) appendAbandonSteps(steps []step, i int) []step {
	for k := range a.tasks {
		if a.tasks[k].isWaiting {
			steps = append(steps, step{abandon, i*maxRoundSize + k})
		}
	}
	return steps
}

func (w *world) appendTopologySteps(steps []step) []step {
	if w.informed(w.published) != quorum.FirstN(w.size) || w.canAdvance() {
		steps = append(steps, step{kind: publish})
	}
	if w.learnsAtOnce {
		return steps
	}
	for i := range w.size {
		if w.canAdvance() || w.nodes[i].topology < w.published {
			steps = append(steps, step{learnOnly, i})
		}
		switch {
		case !w.canAdvance():
		case w.nodes[i].topology < w.published:
			steps = append(steps, step{stayBehind, i})
		case w.size > 2: // With two nodes, learnOnly is the same
			steps = append(steps, step{learnRest, i})
		}
	}
	return steps
}

func (w *world) appendNodeSteps(steps []step, i int) []step {
	n := &w.nodes[i]
	if w.needsCopy(i) {
		steps = append(steps, step{copyKey, i})
	}
	if w.remaining.sweeps > 0 && w.view(i).Self >= 0 && (w.isGarbage(i) || w.isPurgeConfirmed(i)) {
		steps = append(steps, step{sweep, i})
	}
	if w.remaining.sweeps > 0 && w.isPurgeConfirmed(i) {
		steps = append(steps, step{sweepAll, i})
	}
	if w.remaining.otherPurges > 0 && n.stored.Accepted == 0 && n.minBallot < w.highestPromise() {
		steps = append(steps, step{purgeKey, i})
	}
	if w.remaining.repairs > 0 {
		if _, ok := w.findRepair(i); ok {
			steps = append(steps, step{repair, i})
		}
	}
	if w.remaining.restarts > 0 {
		steps = append(steps, step{restart, i})
	}
	if w.remaining.restarts > 0 && n.stored != n.durable {
		steps = append(steps, step{losePower, i})
	}
	return steps
}

func (w *world) take(s step) {
	switch s.kind {
	case deliver, release, deliverToPaused:
		w.deliver(s.target, s.kind == deliverToPaused)
	case holdRequest:
		w.messages[s.target].isHeld = true
	case holdResponse:
		w.execute(&w.messages[s.target])
		w.messages[s.target].isHeld = true
	case holdAll:
		for i := s.target; i < w.count; i++ {
			w.messages[i].isHeld = true
		}
	case refuse:
		m := w.takeMessage(s.target)
		m.response = round.Response{Status: round.Failed}
		w.receive(&m, false)
	case timeOut:
		w.timeOut(s.target)
	case startOp:
		w.startOperation(s.target)
	case wake:
		w.wake(s.target)
	case abandon:
		w.remaining.abandons--
		a := &w.actors[s.target/maxRoundSize]
		w.abandon(a, &a.tasks[s.target%maxRoundSize])
	case publish, learnOnly, learnRest, stayBehind:
		w.spreadTopology(s)
	case copyKey:
		w.copyKey(s.target)
	default:
		w.runEvent(s)
	}
}

func (w *world) deliver(i int, isPaused bool) {
	m := w.takeMessage(i)
	if !m.isResponse {
		w.execute(&m)
	}
	mayBeUnsynced := m.action == round.ReadLocal && !w.actors[m.actor].round.NeedsDurableRead()
	if m.response.Status == round.OK && !mayBeUnsynced {
		w.nodes[m.to].sync()
	}
	w.receive(&m, isPaused)
}

func (w *world) timeOut(i int) {
	m := w.messages[i]
	if m.isResponse || m.isRead() {
		w.takeMessage(i)
	} else {
		w.messages[i].actor = noActor
		w.messages[i].member = 0
	}
	m.response = round.Response{Status: round.Unknown}
	w.receive(&m, false)
}

func (w *world) wake(i int) {
	a := &w.actors[i]
	if a.isDecided {
		w.resumeActor(i, round.Unknown)
		return
	}
	w.loadView(a)
	w.runRound(i)
}

func (w *world) runEvent(s step) {
	n := &w.nodes[s.target]
	switch s.kind {
	case sweep:
		w.remaining.sweeps--
		n.purge()
	case sweepAll:
		w.remaining.sweeps--
		w.purgeEverywhere(n.confirmed)
	case purgeKey:
		w.remaining.otherPurges--
		n.minBallot = w.highestPromise()
	case repair:
		w.remaining.repairs--
		n.stored, _ = w.findRepair(s.target)
		n.sync()
	case restart, losePower:
		w.remaining.restarts--
		w.restart(s.target, s.kind == losePower)
	case fillDisks:
		w.remaining.fills--
		for i := min(1, w.size-1); i < w.size; i++ {
			w.nodes[i].isFull = true
		}
	}
}

func (w *world) purgeEverywhere(c confirmations) {
	for i := range w.size {
		if n := &w.nodes[i]; n.stored.Accepted == c.tombstone && w.view(i).Route.Epoch == c.epoch {
			n.purge()
		}
	}
}

func (w *world) highestPromise() (b kv.Ballot) {
	for i := range w.size {
		b = max(b, w.nodes[i].stored.Promised)
	}
	return b
}

// informed returns the nodes that have a topology or a later one.
func (w *world) informed(topology int) (nodes quorum.Mask) {
	for i := range w.size {
		if w.nodes[i].topology >= topology {
			nodes = nodes.With(i)
		}
	}
	return nodes
}

// canAdvance reports whether the managers may decide the next topology.
func (w *world) canAdvance() bool {
	if w.published+1 == len(w.topologies) || w.flushOp != 0 {
		return false
	}
	current := &w.topologies[w.published]
	switch w.topologies[w.published+1].change {
	case switchReads:
		return current.isCopied[w.copied]
	case releaseOld:
		return current.canRelease[w.informed(w.published)]
	}
	return true
}

func (w *world) spreadTopology(s step) {
	learners := quorum.FirstN(w.size)
	switch s.kind {
	case learnOnly:
		learners = quorum.Mask(0).With(s.target)
	case learnRest, stayBehind:
		learners &^= quorum.Mask(0).With(s.target)
	}
	if learners&^w.informed(w.published) == 0 || s.kind == learnRest || s.kind == stayBehind {
		w.published++
		if w.topologies[w.published].change == flushAll {
			w.flushOp = w.history.start(opFlush) + 1
		}
	}
	for i := range w.size {
		if learners.Has(i) {
			w.nodes[i].topology = w.published
		}
	}
	if w.flushOp != 0 && w.topologies[w.published].isFenced[w.informed(w.published)] {
		w.history.finish(w.flushOp-1, succeeded, result{})
		w.flushOp = 0
	}
}

// needsCopy reports whether node i is an old replica that may now transfer the key.
func (w *world) needsCopy(i int) bool {
	view := w.view(i)
	isSender := view.Route.Joining && view.Self >= 0 && view.Route.Write.Current.Members.Has(view.Self)
	newest := &w.topologies[w.published]
	isNeeded := !w.copied.Has(i) && newest.views[i].Route.Joining && !newest.isCopied[w.copied]
	canStart := !w.actors[copier].isBusy && !w.hasRound(i, copier) && w.nodes[i].copies < maxCopies
	return isSender && isNeeded && canStart
}

// maxCopies limits a node's tries to transfer the key, so that every execution ends.
const maxCopies = 2

func (w *world) copyKey(i int) {
	w.nodes[i].copies++
	if w.nodes[i].stored.Accepted == 0 || w.isGarbage(i) {
		w.finishCopy(i)
	} else {
		w.startCopy(i)
	}
}

// finishCopy passes a sender's minimum ballot, which covers its flushed record, to a quorum of the joining set.
func (w *world) finishCopy(i int) {
	n := &w.nodes[i]
	route := w.view(i).Route
	if !route.Joining {
		return
	}
	if w.isGarbage(i) && n.stored.Accepted != 0 {
		n.minBallot = max(n.minBallot, n.stored.Promised)
	}
	remaining := route.Write.Joining.Required
	for member, id := range route.Members {
		if route.Write.Joining.Members.Has(member) && remaining > 0 {
			w.nodes[id-1].minBallot = max(w.nodes[id-1].minBallot, n.minBallot)
			remaining--
		}
	}
	w.copied = w.copied.With(i)
}

// becomeIdle does what needs no choice in an idle world. It also drops the requests that can have no effect, so that
// equivalent worlds are equal.
func (w *world) becomeIdle() {
	w.collectConfirmations()
	for i := w.count - 1; i >= 0; i-- {
		m := &w.messages[i]
		if m.actor != noActor {
			continue
		}
		state := w.nodes[m.to].durable.State
		isOutbid := m.request.Ballot < state.Promised && !state.IsReservedFor(m.request.Ballot)
		if isOutbid || m.epoch < w.view(m.to).Route.Epoch {
			w.takeMessage(i)
		}
	}
}

// runInOrder delivers messages and ends backoffs, without any deviation, until an actor's operation has ended.
func (w *world) runInOrder(actor int) {
	for {
		switch i := w.nextMessage(); {
		case i >= 0:
			w.deliver(i, false)
		case w.actors[actor].isBusy:
			w.wake(actor)
		default:
			return
		}
	}
}

// describe returns a line for the trace of a failure. It must be called before the step is taken.
func (w *world) describe(s step) string {
	isAboutMessage := s.kind <= deliverToPaused || s.kind == release || s.kind == timeOut
	if !isAboutMessage {
		return fmt.Sprintf("%s %d", stepNames[s.kind], s.target)
	}
	m := &w.messages[s.target]
	return fmt.Sprintf("%s %s from %d to %d, epoch %d, ballot %v, value %x; the replica has %v",
		stepNames[s.kind], actionNames[m.action], m.from, m.to, m.epoch, m.request.Ballot, uint64(m.item.value), w.nodes[m.to].stored)
}

var actionNames = map[round.Action]string{
	round.ReadLocal: "local read", round.Confirm: "read", round.Prepare: "prepare", round.Offer: "offer",
	round.Accept: "accept", round.CompleteAccept: "accept", round.AcceptAlone: "sole accept",
}
