package round

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

// A round first applies its operations to the local record. That shows whether they change the key, and often
// yields a proposal that needs no phase 1. There are four such shortcuts, and each has its safety argument below:
// acceptAlone, ownsKey, canWriteBlindly and canOffer.

// MaxValueCounter is the highest ballot counter at which a round stores a value. It leaves a billion strides for
// reads and deletes.
// Above it, the round refuses a value with OutOfBallots.
const MaxValueCounter = register.MaxCounter - 1<<40

// OnView starts a try in a topology that is at least as new as the last one.
func (r *Round) OnView(view *View, beliefs *Beliefs) {
	r.expect(r.action == LoadView || r.action == AcquireTurn || r.action == Retry || r.action == BackOff)
	r.view = *view
	r.beliefs = *beliefs
	if r.IsInDoubt() {
		// Only this node knows of its attempts, so it continues even if it is no longer a replica.
		r.action = r.acquireTurn(forPrepare)
		return
	}
	r.seat = view.seat
	r.action = ReadLocal
}

// NeedsDurableRead reports whether ReadLocal must wait for the fsync of its record. With several replicas, every
// result depends on a quorum's durable responses instead.
func (r *Round) NeedsDurableRead() bool { return r.view.HasOneReplica() }

// OnLocalRecord continues after ReadLocal. memory is that of the key's earlier rounds. On a node that is not a
// replica, the read has Failed. It is Fenced if the replica is in another epoch.
func (r *Round) OnLocalRecord(resp *Response, ops Operations, memory Memory) {
	r.expect(r.action == ReadLocal)
	r.ops = ops
	r.memory.Merge(memory)
	r.effect = Effect{}
	r.local = localRecord{}
	r.action = r.onLocalRecord(resp)
}

func (r *Round) onLocalRecord(resp *Response) Action {
	switch {
	case resp.Status == OK:
	case resp.Status == Fenced:
		return r.retryLocally()
	case r.view.Self < 0 || r.view.HasOneReplica():
		return r.fail(LocalFailure)
	default: // The other replicas can form the quorums
		return r.acquireTurn(forPrepare)
	}
	r.observe(resp.Promised)
	r.local = localRecord{
		Record:    resp.Record,
		isKnown:   true,
		isOwned:   r.ownsKey(resp),
		readEpoch: r.view.Route.Epoch,
	}
	r.ballot = r.pickShortcutBallot()
	r.base = base{Record: resp.Record, member: LocalBase}
	return r.apply(forShortcut)
}

// pickShortcutBallot returns the ballot for a proposal without phase 1. Each operation needs a counter below it
// for its CAS unique. Replicas accept any ballot of the key's owner up to the heir. A round has
// at most kv.Stride operations, so the ballot stays in that range.
func (r *Round) pickShortcutBallot() kv.Ballot {
	count := uint64(r.ops.Count)
	switch {
	case r.view.HasOneReplica():
		return register.AdvanceBallot(r.highestCounter(), count, r.seat)
	case r.local.isOwned:
		return register.AdvanceBallot(r.local.Ballot.Counter(), count, r.seat)
	}
	return r.nextBallot()
}

// nextBallot returns a ballot that is a stride above all that the round knows of.
func (r *Round) nextBallot() kv.Ballot {
	return register.AdvanceBallot(r.highestCounter(), kv.Stride, r.seat)
}

func (r *Round) apply(p purpose) Action {
	r.purpose = p
	return Apply
}

// OnEffect continues after Apply.
func (r *Round) OnEffect(effect *Effect) {
	r.expect(r.action == Apply)
	hadWrite := r.IsInDoubt() && r.effect.hasWrite // An attempt of that write may still be chosen
	r.effect = *effect
	r.effect.hasWrite = effect.hasWrite || hadWrite
	switch r.purpose {
	case forShortcut:
		r.action = r.onAppliedToLocal()
	case forPrepare:
		r.action = r.onAppliedToPromised()
	case forFullRead:
		r.action = r.onAppliedToFullRead()
	case forEviction:
		r.action = r.onAppliedForEviction()
	}
}

func (r *Round) onAppliedToLocal() Action {
	switch {
	case !r.effect.isChanged && r.view.HasOneReplica():
		// The only replica's durable record is chosen. It was read in the view's epoch, after all operations began.
		return r.succeed()
	case !r.effect.isChanged:
		return r.confirm() // Checks with the replicas that the local record is chosen
	case r.effect.storesValue() && r.ballot.Counter() > MaxValueCounter:
		return r.refuse(OutOfBallots)
	case r.view.HasOneReplica():
		return r.acceptAlone()
	case r.lacksSpace():
		return r.refuse(NoSpace)
	}
	return r.acquireTurn(forShortcut)
}

func (r *Round) acquireTurn(p purpose) Action {
	r.purpose = p
	return AcquireTurn
}

// OnTurn continues after an AcquireTurn that did not wait. After a wait, the caller calls OnView instead.
// mayHaveRival is the belief that another coordinator may be active despite the turn.
func (r *Round) OnTurn(mayHaveRival bool) {
	r.expect(r.action == AcquireTurn)
	switch {
	case r.purpose == forPrepare || !r.expectsQuorum():
		// A failed prepare can be retried on another node, but a partly accepted write is in doubt.
		r.action = r.prepare()
	case r.local.isOwned:
		r.action = r.accept()
	case mayHaveRival:
		r.action = r.prepare()
	case r.canWriteBlindly():
		r.action = r.accept()
	case r.canOffer():
		r.action = r.promiseLocally()
	default:
		r.action = r.prepare()
	}
}

// expectsQuorum reports whether enough replicas appear able to accept the item.
func (r *Round) expectsQuorum() bool {
	return r.view.Route.Write.IsMet(r.beliefs.Live) && !r.needsFullReplica() && !r.lacksMinReplicas()
}

// acceptAlone writes to the key's only replica. If the request omits an unchanged value, ValueOf names the stored
// version that has it. A write without a new value, such as a touch, may use the space that a full store reserves for
// deletes (deservesReserve).
//
// Safety: that replica is a prepare quorum, and accepts only if it still holds the base. That is both phases in
// one step. The condition is needed because a previous owner of the bucket may be resolving an attempt.
func (r *Round) acceptAlone() Action {
	r.memory.recordSent(r.ballot)
	r.request = Request{
		To:          r.view.selfMask(),
		Ballot:      r.ballot,
		Base:        r.base.Ballot,
		ValueOf:     r.omittedVersion(),
		UsesReserve: r.effect.storesValue() && r.deservesReserve(),
	}
	return AcceptAlone
}

// OnLocalAccept continues after AcceptAlone.
func (r *Round) OnLocalAccept(resp *Response) {
	r.expect(r.action == AcceptAlone)
	switch resp.Status {
	case OK:
		r.action = r.succeed()
	case Rejected, Fenced, ValueMissing:
		r.observe(resp.Promised) // A read does not show a promise in memory
		r.action = r.retryLocally()
	case Unknown: // The store has failed, so no replica is left to resolve the attempt
		r.recordAttempt(r.view.selfMask())
		r.action = r.fail(LocalFailure)
	default:
		r.action = r.refuse(LocalFailure)
	}
}

// ownsKey reports whether the local record is the last value that this proposer got chosen, so that its next
// change may use the piggybacked promise.
//
// Safety: the write quorum that accepted the record also promised the ballots up to its heir, and is a prepare
// quorum. The proposer has used none of those ballots, or the local replica would hold a later record. Promises do
// not migrate, so the epoch must be the same.
//
// isSettled checks that the record was chosen, and that all later proposals have reached the local replica.
// PeerCounter comes from the bucket's earlier coordinators and from restarted replicas. Replicas may have promised it
// for any key, so that check avoids a rejection. Safety does not depend on it.
func (r *Round) ownsKey(local *Response) bool {
	b := local.Record.Ballot
	isOwnValue := b.Seat() == r.seat && local.Record.Epoch == r.view.Route.Epoch
	isPromiseIntact := local.Promised == b.Heir() && b.Counter() > r.beliefs.PeerCounter
	return isOwnValue && isPromiseIntact && r.memory.isSettled(b)
}

// canWriteBlindly reports whether the proposal needs no promise.
//
// Safety: the item and the results do not depend on the base, so they may follow any value with a lower ballot.
// A replica that has promised or accepted a higher ballot rejects the proposal.
func (r *Round) canWriteBlindly() bool { return r.effect.isBlind() }

// canOffer reports whether the prepare of a new key can travel with its accept. Two accepts must suffice, so the
// namespace must not require more than a write quorum (MinReplicas).
//
// Safety: two of three replicas are a prepare quorum. The local one has no value and promises the ballot. Another
// one accepts the offer only if it has no value either, which completes phase 1. The local replica accepts only
// after that, because it could otherwise outrank a chosen value that it has missed.
func (r *Round) canOffer() bool {
	route := r.view.Route
	isTwoOfThree := len(route.Members) == 3 && !route.Migrating && route.Write.Current.Required == 2
	// With only one other replica, the local accept would add a second fsync.
	areAllHealthy := r.beliefs.Live&^r.beliefs.Avoided == r.view.AllMembers()
	return isTwoOfThree && r.view.MinReplicas == 0 && areAllHealthy && r.isNewKey()
}

// isNewKey reports whether the round may rely on promises in memory. A full replica must reject the prepare, and
// the restore of a corrupt record needs stored promises. A restore sets ops.Replicates, which requires the chosen
// value to reach the local replica.
//
// A promise in memory saves an fsync. After a restart, a persisted bound replaces it (register.VolatilePromises).
func (r *Round) isNewKey() bool {
	isAbsent := r.local.isKnown && r.local.Ballot == 0
	isFirstTry := r.tries == 0 && !r.usesReserve
	needsStoredPromise := r.ops.Replicates || r.needsFullReplica()
	return isAbsent && isFirstTry && !needsStoredPromise
}

func (r *Round) promiseLocally() Action {
	r.memory.recordSent(r.ballot)
	r.request = Request{To: r.view.selfMask(), Ballot: r.ballot}
	return PromiseLocally
}

// OnLocalPromise continues after PromiseLocally.
func (r *Round) OnLocalPromise(isPromised bool) {
	r.expect(r.action == PromiseLocally)
	if !isPromised {
		r.action = r.prepare()
		return
	}
	r.requestAccept(r.view.AllMembers() &^ r.view.selfMask())
	r.action = Offer
}
