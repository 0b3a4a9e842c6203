package listing

import (
	"context"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
	"unkai/internal/store"
)

// This file has the listings for backups. They differ from a client's listing in one rule. At least half of a
// bucket's replicas must respond, even for always-writable keys. A node on the small side of a network partition
// could otherwise replace good data in a backup with its outdated copy.

// MaxBackupPages limits the pages that a node builds for backups concurrently. The pages of clients have their own
// limit, so a backup cannot starve them.
const MaxBackupPages = 8

// Content is what a listing for a backup returns in Item.Value.
type Content uint8

const (
	// RawValues are the stored values, including their index terms.
	RawValues Content = iota
	// ValueDigests replaces each value with its 8-byte little-endian [ring.Digest]. The digest is empty if the
	// item's CAS unique identifies the value (isIdentifiedByCAS). No replica reads such a value from disk.
	ValueDigests
)

// purpose distinguishes the listings of backups. The zero value is a client's listing.
type purpose struct {
	isBackup bool
	content  Content
}

// ListBackupPage is ListPage for a backup. It returns all siblings. It uses only the hash ranges, the prefixes and
// the limits of q.
func (l *Lister) ListBackupPage(ctx context.Context, q *kv.List, content Content) (kv.Page, error) {
	p := l.newPager(&kv.List{
		First: q.First, Last: q.Last, Only: q.Only, Prefixes: q.Prefixes, Limit: q.Limit, Bytes: q.Bytes,
		Values: true, Siblings: true,
	})
	p.purpose = purpose{isBackup: true, content: content}
	defer p.slot.release()
	return p.buildInSlot(ctx, l.backupPages)
}

// isIdentifiedByCAS reports whether a strong record's CAS unique is the ballot that wrote it. Ballots never repeat,
// so an earlier copy of the key with that unique has the same value. Any other unique may be one that a client has
// chosen, and has used for several values.
func isIdentifiedByCAS(r *store.Record, visibleCAS uint64) bool {
	return r.Ballot != 0 && visibleCAS == uint64(r.Ballot)
}

func digestValue(value []byte) []byte { return wire.AppendU64(nil, ring.Digest(value)) }

// digestValues replaces the values of a key and its siblings with their digests.
func digestValues(k *kv.Listed) {
	k.Item.Value = digestValue(k.Item.Value)
	for i := range k.Siblings {
		k.Siblings[i].Value = digestValue(k.Siblings[i].Value)
	}
}

type noRetriesKey struct{}

// WithoutRetries returns a context in which listings fail at once if a bucket is unavailable. It is for callers
// that skip such buckets.
func WithoutRetries(ctx context.Context) context.Context {
	return context.WithValue(ctx, noRetriesKey{}, true)
}

// ReadablePage is the result of ListReadable.
type ReadablePage struct {
	// Keys are in hash order. A key without an item could not be read.
	Keys []kv.Listed
	// Covered is the hash up to which Keys is complete.
	Covered uint64
	// Doubt is not nil if fewer than half of the replicas have responded. The keys are then always-writable ones,
	// and may be outdated or incomplete.
	Doubt error
}

// ListReadable lists keys with their raw values and siblings from a range within one bucket. Unlike
// ListBackupPage, it continues after a key that it cannot read. It fails at once if a client could not list the
// bucket. It may take long, and calls keepAlive repeatedly while it runs.
// A backup uses it to save the keys that are still readable.
func (l *Lister) ListReadable(
	ctx context.Context, hashes store.HashRange, prefixes [][]byte, keepAlive func() error,
) (ReadablePage, error) {
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	query := &kv.List{Prefixes: prefixes, Values: true, Siblings: true}
	request := &listRequest{hashes: hashes, prefixes: prefixes, limit: keysPerStep, bytes: defaultBytes}
	bl := l.newBucketListing(query, request, purpose{})
	if err := bl.collectResponses(ctx, true /* callAll */); err != nil {
		return ReadablePage{}, err
	}
	m, err := bl.mergeResponses()
	if err != nil {
		return ReadablePage{}, err
	}
	unreadable := map[string]bool{}
	// Failed reads are slow, and the page limits the bytes.
	for chunk := range slices.Chunk(m.uncertain, readBatchSize) {
		bl.readKeys(m.keys, chunk, func(key []byte, _ error) { unreadable[string(key)] = true })
		if err := keepAlive(); err != nil {
			return ReadablePage{}, err
		}
	}
	keys := slices.DeleteFunc(m.keys, func(k kv.Listed) bool {
		return !k.Item.Exists() && !unreadable[string(k.Key)]
	})
	keys, err = expandGroups(bl.top, query, RawValues, keys)
	bl.isBackup = true // The listing ran with a client's quorum. Doubt reports whether it also met that of a backup.
	return ReadablePage{Keys: keys, Covered: m.covered, Doubt: bl.checkQuorum()}, err
}
