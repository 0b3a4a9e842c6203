package loader

import (
	"math"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/tools/migrate/records"
)

// batch holds the writes that are pipelined together.
type batch struct {
	bytes []byte // copies of the keys and values, which the items point into
	items []request
	keys  map[uint64]struct{} // hashes of the keys in it
}

// request is the write of one record. Not every server can store its siblings and index terms; see
// Loader.needsAllValues.
type request struct {
	op                 kv.Op
	size               int   // Total size of the key and values
	expiry             int64 // of the last value to expire, in milliseconds since 1970; 0: never
	inDoubt            bool  // An earlier attempt may have stored the record
	valueCount         int   // 0 if the key has no siblings
	hasTooManySiblings bool
	termsDropped       bool // the server cannot store the record's index terms
	expiryDropped      bool // the server cannot store the expiration time
	isComparing        bool // The next attempt reads the key, to compare it with op
	keepsTouch         bool // The next attempt replaces only the value; see worker.mayBeTouched
}

// lastMemcachedExpiry is in January 2038. memcached reads a later time as negative, and drops the key at once.
const lastMemcachedExpiry = math.MaxInt32 * 1000

// addRecord adds a write of as much of a record as the server supports. The result is valid until the next call.
func (b *batch) addRecord(r *records.Record, overwrite, withAllValues bool) *request {
	req := request{size: len(r.Key) + len(r.Value), expiry: r.Expiry}
	if len(r.Siblings) > 0 {
		req.valueCount = 1 + len(r.Siblings)
		req.hasTooManySiblings = !fitsOneRequest(r)
	}
	explicitTerms, value := terms.SplitRawValue(r.Value)
	req.termsDropped = len(explicitTerms) > 0
	for i := range r.Siblings {
		explicitTerms, _ := terms.SplitRawValue(r.Siblings[i].Value)
		req.termsDropped = req.termsDropped || len(explicitTerms) > 0
	}
	req.termsDropped = req.termsDropped && !withAllValues
	req.op = kv.Op{Kind: kv.Add, Key: b.copyBytes(r.Key), Flags: r.Flags, Expiry: toWritableExpiry(r.Expiry)}
	req.op.Stale = r.Stale
	if overwrite || r.ReplacesCAS != 0 {
		req.op.Kind = kv.Set
		req.op.Compare, req.op.CAS = r.ReplacesCAS != 0, r.ReplacesCAS
	}
	switch {
	case r.Delete:
		req.op.Kind, req.op.Compare = kv.Delete, true
	case req.op.Compare && r.HasReadExpiry: // A touch leaves the CAS unique unchanged, and the write must not undo it
		req.op.DetectTouch, req.op.ReadExpiry = true, r.ReadExpiry
	}
	if !withAllValues {
		req.op.Value = b.copyBytes(value)
		b.items = append(b.items, req)
		return &b.items[len(b.items)-1]
	}
	// Kept marks the value as raw, so it includes its index terms. Beside has the siblings. Restored marks a number as
	// the copied total of an always-writable counter.
	req.op.Kept, req.op.Value = true, b.copyBytes(r.Value)
	req.op.Restored = true
	neverExpires := r.Expiry == 0
	for _, it := range r.Siblings {
		req.op.Beside = append(req.op.Beside, kv.Item{
			Value:  b.copyBytes(it.Value),
			Flags:  it.Flags,
			Expiry: toWritableExpiry(it.Expiry),
			Stale:  it.Stale,
		})
		req.size += len(it.Value)
		req.expiry = max(req.expiry, it.Expiry)
		neverExpires = neverExpires || it.Expiry == 0
	}
	if neverExpires {
		req.expiry = 0
	}
	b.items = append(b.items, req)
	return &b.items[len(b.items)-1]
}

// copyBytes copies data into the batch, because the caller of Add may reuse its record.
func (b *batch) copyBytes(data []byte) []byte {
	from := len(b.bytes)
	b.bytes = append(b.bytes, data...)
	return slices.Clip(b.bytes[from:])
}

// toWritableExpiry returns an expiration time that every server accepts.
func toWritableExpiry(expiry int64) int64 {
	if expiry < 0 { // An operation would read it as a TTL
		return 1
	}
	return expiry
}

// dropExpired removes the expired records and reports them. It keeps those that replace a known older value,
// which would otherwise outlive them.
func (b *batch) dropExpired(l *Loader) {
	b.items = slices.DeleteFunc(b.items, func(req request) bool {
		isDropped := l.clock.hasExpired(req.expiry) && !req.op.Compare
		if isDropped {
			l.report(Outcome{Key: req.op.Key, Kind: Expired})
		}
		return isDropped
	})
}

func (b *batch) reset() {
	clear(b.items[:cap(b.items)])
	b.items = b.items[:0]
	clear(b.keys)
	if cap(b.bytes) > 4*maxBatchBytes { // Do not keep the memory of a large value
		b.bytes = nil
	}
	b.bytes = b.bytes[:0]
}
