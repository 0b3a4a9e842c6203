package round

import (
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
)

// Read is a direct read: it serves an operation that changes nothing, without a round and on any node. Its driver
// chooses the replicas, reads their records in the epoch of Route, and counts the responses in a Tally.
//
// Safety: if a write quorum still holds one version after the read began, that version is chosen, and no later one
// was chosen before the read began. The quorum also shows that the epoch was still current. A later topology may not
// be current yet, so a Read never adopts one.
//
// If the responses show no chosen version, the operation runs in a Round.
type Read struct {
	Visibility
	Route *topology.Route
}

// ReadAction is what the driver of a Read must do next.
type ReadAction uint8

// The actions of a Read.
const (
	// ApplyRead applies the operation to the response of Tally.Holder. The driver then calls OnEffect.
	ApplyRead ReadAction = iota
	// ReadMore sends the read to the members of Tally.Unsent. The driver then calls OnTally.
	ReadMore
	// StartRound discards any result, and runs the operation in a round.
	StartRound
	// FailRead reports the error of the key's only replica.
	FailRead
	// FinishRead reports the result of ApplyRead.
	FinishRead
)

// NewRead starts a read of a key that top locates at route.
func NewRead(top *topology.View, route *topology.Route, key []byte) Read {
	return Read{Visibility: newVisibility(top, key), Route: route}
}

// StartTally returns a Tally to which no request has been added.
func (r *Read) StartTally(avoided quorum.Mask) Tally {
	return Tally{route: r.Route, phase: confirming, avoided: avoided}
}

// OnTally continues after the Tally is decided.
func (r *Read) OnTally(t *Tally) ReadAction {
	switch {
	case t.fenced != 0:
		return StartRound
	case t.isChosen() && t.HasNewestValue():
		return ApplyRead
	case !t.isChosen() && t.Unsent() != 0:
		return ReadMore
	}
	return StartRound
}

// OnSoleResponse is OnTally for a route with one member. That member is a quorum, so the read needs no Tally.
func (r *Read) OnSoleResponse(status Status) ReadAction {
	switch status {
	case OK:
		return ApplyRead
	case Fenced:
		return StartRound
	}
	return FailRead
}

// OnEffect continues after ApplyRead. A read changes an item that has expired, and only a round can store that.
func (r *Read) OnEffect(isChanged bool) ReadAction {
	if isChanged {
		return StartRound
	}
	return FinishRead
}

// AddReads records that a direct read is sent to more members. Those in withValue also return the value.
func (t *Tally) AddReads(members, withValue quorum.Mask) {
	t.sent |= members
	t.withValue |= withValue
}

// Unsent returns the members that a direct read may still contact.
func (t *Tally) Unsent() quorum.Mask {
	return quorum.FirstN(len(t.route.Members)) &^ t.sent &^ t.avoided
}

// ValueSources returns the members that a direct read has asked for the value.
func (t *Tally) ValueSources() quorum.Mask { return t.withValue }

// HasNewestValue reports whether a direct read has the value of the newest version in its responses.
func (t *Tally) HasNewestValue() bool { return t.holders&t.withValue != 0 }

// Holder returns the member whose response is the best so far: it has the newest version, and its value if any
// response does. Only a member that has just responded becomes the holder, so a driver keeps only that response.
func (t *Tally) Holder() int { return t.holder }
