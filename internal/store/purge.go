package store

import "unkai"

// PurgeRequest holds the arguments and the result of Engine.Purge or Engine.PurgeEventual.
type PurgeRequest struct {
	Hash   uint64
	Key    []byte
	Ballot unkai.Ballot
	// Digest is the Promise of a record with causal metadata, and 0 for any other record.
	Digest unkai.Ballot
	Err    error
}

// BulkPurger is an Engine that purges many records more cheaply together than one at a time.
type BulkPurger interface {
	// PurgeAll purges records of one bucket and sets each request's Err. It returns when the purges
	// are durable.
	PurgeAll(b unkai.Bucket, requests []PurgeRequest)
}

// PurgeAll implements BulkPurger.PurgeAll for any engine. It falls back to single purges.
func PurgeAll(e Engine, b unkai.Bucket, requests []PurgeRequest) {
	if bulk, ok := e.(BulkPurger); ok {
		bulk.PurgeAll(b, requests)
		return
	}
	for i := range requests {
		if r := &requests[i]; r.Digest != 0 {
			r.Err = e.PurgeEventual(b, r.Hash, r.Key, r.Ballot, r.Digest)
		} else {
			r.Err = e.Purge(b, r.Hash, r.Key, r.Ballot)
		}
	}
}
