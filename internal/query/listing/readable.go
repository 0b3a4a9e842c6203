package listing

import (
	"context"
	"slices"

	"unkai"
	"unkai/internal/store"
)

type noRetriesKey struct{}

// WithoutRetries returns a context in which listings and digests fail at once if a bucket is
// unavailable. It is for callers that skip such buckets.
func WithoutRetries(ctx context.Context) context.Context {
	return context.WithValue(ctx, noRetriesKey{}, true)
}

// ReadablePage is the result of ListReadable.
type ReadablePage struct {
	// Keys are in hash order. A key without an item could not be read.
	Keys []unkai.Listed
	// Covered is the hash up to which Keys is complete.
	Covered uint64
}

// ListReadable lists keys with their raw values and siblings from a range within one bucket. Unlike
// ListPage, it continues after a key that it cannot read. It fails at once if the bucket lacks a
// quorum. It may take long, and calls keepAlive repeatedly while it runs.
// A backup uses it to save the keys that are still readable.
//
// A key is uncertain if the replicas' records do not decide its value, so it needs a read (merge.go). A raw
// value includes the index terms that a client supplied. Siblings are the conflicting versions of a key.
func (l *Lister) ListReadable(ctx context.Context, hashes store.HashRange, prefixes [][]byte, keepAlive func() error) (ReadablePage, error) {
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	bl := l.newBucketListing(&unkai.List{Prefixes: prefixes, Values: true, Siblings: true}, &listRequest{hashes: hashes, prefixes: prefixes, limit: keysPerStep, bytes: defaultBytes})
	if err := bl.collectResponses(ctx, true /* callAll */); err != nil {
		return ReadablePage{}, err
	}
	m, err := bl.mergeResponses()
	if err != nil {
		return ReadablePage{}, err
	}
	unreadable := map[string]bool{}
	for chunk := range slices.Chunk(m.uncertain, readBatchSize) { // Failed reads are slow, and the page limits the bytes
		bl.readKeys(m.keys, chunk, func(key []byte, _ error) { unreadable[string(key)] = true })
		if err := keepAlive(); err != nil {
			return ReadablePage{}, err
		}
	}
	keys := slices.DeleteFunc(m.keys, func(k unkai.Listed) bool { return !k.Item.Exists() && !unreadable[string(k.Key)] })
	keys, err = expandGroups(bl.top, bl.query, keys)
	return ReadablePage{Keys: keys, Covered: m.covered}, err
}
