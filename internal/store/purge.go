package store

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
)

// PurgeRequest holds the arguments and the result of Engine.Purge or Engine.PurgeEventual.
// Both remove a key's record if it still has the given ballot. The sweeper passes many requests to
// Engine.PurgeAll, so that they can share an fsync.
type PurgeRequest struct {
	Hash   uint64
	Key    []byte
	Ballot kv.Ballot
	// Digest is the Promise of a record with causal metadata, and 0 for any other record.
	Digest kv.Ballot
	Err    error
}

// PurgeEach implements Engine.PurgeAll with single purges.
func PurgeEach(e Engine, b kv.Bucket, requests []PurgeRequest) {
	for i := range requests {
		if r := &requests[i]; r.Digest != 0 {
			r.Err = e.PurgeEventual(b, r.Hash, r.Key, r.Ballot, r.Digest)
		} else {
			r.Err = e.Purge(b, r.Hash, r.Key, r.Ballot)
		}
	}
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
