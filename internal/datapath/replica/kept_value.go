package replica

import (
	"errors"

	"unkai"
	"unkai/internal/store"
)

// Version identifies an accepted record of a key, and so its value. The zero Version identifies none.
type Version struct {
	Ballot unkai.Ballot
	Epoch  unkai.Epoch
}

// ItemVersion returns the version of a strong item, and the zero Version for any other record.
func ItemVersion(f *store.ReadResult) Version {
	if f.Record.Kind() != store.KindItem || f.CausalMetaLen > 0 {
		return Version{}
	}
	return Version{f.Record.Ballot, f.Record.Epoch}
}

// IsZero reports whether v identifies no record.
func (v Version) IsZero() bool { return v.Ballot == 0 }

// ErrValueMissing means that a replica does not store the value of Call.ValueOf. The Accept had no
// effect, and can be sent again with the value.
var ErrValueMissing = errors.New("the replica does not store the value")

// canKeepValue reports whether f is a strong item whose value is not known to be corrupt.
func (r *Local) canKeepValue(c *Call, f *store.ReadResult) bool {
	return !ItemVersion(f).IsZero() && (r.Corrupt.Count() == 0 || !r.Corrupt.hasKey(c.Bucket, c.Key))
}

// readForPrepare reads the record that a Prepare returns, without a value that the proposer has.
func (r *Local) readForPrepare(c *Call) (store.ReadResult, []byte, error) {
	if !c.ValueOf.IsZero() {
		f, err := r.engine.Head(c.Bucket, c.Hash, c.Key)
		if err != nil || ItemVersion(&f) == c.ValueOf && r.canKeepValue(c, &f) {
			return f, c.Buf, err
		}
	}
	return r.engine.Get(c.Bucket, c.Hash, c.Key, c.Buf, store.NoAccess)
}

// AttachValue adds the value to an Accept that has failed with ErrValueMissing on another replica. It
// clears c.ValueOf, and reports to done whether this replica still had the value. It does not block.
func (r *Local) AttachValue(c *Call, done func(ok bool)) {
	base := c.ValueOf
	c.ValueOf = Version{}
	if !r.backgroundReads.tryStart() {
		done(false)
		return
	}
	go func() {
		defer r.backgroundReads.finish()
		f, buf, err := r.engine.Get(c.Bucket, c.Hash, c.Key, c.Buf[:0], store.NoAccess)
		if errors.Is(err, store.ErrCorrupt) {
			r.CheckRecord(c.Bucket, c.Hash, c.Key)
		}
		c.Buf, c.Item.Value = buf, f.Record.Item.Value
		stored := ItemVersion(&f)
		done(err == nil && (stored == base || stored == Version{c.Ballot, c.Epoch}))
	}()
}
