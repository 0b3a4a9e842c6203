package store

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
)

// PurgeRequest removes a key's record if it still has the given ballot. It fails with ErrConflict if the record has
// changed, does not exist, or is of the other consistency mode. The requests of one Engine.PurgeAll share an fsync.
//
// Without a Digest, it removes a strong record. In the same durable step it raises the bucket's minimum ballot to the
// record's promise, so the promise outlives the record. With ballot 0, it removes a promise-only record or a corrupt
// record. A corrupt record's promise may be unknown, so the minimum ballot need not rise, and the caller has the same
// obligation as with Write.ReplaceCorrupt. Corruption that cannot be attributed to the key remains, and still causes
// ErrCorrupt.
//
// With a Digest, it removes a record that has causal metadata and that digest. Such a record holds no real promise,
// so the minimum ballot is unchanged.
type PurgeRequest struct {
	Hash   uint64
	Key    []byte
	Ballot kv.Ballot
	// Digest is the Promise of a record with causal metadata, which is never 0. It is 0 for any other record.
	Digest kv.Ballot
	Err    error
}

// PurgeOne purges a single record.
func PurgeOne(e Engine, b kv.Bucket, r PurgeRequest) error {
	requests := []PurgeRequest{r}
	e.PurgeAll(b, requests)
	return requests[0].Err
}

// BoundsReader is the part of a store that has the purge.Bounds of its buckets.
type BoundsReader interface {
	MinBallot(b kv.Bucket) kv.Ballot
	Watermark(b kv.Bucket) kv.Watermark
}

// ReadBounds returns the bounds of a bucket.
func ReadBounds(r BoundsReader, b kv.Bucket) purge.Bounds {
	return purge.Bounds{MinBallot: r.MinBallot(b), Watermark: r.Watermark(b)}
}
