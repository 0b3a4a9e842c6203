package replica

import (
	"errors"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/patch"
	"unkai/internal/store"
)

// A write that leaves the value unchanged, such as a touch, can omit the value from its messages. It sends the
// value's Version in Call.ValueOf instead. A replica that lacks that version fails with ErrValueMissing, and the
// sender repeats the call with the value (AttachValue). An edit of a large value works the same way, with a Call.Patch.

// Version identifies an accepted record of a key, and so its value. For an always-writable key, it
// holds the dot and the epoch of the value. The zero Version identifies none.
type Version struct {
	Ballot kv.Ballot
	Epoch  kv.Epoch
}

// ItemVersion returns the version of a strong item, and the zero Version for any other record.
func ItemVersion(f *store.ReadResult) Version {
	if f.Record.Kind() != store.KindItem || f.CausalMetaLen > 0 {
		return Version{}
	}
	return Version{f.Record.Ballot, f.Record.Epoch}
}

// soleVersion returns the version of an always-writable item without siblings, retries and counter state, and
// the zero Version for any other record. A removal can change a counter's value without changing its dot.
func soleVersion(r *causal.Record) Version {
	if len(r.Versions) != 1 || r.Versions[0].Tombstone || len(r.Seen.Retries) > 0 || r.HasCounters() {
		return Version{}
	}
	return Version{r.Versions[0].ValueDot, r.Versions[0].Epoch}
}

// IsZero reports whether v identifies no record.
func (v Version) IsZero() bool { return v.Ballot == 0 }

// ErrValueMissing means that a replica does not store the value of Call.ValueOf. The Accept or Merge
// had no effect, and can be sent again with the value.
var ErrValueMissing = errors.New("the replica does not store the value")

// canKeepValue reports whether f is a strong item whose value is not known to be corrupt.
func (r *Local) canKeepValue(c *Call, f *store.ReadResult) bool {
	return !ItemVersion(f).IsZero() && !r.isKnownCorrupt(c)
}

func (r *Local) isKnownCorrupt(c *Call) bool {
	return r.Corrupt.Count() > 0 && r.Corrupt.hasKey(c.Bucket, c.Key)
}

// HasKnownValue reports whether a Read has found the version of Call.ValueOf.
func (c *Call) HasKnownValue() bool { return !c.ValueOf.IsZero() && ItemVersion(&c.Found) == c.ValueOf }

// resolveValue decides how the store gets the value of an Accept that replaces f. It returns the fields KeepValue and
// Patch of the write. ok is false if the replica lacks a value that the call refers to. restore means that the stored
// record is corrupt, so it cannot supply the value. A call that carries the whole value as well always succeeds.
func (r *Local) resolveValue(c *Call, f *store.ReadResult, restore bool) (keepValue bool, diff []byte, ok bool) {
	if c.ValueOf.IsZero() {
		return false, nil, true
	}
	hasBase := !restore && ItemVersion(f) == c.ValueOf && r.canKeepValue(c, f)
	hasValue := len(c.Item.Value) > 0
	switch {
	case !hasBase:
		return false, nil, hasValue
	case len(c.Patch) == 0:
		return true, nil, true
	}
	ok = hasValue || r.applyPatch(c, f.ValueLen+len(c.Patch))
	return false, c.Patch, ok
}

// applyPatch gives an Accept's item the result of its patch. The caller holds the key's lock. It returns false if the
// stored value is unreadable, or if the account cannot take the result until the fsync. The sender then sends the
// whole value, which replaces a corrupt one and counts against the transport's limits.
func (r *Local) applyPatch(c *Call, size int) bool {
	if !c.chargeValue(size) {
		return false
	}
	f, _, err := r.engine.Get(c.Bucket, c.Hash, c.Key, c.Buf[:0], store.NoAccess)
	if err != nil || ItemVersion(&f) != c.ValueOf {
		return false
	}
	c.Item.Value, err = patch.Apply(nil, f.Record.Item.Value, c.Patch)
	return err == nil && len(c.Item.Value) > 0
}

// OmitValue makes a Merge refer to the value that an Update has left unchanged. The call then owns its record,
// so AttachValue can complete it at any time.
func (c *Call) OmitValue(unchanged Version) {
	args := c.Causal
	args.metaBuf = append(args.metaBuf[:0], args.Record.CausalMeta...)
	args.Record.CausalMeta = args.metaBuf
	args.Record.Item.Value = nil
	c.ValueOf = unchanged
}

// decodeIncoming decodes the record of a Merge, and takes an omitted value from stored.
func decodeIncoming(c *Call, stored *causal.Record) (causal.Record, error) {
	incoming, err := store.DecodeCausal(&c.Causal.Record)
	if err != nil || c.ValueOf.IsZero() {
		return incoming, err
	}
	value, ok := stored.FindValue(c.ValueOf.Ballot)
	if !ok || soleVersion(&incoming) != c.ValueOf {
		return incoming, ErrValueMissing
	}
	incoming.Versions[0].Item.Value = value
	return incoming, nil
}

// PeekValue appends the value of a strong item to dst, and returns its version. The record may be
// outdated or not yet durable. Without a readable item, it returns the zero Version.
// A router uses the value if the coordinator confirms its version, which saves a transfer (router/known_value.go).
//
// A device-bound store also returns the zero Version. Only the key's coordinator then reads and caches the value, so
// the nodes' caches together hold more values.
func (r *Local) PeekValue(b kv.Bucket, hash uint64, key, dst []byte) (Version, []byte) {
	if r.engine.IsDeviceBound() {
		return Version{}, dst
	}
	f, buf, err := r.engine.Get(b, hash, key, dst, store.NoAccess)
	if errors.Is(err, store.ErrCorrupt) && !r.Corrupt.hasKey(b, key) {
		r.CheckRecord(b, hash, key)
	}
	version := ItemVersion(&f)
	if err != nil || version.IsZero() {
		return Version{}, dst
	}
	return version, buf
}

// readForPrepare reads the record that a Prepare returns, without a value that the proposer has.
func (r *Local) readForPrepare(c *Call) (store.ReadResult, []byte, error) {
	if !c.ValueOf.IsZero() {
		f, err := r.engine.Head(c.Bucket, c.Hash, c.Key)
		if err != nil || (ItemVersion(&f) == c.ValueOf && r.canKeepValue(c, &f)) {
			return f, c.Buf, err
		}
	}
	return r.engine.Get(c.Bucket, c.Hash, c.Key, c.Buf, store.NoAccess)
}

// AttachValue adds the value to an Accept or a Merge that has failed with ErrValueMissing on another
// replica. It clears c.ValueOf, and reports to done whether this replica still had the value. It does
// not block.
func (r *Local) AttachValue(c *Call, done func(ok bool)) {
	base := c.ValueOf
	if len(c.Patch) > 0 { // Only the proposed version has the value
		base = Version{c.Ballot, c.Epoch}
	}
	c.ValueOf = Version{}
	c.Patch = nil
	if !r.backgroundReads.TryAcquire(1) {
		done(false)
		return
	}
	go func() {
		defer r.backgroundReads.Release(1)
		f, buf, err := r.engine.Get(c.Bucket, c.Hash, c.Key, c.Buf[:0], store.NoAccess)
		if errors.Is(err, store.ErrCorrupt) {
			r.CheckRecord(c.Bucket, c.Hash, c.Key)
		}
		c.Buf = buf
		done(err == nil && c.takeValue(&f, base))
	}()
}

// takeValue gives the call the value of version base, and reports whether f has that value.
func (c *Call) takeValue(f *store.ReadResult, base Version) (ok bool) {
	if c.Causal != nil {
		stored, err := store.DecodeCausal(&f.Record)
		c.Causal.Record.Item.Value, ok = stored.FindValue(base.Ballot)
		return ok && err == nil
	}
	c.Item.Value = f.Record.Item.Value
	stored := ItemVersion(f)
	proposed := Version{c.Ballot, c.Epoch} // This replica may already have accepted the call
	return stored == base || stored == proposed
}
