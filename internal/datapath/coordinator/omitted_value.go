package coordinator

import (
	"errors"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/patch"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// A round normally neither reads nor sends a value that its tasks do not need; see round.Round.MayOmitValue. This
// file decides what the tasks need, and supplies a value that a replica turns out to lack.
//
// A touch, for example, sends only the version of the value that it keeps (replica.Call.ValueOf). For a get, the
// router may already have read the value from its own replica. An edit of a large value sends a patch.

// ReadsValue reports whether op needs more than the header of its key's record.
func ReadsValue(op *kv.Op) bool {
	// Only a read of the value records an access, unless the record is written.
	// A get with Retouch also sets the expiration time. A get with NoBump does not count as an access.
	recordsAccess := op.Kind == kv.Get && !op.Retouch && !op.NoBump
	return command.NeedsValue(op) || recordsAccess
}

// needsValue is ReadsValue for a task. t.promised is set for those of EnsureReplicated, which copy the value.
func (t *task) needsValue() bool { return t.promised != nil || ReadsValue(t.op) }

// knownVersion returns the version whose value the caller of t has, or the zero Version. A group's record holds other
// values than that of the caller's key.
func (t *task) knownVersion() replica.Version {
	if t.op.KnownBallot == 0 || t.op.UsesGroup() {
		return replica.Version{}
	}
	return replica.Version{Ballot: t.op.KnownBallot, Epoch: t.op.KnownEpoch}
}

// knowsValueOf reports whether the caller of t has the value of found.
func (t *task) knowsValueOf(found *store.ReadResult) bool {
	known := t.knownVersion()
	return !known.IsZero() && known == replica.ItemVersion(found)
}

// findPatch lets the round's accept refer to its base, if the proposed value differs little from it. A round that
// has not loaded the base's value finds no patch.
func (d *driver) findPatch(base *store.ReadResult) {
	d.patch = patch.Diff(d.patch, base.Record.Item.Value, d.proposal.item.Value)
	if len(d.patch) > 0 {
		d.proposal.patchBase = replica.ItemVersion(base)
	}
}

// mustReadAgain reports whether the local read has omitted a value that is needed after all: by a
// task whose router has another version, or to record the access of a touch that writes nothing.
func (d *driver) mustReadAgain() bool {
	found := &d.call.Found
	if !d.call.NoValue || d.call.Status != replica.OK || found.Record.Kind() != store.KindItem {
		return false
	}
	for t := d.serving; t != nil; t = t.next {
		access := store.AccessTimeOf(t.op, d.place.now)
		isRecorded := access == store.NoAccess || (found.Fetched && found.LastAccess == uint32(access))
		lacksValue := t.needsValue() && !t.knowsValueOf(found)
		// Only a get, a touch or a program can have an unrecorded access. If it sets the expiration time that the item
		// already has, no write records the access, so a read of the value must.
		losesAccess := !isRecorded && t.op.Expiry == found.Record.Item.Expiry
		if lacksValue || losesAccess {
			return true
		}
	}
	return false
}

// tryResendWithValue repeats an accept whose value the replica lacks, also after the round has ended.
// It reports whether the request will complete again.
func (q *quorumCall) tryResendWithValue(req *request) bool {
	lacksValue := req.Status == replica.Failed && errors.Is(req.Err, replica.ErrValueMissing)
	if !lacksValue || req.ValueOf.IsZero() || q.route.Members[req.member] == q.c.cfg.Self {
		return false
	}
	q.c.cfg.Local.AttachValue(&req.Call, func(ok bool) {
		if !ok { // The key may change faster than the replica responds
			q.c.stripeFor(req.Hash).laggingKey.Store(req.Hash) // The key's next round sends the value
		}
		if !ok || q.callReplica(req) { // callReplica returns true if the request completed synchronously
			req.OnCallDone(&req.Call)
		}
	})
	return true
}
