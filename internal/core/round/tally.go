package round

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
)

// phase is the kind of request whose responses a Tally counts: a read, a prepare or an accept.
type phase uint8

const (
	confirming phase = iota // Also a direct read
	preparing
	accepting
)

// Tally summarizes the responses of one phase. It is separate from Round, so that the goroutines that receive
// responses can record them and wake the driver only once.
//
// The fields about attempts supply the proofs in doubt.go. They can show that no client has seen an attempt, so
// that the round may apply its operations again.
type Tally struct {
	route       *topology.Route
	phase       phase
	minReplicas int         // See Round.requiredReplicas
	avoided     quorum.Mask // See Beliefs.Avoided
	optional    quorum.Mask // A subset of avoided; see IsOptional
	// firstAttempt, in a prepare, is the ballot of the round's first attempt, or 0.
	firstAttempt kv.Ballot

	sent quorum.Mask
	// withValue holds the members that a direct read has asked for the value and not only for the version.
	withValue quorum.Mask
	// ok, refused and unknown are disjoint subsets of sent. A member that has refused will not execute the request.
	ok, refused, unknown quorum.Mask
	// These are subsets of refused. failed includes full and lacksValue, and excludes rejections and other epochs.
	fenced, failed, full, lacksValue quorum.Mask
	// ahead holds the fenced members that are in a later epoch.
	ahead quorum.Mask

	// maxPromised is the highest promise that a read or a rejection has reported.
	maxPromised kv.Ballot
	// newest is the newest record in the responses. holders have it. holder is the first of them that was asked for
	// the value, or else the first.
	newest  Record
	holders quorum.Mask
	holder  int

	// purgedUpTo is the highest ballot that a member without a value may have purged.
	purgedUpTo kv.Ballot
	// maxMinBallot is the highest minimum ballot of any member that has promised.
	maxMinBallot kv.Ballot
	// lacksAttempts holds the members that have accepted no attempt. Their promise now keeps them from doing so.
	lacksAttempts quorum.Mask
	// keepsAttemptPrivate holds the members that have an attempt, and whose last promise went to its proposer.
	keepsAttemptPrivate quorum.Mask

	// isAwaiting means that any response beyond those in examined decides the Tally.
	isAwaiting bool
	examined   quorum.Mask
}

// Record records the response of member i. Each member that was sent the request responds at most once.
func (t *Tally) Record(i int, resp *Response) {
	switch resp.Status {
	case OK:
		t.recordSuccess(i, resp)
		return
	case Unknown:
		t.unknown = t.unknown.With(i)
		return
	case Rejected:
		t.maxPromised = max(t.maxPromised, resp.Promised)
	case Fenced:
		t.fenced = t.fenced.With(i)
		if resp.IsAhead {
			t.ahead = t.ahead.With(i)
		}
	case Full:
		t.full = t.full.With(i)
		t.failed = t.failed.With(i)
	case ValueMissing:
		t.lacksValue = t.lacksValue.With(i)
		t.failed = t.failed.With(i)
	case Failed:
		t.failed = t.failed.With(i)
	}
	t.refused = t.refused.With(i)
}

func (t *Tally) recordSuccess(i int, resp *Response) {
	switch t.phase {
	case confirming:
		t.recordVersion(i, &resp.Record)
		t.maxPromised = max(t.maxPromised, resp.Promised)
	case preparing:
		t.recordVersion(i, &resp.Record)
		t.recordPromise(i, resp)
	case accepting:
	}
	t.ok = t.ok.With(i)
}

func (t *Tally) recordVersion(i int, rec *Record) {
	switch {
	case t.holders == 0 || rec.isNewerThan(t.newest.Version):
		t.newest = *rec
		t.holders = quorum.Mask(0).With(i)
		t.holder = i
	case rec.Ballot == t.newest.Ballot:
		if t.withValue.Has(i) && !t.HasNewestValue() {
			t.holder = i
		}
		t.holders = t.holders.With(i)
	}
}

func (t *Tally) recordPromise(i int, resp *Response) {
	t.maxMinBallot = max(t.maxMinBallot, resp.MinBallot)
	// A replica's ballots only rise, so it has accepted none above this one.
	highest := resp.Record.Ballot
	if highest == 0 {
		highest = resp.MinBallot
		t.purgedUpTo = max(t.purgedUpTo, resp.MinBallot)
	}
	if t.firstAttempt == 0 {
		return
	}
	seat := t.firstAttempt.Seat()
	switch {
	case highest < t.firstAttempt:
		t.lacksAttempts = t.lacksAttempts.With(i)
	case resp.Record.Ballot.Seat() == seat && resp.Promised.Seat() == seat:
		t.keepsAttemptPrivate = t.keepsAttemptPrivate.With(i)
	}
}

// IsDecided reports whether the driver should pass the Tally on. That is only a matter of speed: a Round and a Read
// are safe with any Tally. A Tally without pending requests is decided.
func (t *Tally) IsDecided() bool {
	switch {
	case t.isAwaiting:
		return t.responded() != t.examined
	case t.phase == confirming:
		return t.isReadDecided()
	case t.phase == preparing:
		return t.route.Prepare.IsMet(t.ok) || t.route.Prepare.IsImpossible(t.missing())
	}
	return t.canCompleteAccept() || t.isAccepted(t.ok) || t.isAcceptImpossible(t.missing())
}

func (t *Tally) isReadDecided() bool {
	pending := t.pending()
	hasErrors := t.failed|t.unknown != 0
	if pending == 0 || (pending&^t.avoided == 0 && !hasErrors) {
		return true
	}
	awaitsValue := t.holders&t.withValue == 0 && pending&t.withValue != 0
	return t.isChosen() && !awaitsValue
}

// missing returns the members that a prepare or an accept does not wait for. After a conflict, another try is faster
// than the response of an avoided member.
func (t *Tally) missing() quorum.Mask {
	missing := t.refused | t.unknown
	if t.fenced != 0 || t.maxPromised != 0 {
		missing |= t.avoided &^ t.ok
	}
	return missing
}

// needsAvoidedMember reports whether a member that the phase relied on has failed, and an optional request may have
// been dropped. A member can fail although it appears reachable, for example while its node starts.
func (t *Tally) needsAvoidedMember() bool {
	hasOtherFailed := (t.failed|t.unknown)&^t.avoided != 0
	mayBeDropped := t.optional&t.failed&^t.full != 0
	return hasOtherFailed && mayBeDropped
}

func (t *Tally) responded() quorum.Mask { return t.ok | t.refused | t.unknown }

func (t *Tally) pending() quorum.Mask { return t.sent &^ t.responded() }

// isChosen reports whether the newest record in the responses is known to be chosen.
func (t *Tally) isChosen() bool { return t.route.IsChosen(t.newest.Epoch, t.holders) }

// canCompleteAccept reports whether an accept has succeeded on one of the members that it was sent to first.
// The Round then sends it to the other members (CompleteAccept).
// A coordinator whose replica is migrating away sends to the remaining replicas first, because no later prepare
// would find an attempt that only departing replicas hold.
func (t *Tally) canCompleteAccept() bool {
	return t.ok != 0 && t.sent != quorum.FirstN(len(t.route.Members))
}

// isAccepted reports whether the members are enough to acknowledge an accept.
func (t *Tally) isAccepted(members quorum.Mask) bool {
	return t.route.Write.IsMet(members) && hasReplicas(t.route, members, t.minReplicas)
}

func (t *Tally) isAcceptImpossible(without quorum.Mask) bool { return !t.isAccepted(^without) }

// hasReplicas reports whether the members include count of the replicas that serve reads.
func hasReplicas(route *topology.Route, members quorum.Mask, count int) bool {
	return (members & route.Write.Current.Members).Count() >= count
}

// IsOptional reports whether the driver may drop the request to member i if its connection is busy.
func (t *Tally) IsOptional(i int) bool { return t.optional.Has(i) }

// IsOutbid reports whether a replica has promised a ballot above b.
func (t *Tally) IsOutbid(b kv.Ballot) bool { return t.maxPromised > b }

// IsFenced reports whether too many replicas are in other epochs for a write.
func (t *Tally) IsFenced() bool { return t.isAcceptImpossible(t.fenced) }
