package listing

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/store"
)

// A listing of a rare prefix would spend one request per bucket to find almost nothing. If it needs only the
// keys (canSearch), it continues as a query without conditions, for which each node searches many buckets in
// one request.
//
// Each node returns candidates, complete up to the hash in the field covered. The requester then reads the
// candidates, and adds those that match to its page.

const (
	// A listing is sparse if a step finds fewer than sparseKeys keys. A search needs a separate read of each key
	// that it finds, so it is cheaper only if the keys are few.
	sparseKeys = 8
	// searchTimeout is how long a node searches for one request, and how long it waits for the throttle.
	searchTimeout = 100 * time.Millisecond
	// keysPerClockCheck is the number of keys that a search reads between two checks of its timeout.
	keysPerClockCheck = 1024
)

// A search for a rare prefix must return its progress long before the retries end.
const _ = uint64(retryTimeout - 10*searchTimeout)

func isExcepted(key, except []byte) bool { return len(except) > 0 && bytes.HasPrefix(key, except) }

// canSearch reports whether the listing may continue as a query without conditions.
func (p *pager) canSearch() bool {
	q := &p.query
	hasFilter := len(q.Prefixes)+len(q.Except) > 0
	isKeysOnly := q.KeysOnly && !q.Values
	needsBucketRequests := q.AllReplicas || len(q.Only) > 0
	return hasFilter && isKeysOnly && !needsBucketRequests
}

// searchNodes is like listRanges for as many buckets as the nodes search in one request. After an error
// the page is unchanged, and the caller falls back to listRanges, which retries. next is the hash at which to
// continue, or 0 at the end of the listing.
func (p *pager) searchNodes(ctx context.Context, cursor uint64) (next uint64, err error) {
	search := queryPager{pager: *p}
	ctx = WithoutRetries(ctx)
	found, err := search.fetchCandidates(ctx, cursor)
	if err == nil {
		next, err = search.readCandidates(ctx, &found)
	}
	if err != nil {
		return 0, err
	}
	*p = search.pager
	if next == 0 && found.covered < p.query.Last { // All candidates were read, but the search stopped early
		next = found.covered + 1
	}
	return next, nil
}

// findDatabases returns the Redis databases that can have matching keys, so that the search can skip the buckets that
// hold none of them. The keys of all databases but 0 start with rediskey.ReservedPrefix.
func (q *queryRequest) findDatabases() (databases rediskey.DatabaseSet) {
	switch {
	case string(q.except) == rediskey.ReservedPrefix:
		return rediskey.DefaultDatabase
	case len(q.prefixes) == 0:
		return rediskey.AllDatabases
	}
	for _, prefix := range q.prefixes {
		databases |= rediskey.DatabasesUnder(prefix)
	}
	return databases
}

// searchBuckets serves a query without conditions. Its candidates include deleted keys, because another
// replica may still have their items.
func (l *Lister) searchBuckets(q *queryRequest) (queryResponse, error) {
	top := l.View()
	space, databases := top.Space(), q.findDatabases()
	resp := queryResponse{epoch: top.Epoch, covered: q.last}
	search := keySearch{queryRequest: q, queryResponse: &resp, start: time.Now()}
	l.Replica.WaitForInFlight() // The scan must see the writes admitted under an earlier topology
	for i := int(space.Bucket(q.first)); i <= int(space.Bucket(q.last)) && !search.ended; i++ {
		b := kv.Bucket(i)
		if !slices.Contains(top.Route(b).Members, l.Self) {
			continue
		}
		hashes := store.HashRange{First: max(q.first, space.FirstHash(b)), Last: min(q.last, space.LastHash(b))}
		switch err := l.Replica.ScanDatabases(b, hashes, databases, search.visit); {
		case errors.Is(err, store.ErrCorrupt): // Other replicas must respond for this bucket
			resp.excluded = append(resp.excluded, b)
		case err != nil:
			return resp, err
		}
		if !search.ended && time.Since(search.start) > searchTimeout {
			resp.covered, search.ended = hashes.Last, true
		}
	}
	if search.scannedBytes > 0 {
		ctx, cancel := context.WithTimeout(context.Background(), searchTimeout)
		defer cancel()
		_ = l.WaitForThrottle(ctx, search.scannedBytes) // After a timeout, later callers wait longer instead
	}
	return resp, nil
}

// keySearch is a node's scan for one query without conditions.
type keySearch struct {
	keyLookup
	start        time.Time
	scannedKeys  int
	scannedBytes int
}

// visit adds a matching key to the response, and reports whether the scan continues.
func (s *keySearch) visit(e *store.Entry, corrupt bool) bool {
	s.scannedKeys++
	s.scannedBytes += len(e.Key) + store.MaxRecordOverhead
	canStopHere := !corrupt && e.Hash > s.first
	// Only a very large bucket takes this long.
	if s.scannedKeys%keysPerClockCheck == 0 && canStopHere && time.Since(s.start) > 2*searchTimeout {
		s.covered, s.ended = e.Hash-1, true
		return false
	}
	if !hasAnyPrefix(e.Key, s.prefixes) || isExcepted(e.Key, s.except) {
		return true
	}
	return s.addKey(e, corrupt)
}
