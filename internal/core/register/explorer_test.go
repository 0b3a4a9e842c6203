package register_test

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"iter"
	"slices"
	"strconv"
	"strings"
	"testing"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
)

// The explorer is a model checker that tries every interleaving of a few proposers and three
// acceptors. A request may be delayed, duplicated or lost, its response may be lost, and a proposer
// may time out. A slow response is modeled as a lost one, because it arrives after the phase is
// decided. A value lists the operations that produced it, which exposes a lost, repeated or
// reordered operation.

// opKind is the kind of an operation. An append adds its letter to the value, and a set replaces
// the value with it. A touch adds its letter to an existing value and keeps the CAS unique. A
// delete stores an empty value, which acceptors may purge.
type opKind byte

const (
	opAppend opKind = 'a'
	opSet    opKind = 's'
	opDelete opKind = 'd'
	opRead   opKind = 'r'
	opTouch  opKind = 't'
)

type acceptor struct {
	register.State
	value     string
	cas       uint64 // CAS unique of value
	minBallot unkai.Ballot
	epoch     unkai.Epoch // It rejects the requests of other epochs
	volatile  volatileState
	confirmed confirmations
}

// confirmations holds the acceptors that have confirmed the purge of a tombstone in one epoch.
type confirmations struct {
	ballot unkai.Ballot
	epoch  unkai.Epoch
	by     quorum.Mask
}

// message is a request in flight.
type message struct {
	from, to int
	phaseSeq int // Identifies the sender's phase
	phase    register.Phase
	ballot   unkai.Ballot
	next     unkai.Ballot
	value    string
	cas      uint64
	epoch    unkai.Epoch
	isOffer  bool
}

type process struct {
	p              register.Proposer
	script         string // Remaining operations
	current        opKind // 0 if no operation is running
	letter         byte
	phaseSeq       int
	sent           quorum.Mask
	value          string // Value being proposed
	cas            uint64
	base           string // Highest value found
	baseCAS        uint64
	attemptResults []string
	result         string // The operation's result; equals value unless another process touched it
	owned          unkai.Ballot
	tries          int
	minCounter     uint64
	mayBePurged    bool // Since the start, its acceptor has confirmed a purge or the epoch has changed
}

// op is an operation as its client sees it. Timing matters only where one operation finished before
// another started.
type op struct {
	process int
	kind    opKind
	letter  byte
	after   letterSet // Operations that finished before this one started
	result  string    // Value after a successful operation
	outcome byte      // 'k' succeeded, 'f' not applied, '?' in doubt or running
}

// letterSet is a set of operations, one bit per letter.
type letterSet uint64

func (l letterSet) with(letter byte) letterSet { return l | 1<<(letter-'A') }

// isRelevant reports whether the operation may have changed or observed the value.
func (o *op) isRelevant() bool { return o.outcome == 'k' || o.outcome == '?' && o.kind != opRead }

type model struct {
	accs    [3]acceptor
	procs   []process
	net     []message
	history []op
	done    letterSet
	events  events
}

// clone copies w, reusing a spare model if there is one.
func (x *explorer) clone(w *model) *model {
	c := new(model)
	if last := len(x.spare) - 1; last >= 0 {
		c, x.spare = x.spare[last], x.spare[:last]
	}
	c.accs, c.done, c.events = w.accs, w.done, w.events
	c.procs, c.net, c.history = append(c.procs[:0], w.procs...), append(c.net[:0], w.net...), append(c.history[:0], w.history...)
	for i := range c.procs {
		c.procs[i].p.CloneAttempts()
	}
	return c
}

// hashState identifies a model state, barring 64-bit hash collisions.
func (x *explorer) hashState(w *model) uint64 {
	b := x.buf[:0]
	num := func(n ...uint64) {
		for _, n := range n {
			b = binary.AppendUvarint(b, n)
		}
	}
	text := func(s string) { num(uint64(len(s))); b = append(b, s...) }
	num(uint64(w.events.restarts), uint64(w.events.installs), uint64(w.events.otherPurges))
	for _, a := range w.accs {
		num(uint64(a.epoch), uint64(a.Epoch), uint64(a.volatile.promise), a.volatile.reserved, a.volatile.ceiling)
		num(uint64(a.Promised), uint64(a.Accepted), uint64(a.minBallot), a.cas, uint64(a.confirmed.by))
		text(a.value)
	}
	for i := range w.procs {
		pr := &w.procs[i]
		p := &pr.p
		num(uint64(p.Phase), uint64(p.Ballot), uint64(p.Votes.Yes), uint64(p.Votes.No), uint64(p.Votes.Unknown), uint64(p.Votes.MaxPromised), uint64(p.Votes.MaxAccepted))
		num(p.Fingerprint()...)
		num(uint64(len(pr.script)), uint64(pr.current), uint64(pr.letter), uint64(pr.owned), uint64(pr.tries), pr.minCounter)
		num(pr.cas, pr.baseCAS, uint64(pr.sent), uint64(p.Epoch), uint64(p.Votes.Epoch))
		b = strconv.AppendBool(b, pr.mayBePurged)
		text(pr.value)
		text(pr.result)
		text(pr.base)
		for _, v := range pr.attemptResults {
			text(v)
		}
		for _, o := range w.history {
			if o.process == i && o.isRelevant() {
				num(uint64(o.letter), uint64(o.outcome), uint64(o.after))
				text(o.result)
			}
		}
	}
	slices.SortFunc(w.net, func(a, b message) int {
		return cmp.Or(cmp.Compare(a.from, b.from), cmp.Compare(a.to, b.to), cmp.Compare(a.ballot, b.ballot), cmp.Compare(a.phase, b.phase))
	})
	for _, m := range w.net {
		num(uint64(m.from+1), uint64(m.to), uint64(m.phase), uint64(m.ballot), uint64(m.next), m.cas, uint64(m.epoch))
		b = strconv.AppendBool(b, m.isOffer)
		text(m.value)
	}
	x.buf = b
	return maphash.Bytes(keySeed, b)
}

var keySeed = maphash.MakeSeed()

type explorer struct {
	t         *testing.T
	seen      map[uint64]budgets
	spare     []*model
	buf       []byte
	limits    limits
	bug       string
	violation string
	finished  int
	doubts    int
	initial   string // Initial value
}

type limits struct {
	lostResponses int // Per execution
	timeouts      int // Phases in which a proposer stops waiting
	duplicates    int // Requests delivered twice
	purges        int // Tombstones purged
	tries         int // Rounds before an operation fails

	// See new_keys_test.go.
	isVolatile bool
	hasOffers  bool
	events     events
}

// budgets is a set of limits, one bit each.
type budgets uint64

// budgetMasks returns the set of all limits up to l, and the bit of l itself. Exploring a state
// with l also covers every smaller limit.
func (l limits) budgetMasks() (all, self budgets) {
	bit := 0
	for lost := range 2 {
		for timeouts := range 2 {
			for duplicates := range 2 {
				for purges := range 4 {
					if lost <= l.lostResponses && timeouts <= l.timeouts && duplicates <= l.duplicates && purges <= l.purges {
						all, self = all|1<<bit, 1<<bit
					}
					bit++
				}
			}
		}
	}
	return all, self
}

const (
	writeQuorum   = 2
	prepareQuorum = 2
)

var (
	allAcceptors = quorum.FirstN(3)
	writeRule    = quorum.Rule{Current: quorum.Group{Members: allAcceptors, Required: writeQuorum}}
	prepareRule  = quorum.Rule{Current: quorum.Group{Members: allAcceptors, Required: prepareQuorum}}
)

// run explores all states reachable from w.
func (x *explorer) run(w *model, l limits) {
	if x.violation != "" {
		return
	}
	w.normalizeState()
	x.collectConfirmations(w, l)
	key := x.hashState(w)
	all, self := l.budgetMasks()
	if x.seen[key]&self != 0 {
		return
	}
	x.seen[key] |= all
	if w.isIdle() {
		x.checkHistory(w)
		return
	}
	for step := range x.transitions(w, l) {
		next, l := step()
		x.run(next, l)
		x.spare = append(x.spare, next)
	}
}

// isIdle reports whether all processes have finished.
func (w *model) isIdle() bool {
	return !slices.ContainsFunc(w.procs, func(pr process) bool { return pr.current != 0 || pr.script != "" })
}

// transitions yields every possible next step.
func (x *explorer) transitions(w *model, l limits) iter.Seq[func() (*model, limits)] {
	return func(yield func(func() (*model, limits)) bool) {
		step := func(spend func(*limits), do func(*model)) bool {
			return yield(func() (*model, limits) {
				next, l := x.clone(w), l
				spend(&l)
				do(next)
				return next, l
			})
		}
		arrive := func(i int, respond, duplicate bool) func(*model) {
			return func(w *model) {
				m := w.net[i]
				if !duplicate {
					w.net = slices.Delete(w.net, i, i+1)
				}
				x.deliverMessage(w, m, respond)
			}
		}
		// Fault-free steps come first, so most states are first reached with a large budget.
		free := func(*limits) {}
		for i := range w.net {
			if !step(free, arrive(i, true, false)) {
				return
			}
		}
		for i, pr := range w.procs {
			if pr.current == 0 && pr.script != "" && !step(free, func(w *model) { x.startOp(w, i) }) {
				return
			}
		}
		for i := range w.accs {
			if w.accs[i].confirmed.by == allAcceptors && !step(func(l *limits) { l.purges-- }, func(w *model) { w.accs[i].purge() }) {
				return
			}
		}
		for _, event := range x.listEvents(w) {
			if !step(free, event) {
				return
			}
		}
		for i, pr := range w.procs {
			if l.timeouts > 0 && pr.current != 0 && !step(func(l *limits) { l.timeouts-- }, func(w *model) { x.timeOutPhase(w, i) }) {
				return
			}
		}
		for i, m := range w.net {
			if l.lostResponses > 0 && w.isAwaited(m) && !step(func(l *limits) { l.lostResponses-- }, arrive(i, false, false)) ||
				l.duplicates > 0 && !step(func(l *limits) { l.duplicates-- }, arrive(i, true, true)) {
				return
			}
		}
	}
}

// purge removes a tombstone.
func (a *acceptor) purge() {
	a.minBallot = max(a.minBallot, a.Promised)
	a.State, a.value, a.cas = register.State{}.WithMinBallot(a.minBallot), "", 0
}

// collectConfirmations records which acceptors confirm the purge of another's tombstone. A confirmation stays
// valid whatever its sender does afterwards (docs/decisions/deletes-and-expiration.md).
func (x *explorer) collectConfirmations(w *model, l limits) {
	for i := range w.accs {
		t := &w.accs[i]
		if l.purges == 0 || t.Accepted == 0 || t.value != "" {
			t.confirmed = confirmations{}
			continue
		}
		if t.confirmed.ballot != t.Accepted || t.confirmed.epoch != t.epoch && t.confirmed.by != allAcceptors {
			t.confirmed = confirmations{ballot: t.Accepted, epoch: t.epoch}
		}
		for j := range w.accs {
			if a := &w.accs[j]; a.epoch == t.epoch && !t.confirmed.by.Has(j) && x.confirmsPurge(a, t) {
				t.confirmed.by = t.confirmed.by.With(j)
				if j < len(w.procs) && w.procs[j].current != 0 {
					w.procs[j].mayBePurged = true
				}
			}
		}
	}
}

func (x *explorer) confirmsPurge(a, tombstone *acceptor) bool {
	return a.ConfirmsPurge(tombstone.Accepted) ||
		x.bug == "purge alone" ||
		x.bug == "nothing is enough" && a.Accepted == 0 ||
		x.bug == "a later value is enough" && a.IsNewerThan(tombstone.Epoch, tombstone.Accepted)
}

// normalizeState removes messages and fields that can no longer have an effect, so that equivalent
// states hash equally.
func (w *model) normalizeState() {
	w.net = slices.DeleteFunc(w.net, func(m message) bool {
		a := &w.accs[m.to]
		if w.isAwaited(m) {
			return false
		}
		return m.phase == register.Confirming || m.ballot < a.Promised && !a.IsReservedFor(m.ballot) || m.ballot == a.Promised && m.phase == register.Preparing || m.ballot == a.Accepted
	})
	for i := range w.net {
		if m := &w.net[i]; !w.isAwaited(*m) {
			m.from, m.phaseSeq = noSender, 0
		}
	}
	for i := range w.procs {
		w.procs[i].normalizeState()
	}
}

func (pr *process) normalizeState() {
	p := &pr.p
	switch {
	case pr.current == 0 && pr.script == "":
		*pr = process{p: register.Proposer{Seat: p.Seat, Lineage: p.Lineage}}
		return
	case pr.current == 0:
		*pr = process{p: register.Proposer{Seat: p.Seat, Lineage: p.Lineage}, script: pr.script, letter: pr.letter, owned: pr.owned, minCounter: pr.minCounter}
		return
	case p.Phase != register.Accepting:
		pr.value, pr.cas, pr.result, p.BaseCAS, p.CAS = "", 0, "", 0, 0
	}
	if p.Phase != register.Confirming {
		pr.owned = 0
		if p.Phase == register.Accepting || p.Votes.Yes == 0 {
			pr.base, pr.baseCAS = "", 0
		}
	}
	p.Votes.Holder = 0
}

// noSender marks a message whose response no process waits for.
const noSender = -1

// isAwaited reports whether the sender of m still waits for its response.
func (w *model) isAwaited(m message) bool {
	if m.from == noSender {
		return false
	}
	pr := &w.procs[m.from]
	return pr.current != 0 && pr.phaseSeq == m.phaseSeq && !pr.p.Votes.Responded().Has(m.to)
}

// deliverMessage delivers a request and, if respond is set, its response.
func (x *explorer) deliverMessage(w *model, m message, respond bool) {
	a := &w.accs[m.to]
	if m.epoch != a.epoch {
		if respond && w.isAwaited(m) {
			w.procs[m.from].p.Votes.RecordFailure(m.to)
			x.checkQuorum(w, m.from)
		}
		return
	}
	prev, found, cas, ok := x.effectiveState(a), a.value, a.cas, true
	switch m.phase {
	case register.Confirming:
	case register.Preparing:
		ok = x.prepare(a, m.ballot)
	case register.Accepting:
		ok = x.accept(a, m)
	}
	if respond && w.isAwaited(m) {
		x.recordResponse(w, m, prev, found, cas, ok)
	}
}

// startOp starts the next operation of process i from its local acceptor's state.
func (x *explorer) startOp(w *model, i int) {
	pr := &w.procs[i]
	pr.current, pr.script, pr.tries = opKind(pr.script[0]), pr.script[1:], 0
	pr.letter++
	pr.mayBePurged = false
	w.history = append(w.history, op{process: i, kind: pr.current, letter: pr.letter, after: w.done, outcome: '?'})
	local := &w.accs[i]
	pr.p.MinCounter = pr.minCounter
	pr.p.Epoch = local.epoch
	pr.p.StartRound(x.effectiveState(local))
	pr.base, pr.baseCAS, pr.attemptResults = local.value, local.cas, nil
	ownsKey := pr.owned != 0 && pr.owned == local.Accepted && local.Promised == pr.owned.Heir() && local.Epoch == local.epoch
	if x.bug == "own everything" {
		ownsKey = local.Promised.Seat() == pr.p.Seat
	}
	switch {
	case x.tryOffer(w, i):
		return
	case pr.current == opRead:
		pr.p.Confirm()
	case pr.current == opSet:
		pr.p.ProposeBlind()
		x.applyOp(pr)
	case pr.current == opDelete && local.Accepted == 0: // Check that the key is really absent
		pr.p.Prepare()
	case ownsKey:
		pr.p.ProposeAtNextBallot(pr.owned, [...]uint64{1, unkai.Stride, 2}[i%3])
		x.applyOp(pr)
	default:
		pr.p.Prepare()
	}
	x.sendRequests(w, i)
}

func (x *explorer) sendRequests(w *model, i int) {
	pr := &w.procs[i]
	pr.phaseSeq++
	x.sendTo(w, i, allAcceptors, false)
}

func (x *explorer) sendTo(w *model, i int, acceptors quorum.Mask, isOffer bool) {
	pr := &w.procs[i]
	pr.sent |= acceptors
	for to := range w.accs {
		if acceptors.Has(to) {
			w.net = append(w.net, message{
				from: i, to: to, phaseSeq: pr.phaseSeq, phase: pr.p.Phase, ballot: pr.p.Ballot,
				next: x.nextBallot(&pr.p), value: pr.value, cas: pr.cas, epoch: pr.p.Epoch, isOffer: isOffer,
			})
		}
	}
}

func (x *explorer) nextBallot(p *register.Proposer) unkai.Ballot {
	if p.Phase != register.Accepting {
		return 0
	}
	return p.Ballot.Heir()
}

func (x *explorer) recordResponse(w *model, m message, prev register.State, found string, cas uint64, ok bool) {
	pr := &w.procs[m.from]
	t := &pr.p.Votes
	best := t.Yes == 0 || prev.IsNewerThan(t.Epoch, t.MaxAccepted)
	switch {
	case m.phase == register.Confirming:
		t.RecordVersion(m.to, prev)
	case m.phase == register.Preparing && ok:
		minBallot := w.accs[m.to].minBallot
		if x.bug == "nothing is a proof" {
			minBallot = 0
		}
		t.RecordPromise(m.to, prev, minBallot)
	case ok:
		t.RecordAccept(m.to)
		x.completeOffer(w, m.from)
	default:
		t.RecordReject(m.to, prev.Promised)
	}
	ignored := m.phase == register.Preparing && x.bug == "ignore what was accepted"
	if best && ok && m.phase != register.Accepting && !ignored {
		pr.base, pr.baseCAS = found, cas
	}
	x.checkQuorum(w, m.from)
}

// timeOutPhase makes process i stop waiting for responses.
func (x *explorer) timeOutPhase(w *model, i int) {
	t := &w.procs[i].p.Votes
	for to := range w.accs {
		if !t.Responded().Has(to) {
			t.RecordUnknown(to)
		}
	}
	x.checkQuorum(w, i)
}

// applyOp derives the value to propose from the base value.
func (x *explorer) applyOp(pr *process) {
	pr.p.BaseCAS, pr.p.CAS, pr.cas = pr.baseCAS, uint64(pr.p.Ballot), uint64(pr.p.Ballot)
	switch pr.current {
	case opAppend:
		pr.value = pr.base + string(pr.letter)
	case opSet:
		pr.value = string(pr.letter)
	case opDelete:
		pr.value, pr.cas = "", 0
	default:
		pr.value, pr.cas, pr.p.CAS = pr.base, pr.baseCAS, 0
		if pr.current == opTouch && pr.base != "" {
			pr.value += string(pr.letter)
		}
		if x.bug == "a touch is another value" {
			pr.p.CAS = uint64(pr.p.Ballot)
		}
	}
	pr.result = pr.value
}

// checkQuorum ends the phase if its responses decide it.
func (x *explorer) checkQuorum(w *model, i int) {
	pr := &w.procs[i]
	p := &pr.p
	rule := writeRule
	if p.Phase == register.Preparing {
		rule = prepareRule
	}
	if x.bug == "one too few" && p.Phase == register.Accepting {
		rule.Current.Required--
	}
	switch {
	case rule.IsMet(p.Votes.Yes):
		x.onQuorum(w, i)
	case rule.IsImpossible(p.Votes.No|p.Votes.Unknown) || p.Phase == register.Confirming && p.Votes.Responded() == allAcceptors:
		x.onQuorumFailure(w, i)
	}
}

func (x *explorer) onQuorum(w *model, i int) {
	pr := &w.procs[i]
	p := &pr.p
	switch p.Phase {
	case register.Confirming:
		pr.result = pr.base
		x.finishOp(w, i, 'k')
		return
	case register.Accepting:
		pr.owned = p.Ballot
		x.finishOp(w, i, 'k')
		return
	}
	unique := pr.baseCAS
	if x.bug == "ballots alone" {
		unique = 0
	}
	p.Votes.RulesOutPurge = !pr.mayBePurged
	outcome, attempt := p.Outcome(unique)
	if outcome == register.OutcomeUnknown && x.bug != "ballots alone" && x.bug != "no memory" {
		outcome, attempt = x.traceLineage(w, p)
	}
	switch outcome {
	case register.OutcomeUnknown:
		if p.Votes.Responded() != allAcceptors {
			return // The remaining acceptor may resolve the doubt
		}
		if x.bug != "try again" {
			x.finishOp(w, i, '?')
			return
		}
		fallthrough
	case register.OutcomeNotAccepted, register.OutcomeNotChosen:
		p.Propose()
		x.applyOp(pr)
	case register.OutcomeSurvived:
		pr.value, pr.cas, pr.result = pr.base, pr.baseCAS, pr.attemptResults[attempt]
		if x.bug == "the last attempt's answer" {
			pr.result = pr.attemptResults[len(pr.attemptResults)-1]
		}
		p.Repropose(attempt)
	}
	x.sendRequests(w, i)
}

// traceLineage follows the lineage of the highest value from proposer to proposer.
func (x *explorer) traceLineage(w *model, p *register.Proposer) (register.Outcome, int) {
	for ballot := p.Votes.MaxAccepted; ballot.Seat() != 0; {
		l := w.procs[ballot.Seat()-1].p.Lineage
		if x.bug == "any lineage" {
			l.Since = min(l.Since, ballot)
		}
		if outcome, attempt := p.TraceLineage(ballot, l); outcome != register.OutcomeUnknown || !l.Contains(ballot) || l.Base >= ballot {
			return outcome, attempt
		}
		ballot = l.Base
	}
	return register.OutcomeUnknown, 0
}

func (x *explorer) onQuorumFailure(w *model, i int) {
	pr := &w.procs[i]
	p := &pr.p
	p.AbortPhase(pr.sent, true)
	for len(pr.attemptResults) < p.Attempts() {
		pr.attemptResults = append(pr.attemptResults[:len(pr.attemptResults):len(pr.attemptResults)], pr.result)
	}
	if x.bug == "certain too early" && p.Phase == register.Accepting && p.Votes.Yes == 0 {
		x.finishOp(w, i, 'f')
		return
	}
	if pr.tries++; pr.tries > x.limits.tries {
		if p.IsInDoubt() && pr.current != opRead {
			x.finishOp(w, i, '?')
		} else {
			x.finishOp(w, i, 'f')
		}
		return
	}
	pr.mayBePurged = pr.mayBePurged || p.Epoch != w.accs[i].epoch
	p.Epoch = w.accs[i].epoch
	p.Prepare()
	x.sendRequests(w, i)
}

func (x *explorer) finishOp(w *model, i int, outcome byte) {
	pr := &w.procs[i]
	if outcome != 'k' {
		pr.owned = 0
	}
	if outcome == '?' {
		x.doubts++
	}
	pr.minCounter = max(pr.minCounter, pr.p.Ballot.Counter())
	o := &w.history[slices.IndexFunc(w.history, func(o op) bool { return o.letter == pr.letter })]
	if o.outcome = outcome; outcome == 'k' {
		o.result, w.done = pr.result, w.done.with(pr.letter)
	}
	pr.current = 0
	if x.bug == "forget a promise" {
		a := &w.accs[i]
		a.Promised = a.Accepted
	}
}

// checkHistory checks the history of a finished execution.
func (x *explorer) checkHistory(w *model) {
	x.finished++
	if !isLinearizable(x.initial, w.history) {
		x.violation = formatHistory(w.history)
	}
}

func formatHistory(history []op) string {
	var b strings.Builder
	for _, o := range history {
		fmt.Fprintf(&b, "%c (%c) %c %q", o.letter, o.kind, o.outcome, o.result)
		for _, before := range history {
			if o.after&letterSet(0).with(before.letter) != 0 {
				fmt.Fprintf(&b, " after %c", before.letter)
			}
		}
		b.WriteString("; ")
	}
	return b.String()
}

// isLinearizable tries every order of the operations.
func isLinearizable(value string, remaining []op) bool {
	var required letterSet
	for _, o := range remaining {
		if o.outcome == 'k' {
			required = required.with(o.letter)
		}
	}
	if required == 0 {
		return true
	}
	for i, o := range remaining {
		if o.after&required != 0 || !o.isRelevant() {
			continue
		}
		after := value
		switch o.kind {
		case opAppend:
			after += string(o.letter)
		case opSet:
			after = string(o.letter)
		case opDelete:
			after = ""
		case opTouch:
			if value != "" {
				after += string(o.letter)
			}
		}
		if (o.outcome != 'k' || o.result == after) && isLinearizable(after, slices.Delete(slices.Clone(remaining), i, i+1)) {
			return true
		}
	}
	return false
}
