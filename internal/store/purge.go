package store

import "unkai"

// PurgeRequest holds the arguments and the result of Engine.Purge or Engine.PurgeEventual.
// Both remove a key's record if it still has the given ballot. The sweeper passes many requests to
// Engine.PurgeAll, so that they can share an fsync.
type PurgeRequest struct {
	Hash   uint64
	Key    []byte
	Ballot unkai.Ballot
	// Digest is the Promise of a record with causal metadata, and 0 for any other record.
	Digest unkai.Ballot
	Err    error
}

// PurgeEach implements Engine.PurgeAll with single purges.
func PurgeEach(e Engine, b unkai.Bucket, requests []PurgeRequest) {
	for i := range requests {
		if r := &requests[i]; r.Digest != 0 {
			r.Err = e.PurgeEventual(b, r.Hash, r.Key, r.Ballot, r.Digest)
		} else {
			r.Err = e.Purge(b, r.Hash, r.Key, r.Ballot)
		}
	}
}
