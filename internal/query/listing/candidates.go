package listing

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// This file serves MsgQuery on a replica. The replica collects key hashes from its local indexes and looks up their
// keys. The requester reads each of these candidates and tests its value. A query without conditions searches the
// buckets instead of the indexes (sparse.go).

// Indexes gives access to this node's secondary indexes.
type Indexes interface {
	// IsBuilt reports whether an index covers all records on this node.
	IsBuilt(number uint32) bool
	// Candidates iterates over index entries, like store.Engine.ScanCandidates.
	Candidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error]
}

const (
	// maxHashes limits the hashes that one condition yields for a response. The replica holds the hashes of
	// all conditions in memory together.
	// With more matches, the response covers a shorter hash range, and the requester continues from its end.
	maxHashes = 1 << 16
	// entriesPerKey is the cost of listing one key, in index entries read.
	entriesPerKey = 8
	// entrySize is the approximate size of an index entry, in bytes.
	entrySize = 64
	// hashesPerLookup is the maximum number of hashes that one scan of the store looks up.
	// lookUpKeys checks lookupTimeout only between scans.
	hashesPerLookup = 1024
	// lookupTimeout limits the key lookups for one response, because the caller times out soon
	// after.
	lookupTimeout = time.Second
)

// handleQuery returns the candidates up to the hash resp.covered, after which the requester continues. If it reports
// tooMany, the requester falls back to a full scan. StatusUnknown means that a required index is not built.
func (l *Lister) handleQuery(in *wire.Reader) ([]byte, error) {
	q, err := readQueryRequest(in)
	if err != nil {
		return nil, err
	}
	pool := l.acquireQuerySlot(&q)
	if pool == nil {
		return nil, errTooManyScans
	}
	defer pool.release()
	if len(q.conditions) == 0 {
		resp, err := l.searchBuckets(&q)
		return l.encodeCandidates(&resp, q.epoch), err
	}
	if !l.hasBuiltIndexes(&q) {
		return []byte{byte(bucketrpc.StatusUnknown)}, nil
	}
	top := l.View()
	h, read, err := l.collectHashes(&q)
	// The response also reports whether the query covers a live value that could not be indexed.
	hasUnreadable := false
	if err == nil {
		hasUnreadable, err = l.hasUnreadable(&q)
	}
	if err != nil {
		return nil, fmt.Errorf("read an index: %w", err)
	}
	if !l.hasBuiltIndexes(&q) { // An index was dropped during the scan
		return []byte{byte(bucketrpc.StatusUnknown)}, nil
	}
	resp := queryResponse{epoch: top.Epoch, covered: h.covered, tooMany: h.tooMany, hasUnreadable: hasUnreadable}
	if !h.tooMany {
		lookup := keyLookup{queryRequest: &q, queryResponse: &resp}
		if err := l.lookUpKeys(&lookup, h.hashes); err != nil {
			return nil, err
		}
		read += lookup.read
	}
	if read > maxReadBytes {
		ctx, cancel := context.WithTimeout(context.Background(), maxYield)
		defer cancel()
		_ = l.WaitForThrottle(ctx, read) // After a timeout, later callers wait longer instead
	}
	return l.encodeCandidates(&resp, q.epoch), nil
}

// acquireQuerySlot returns the pool in which it has taken a slot, or nil. It does not wait, because other replicas may
// complete the requester's quorum. A query with conditions takes a slot for lookups, or else one for scans. A query
// without conditions is a scan, and can only take the latter.
func (l *Lister) acquireQuerySlot(q *queryRequest) *slotPool {
	if len(q.conditions) > 0 && l.lookups.tryAcquire() {
		return l.lookups
	}
	if l.scans.tryAcquire() {
		return l.scans
	}
	return nil
}

// encodeCandidates completes the response to a requester with the topology of epoch e.
func (l *Lister) encodeCandidates(resp *queryResponse, e kv.Epoch) []byte {
	resp.excluded = l.appendChangedBuckets(resp.excluded, e) // After the scan, during which they may move
	slices.Sort(resp.excluded)
	resp.excluded = slices.Compact(resp.excluded)
	return resp.appendTo([]byte{byte(bucketrpc.StatusOK)})
}

// appendChangedBuckets appends the buckets for which a requester with the topology of epoch e must
// not count this node: those that have changed since e, and those of which this node is not a member. The epoch alone
// is not enough, because a node that rejoins without its data can lose a bucket whose epoch stays the same.
func (l *Lister) appendChangedBuckets(dst []kv.Bucket, e kv.Epoch) []kv.Bucket {
	top := l.View()
	if top.Epoch <= e {
		return dst
	}
	for b := range top.Buckets {
		if route := top.Route(kv.Bucket(b)); route.Epoch > e || !slices.Contains(route.Members, l.Self) {
			dst = append(dst, kv.Bucket(b))
		}
	}
	return dst
}

func (l *Lister) hasBuiltIndexes(q *queryRequest) bool {
	isUnbuilt := func(c indexCondition) bool { return !l.Indexes.IsBuilt(c.index) }
	return l.Indexes != nil && !slices.ContainsFunc(q.conditions, isUnbuilt)
}

// collectHashes returns the hashes of the keys that may match all conditions, and the number of
// bytes read. The most selective condition determines the covered range. Conditions that cover as
// much are intersected with it. The others are tested later, when the keys are read.
func (l *Lister) collectHashes(q *queryRequest) (best hashSet, read int, err error) {
	limit := min(max(q.limit, hashesPerLookup), maxHashes)
	if len(q.conditions) > 1 {
		limit = maxHashes
	}
	all := make([]hashSet, len(q.conditions))
	best.tooMany = true
	for i := range all {
		h := &all[i]
		*h = hashSet{covered: q.last, limit: limit, entryBudget: l.entryBudget(q.limit)}
		if err := h.scanIndex(l.Indexes, &q.conditions[i], q.first); err != nil {
			return best, read, err
		}
		read += h.entries * entrySize
		if !h.tooMany && (best.tooMany || h.covered > best.covered) {
			best = *h
		}
	}
	for i := range all {
		if h := &all[i]; !h.tooMany && h.covered >= best.covered {
			best.hashes = slices.DeleteFunc(slices.Clone(best.hashes), func(hash uint64) bool { // It may alias h
				_, isFound := slices.BinarySearch(h.hashes, hash)
				return !isFound
			})
		}
	}
	return best, read, nil
}

// entryBudget returns how many index entries a range condition may read for a page of limit keys.
// Each page rereads the whole range. Above the budget enough keys match that a full scan is
// cheaper.
// With m matches, a page reads m entries, whereas a scan lists about limit*items/m keys to fill it. The square root is
// the m at which both cost the same.
func (l *Lister) entryBudget(limit int) int {
	items := float64(l.Replica.StoreStats().Items)
	return max(hashesPerLookup, int(math.Sqrt(entriesPerKey*items*float64(limit))))
}

// hashSet collects the hashes of the keys that may match one condition. It is complete up to the
// hash covered.
type hashSet struct {
	hashes      []uint64
	covered     uint64
	limit       int  // Maximum number of hashes; covered is lowered to keep it
	entryBudget int  // Maximum entries to read for a range condition
	entries     int  // Entries read so far
	tooMany     bool // The scan exceeded entryBudget, so hashes is incomplete
}

// scanIndex adds the hashes of the entries that match c, from the hash first on.
func (h *hashSet) scanIndex(x Indexes, c *indexCondition, first uint64) error {
	for _, r := range c.terms {
		from, last := store.Term{Index: c.index, Value: r.First}, store.Term{Index: c.index, Value: r.Last}
		at := store.Candidate{Term: from}
		isSingleTerm := from == last
		if isSingleTerm { // Its entries are in hash order
			at.Hash = first
		}
		for e, err := range x.Candidates(at, last) {
			if err != nil {
				return err
			}
			h.entries++
			if isSingleTerm && e.Hash > h.covered {
				break
			}
			h.addHash(first, e.Hash)
			if !isSingleTerm && h.entries > h.entryBudget {
				h.tooMany = true
				return nil
			}
		}
	}
	h.sortAndTruncate()
	return nil
}

// addHash adds a hash that lies between first and h.covered. It truncates the set at twice its
// limit.
func (h *hashSet) addHash(first, hash uint64) {
	if hash < first || hash > h.covered {
		return
	}
	h.hashes = append(h.hashes, hash)
	if len(h.hashes) >= 2*h.limit {
		h.sortAndTruncate()
	}
}

func (h *hashSet) sortAndTruncate() {
	slices.Sort(h.hashes)
	h.hashes = slices.Compact(h.hashes)
	if len(h.hashes) > h.limit {
		h.covered = h.hashes[h.limit] - 1
		h.hashes = h.hashes[:h.limit]
	}
}

// keyLookup adds keys to a response, within the limits of its request.
type keyLookup struct {
	*queryRequest
	*queryResponse
	size     int    // Bytes of keys in the response
	read     int    // Bytes read from the store
	lastHash uint64 // Hash of the last intact record
	ended    bool   // The response is complete, and covered is final
}

// lookUpKeys adds the keys with these hashes to the response. It does at least one scan, even after lookupTimeout.
func (l *Lister) lookUpKeys(n *keyLookup, hashes []uint64) error {
	space := l.View().Space()
	top := l.View()
	start := time.Now()
	for total := len(hashes); len(hashes) > 0 && !n.ended; {
		if len(hashes) < total && time.Since(start) > lookupTimeout {
			n.covered = hashes[0] - 1
			return nil
		}
		b := space.Bucket(hashes[0])
		var ranges []store.HashRange
		for len(hashes) > 0 && len(ranges) < hashesPerLookup && space.Bucket(hashes[0]) == b {
			ranges = append(ranges, store.HashRange{First: hashes[0], Last: hashes[0]})
			hashes = hashes[1:]
		}
		if !slices.Contains(top.Route(b).Members, l.Self) {
			continue // Stale entries of a bucket that has moved to other nodes
		}
		options := replica.ScanOptions{Purpose: replica.ScanForListing, Ranges: ranges, OnCorrupt: replica.YieldCorrupt}
		err := l.Replica.Scan(b, options, n.addKey)
		if errors.Is(err, store.ErrCorrupt) { // Other replicas must respond for this bucket
			n.excluded = append(n.excluded, b)
			continue
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addKey adds a key to the response. If the response is full, it stops the scan at the next new
// hash.
func (n *keyLookup) addKey(e *store.Entry, corrupt bool) bool {
	full := len(n.keys) >= n.limit || n.size >= n.bytes || n.read >= maxScanned
	if !corrupt && full && e.Hash != n.lastHash { // Corrupt records may arrive in any order
		n.covered, n.ended = e.Hash-1, true
		return false
	}
	size := len(e.Key) + e.Record.Len()
	n.read += size
	if !corrupt {
		n.lastHash = e.Hash
	}
	if hasAnyPrefix(e.Key, n.prefixes) {
		n.keys = append(n.keys, candidate{hash: e.Hash, size: size, key: slices.Clone(e.Key)})
		n.size += len(e.Key) + keyOverhead
	}
	return true
}
