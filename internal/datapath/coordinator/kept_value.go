package coordinator

import (
	"errors"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// A round neither reads nor sends a value that its tasks do not need. The only value that it ever
// omits is that of the local record with which it started:
//
//   - The local read omits it if no task depends on it. The router of a gat may have its own copy.
//   - A promise omits it if the replica holds the same version.
//   - An accept refers to that version if the tasks have kept the value.
//
// A replica that holds another version gets the same accept again, with the value. To the protocol
// that is a delayed message. After any failure, the round uses whole records.

// mayOmitValue reports whether the round's next request may omit the local value. The new replicas of
// a migrating bucket would lack it.
func (r *round) mayOmitValue() bool {
	return r.tries == 0 && !r.sendsValue && !r.route.Migrating && (r.hasSingleReplica() || r.top.SupportsKeptValues())
}

// needsValue reports whether t needs more than the header of its key's record.
func (t *task) needsValue() bool {
	// Only a read of the value records an access, unless the record is written.
	return t.ensure != nil || command.NeedsValue(t.op) || t.op.Kind == unkai.Get && !t.op.Retouch && !t.op.NoBump
}

// knowsValueOf reports whether the router of t has the value of found.
func (t *task) knowsValueOf(found *store.ReadResult) bool {
	known := replica.Version{Ballot: t.op.KnownBallot, Epoch: t.op.KnownEpoch}
	return !known.IsZero() && known == replica.ItemVersion(found)
}

// mustReadAgain reports whether the local read has omitted a value that is needed after all: by a
// task that arrived during the read or whose router has another version, or to record the access of a
// touch that writes nothing.
func (r *round) mustReadAgain() bool {
	found := &r.call.Found
	if !r.call.NoValue || r.call.Status != replica.OK || found.Record.Kind() != store.KindItem {
		return false
	}
	for t := r.serving; t != nil; t = t.next {
		access := store.AccessTimeOf(t.op, r.now)
		isRecorded := access == store.NoAccess || found.Fetched && found.LastAccess == uint32(access)
		if t.needsValue() && !t.knowsValueOf(found) || !isRecorded && t.op.Expiry == found.Record.Item.Expiry {
			return true
		}
	}
	return false
}

// localVersion returns the version whose value the next request may omit, or the zero Version.
func (r *round) localVersion() replica.Version {
	if !r.mayOmitValue() || r.proposer.IsInDoubt() {
		return replica.Version{}
	}
	for t := r.serving; t != nil; t = t.next {
		if t.ensure != nil { // The replicas must prove that they can read the value
			return replica.Version{}
		}
	}
	return replica.ItemVersion(&r.call.Found)
}

// omitKeptValue makes the accept refer to found, whose value the tasks have kept, if that is the local
// record. A read repair still sends a value that it has, because some replica lacks it.
func (r *round) omitKeptValue(found *store.ReadResult, changed bool) {
	isLoaded := len(found.Record.Item.Value) == found.ValueLen
	if version := replica.ItemVersion(found); !isLoaded || changed && version == r.localVersion() {
		r.valueOf, r.item.Value = version, nil
	}
}

// tryResendWithValue repeats an accept whose value the replica lacks, also after the round has ended.
// It reports whether the request will complete again.
func (q *quorumCall) tryResendWithValue(req *request) bool {
	if req.Status != replica.Failed || req.ValueOf.IsZero() || !errors.Is(req.Err, replica.ErrValueMissing) ||
		q.route.Members[req.member] == q.c.cfg.Self {
		return false
	}
	q.c.cfg.Local.AttachValue(&req.Call, func(ok bool) {
		if !ok { // The key may change faster than the replica responds
			q.c.stripeFor(req.Hash).laggingKey.Store(req.Hash)
		}
		if !ok || q.callReplica(req) {
			req.OnCallDone(&req.Call)
		}
	})
	return true
}
