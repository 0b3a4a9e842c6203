package listing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/terms"
	"unkai/internal/peer"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
	"unkai/internal/telemetry/activity"
)

// Config configures a Lister.
type Config struct {
	*bucketrpc.Client
	// RunBatch runs at least one of the batch's operations that have no result yet, through the
	// same path as client operations.
	RunBatch func(*kv.Batch)
	Now      func() int64 // Unix milliseconds
	// Indexes are this node's secondary indexes, or nil.
	Indexes Indexes
	// SlowLog receives the slow and failed pages of ListPage. It may be nil.
	SlowLog *activity.SlowLog
}

// Lister lists and queries the keys of the cluster.
//
// A Lister also serves the requests that other nodes send for their pages (handler.go).
type Lister struct {
	Config

	listingPages   *slotPool // Also for broad queries
	queryPages     *slotPool
	backupPages    *slotPool
	scans          *slotPool    // Responses of this replica that read the store
	lookups        *slotPool    // Responses of this replica that read an index
	activeRequests atomic.Int64 // Handler calls in progress
	closed         atomic.Bool
	broadQueries   broadQueryCache
	localMux       bucketrpc.Mux // Serves this node's own requests
}

// New returns a Lister. Other nodes can call it after RegisterHandlers.
func New(cfg Config) *Lister {
	l := &Lister{
		Config:       cfg,
		listingPages: newSlotPool(maxPages, maxWaitingPages, maxWait),
		queryPages:   newSlotPool(maxPages, maxWaitingPages, maxWait),
		backupPages:  newSlotPool(MaxBackupPages, maxWaitingPages, maxWait),
		scans:        newSlotPool(maxScans, maxWaitingScans, maxYield),
		lookups:      newSlotPool(maxLookups, 0 /* maxWaiting */, 0 /* timeout */),
		localMux:     bucketrpc.Mux{},
	}
	l.RegisterHandlers(l.localMux)
	return l
}

const (
	// maxBuckets limits the buckets listed concurrently. Their responses share the budget of one
	// page. Distant replicas raise it by the distance factor, up to maxDistantBuckets.
	maxBuckets        = 8
	maxDistantBuckets = 32
	// keysPerStep is the approximate number of keys requested at a time. Replicas read them and the
	// lister merges them without yielding, which delays clients. The distance factor multiplies it.
	keysPerStep = 1000

	// The default and maximum number of keys in a page, and the same for its bytes.
	defaultLimit = 10_000
	maxLimit     = 100_000
	defaultBytes = 1 << 20
	maxBytes     = 16 << 20
)

// A page travels to a gateway in one message.
const _ = uint64(peer.MaxBodyLen - maxBytes - maxLimit*keyOverhead)

// MaxPageTime is the longest time that [Lister.ListPage] waits and works. A caller's timeout must exceed it.
// A broad query waits for two slots.
const MaxPageTime = 2*maxWait + pageTimeout + retryTimeout

// ListPage returns the next page of a listing or query. Each returned key existed at some time
// during the call. Within its hash range, the page reflects every write of a strong key that was
// acknowledged before the call. For always-writable keys, both statements hold only for the replicas that respond:
// the page misses a write or delete that exists only on an unreachable replica or as a hint. With
// q.AllReplicas, the page may also have always-writable keys that are already deleted.
func (l *Lister) ListPage(ctx context.Context, q *kv.List) (kv.Page, error) {
	where, err := terms.ParseConditions(q.Where)
	if err != nil {
		return kv.Page{}, fmt.Errorf("%w: %w", kv.ErrQuestion, err)
	}
	start := time.Now()
	p := l.newPager(q)
	defer p.slot.release()
	var page kv.Page
	if len(where) > 0 {
		page, err = (&queryPager{pager: p, where: where}).buildPage(ctx)
	} else {
		page, err = p.buildInSlot(ctx, l.listingPages)
	}
	if l.SlowLog != nil {
		took, waited := time.Since(start), p.slot.waited
		timings := activity.Timings{Queue: waited.Milliseconds(), Replicas: (took - waited).Milliseconds()}
		l.SlowLog.RecordListing(ctx, q, took, timings, err)
	}
	if q.KeysOnly && !q.Values {
		for i := range page.Keys {
			page.Keys[i].Size = 0 // Some replicas report it anyway.
		}
	}
	if q.Values && !q.Kept { // Kept requests the raw values, with their index terms
		for i := range page.Keys {
			stripTerms(&page.Keys[i])
		}
	}
	return page, err
}

func (l *Lister) newPager(q *kv.List) pager {
	p := pager{
		Lister: l, query: *q, space: l.View().Space(), slot: &pageSlot{isBrief: q.Brief},
		limit: clampLimit(q.Limit, defaultLimit, maxLimit), bytes: clampLimit(q.Bytes, defaultBytes, maxBytes),
	}
	p.query.Last = cmp.Or(p.query.Last, math.MaxUint64)
	return p
}

// stripTerms removes the client-supplied index terms from the front of a key's values.
func stripTerms(listed *kv.Listed) {
	_, listed.Item.Value = terms.SplitRawValue(listed.Item.Value)
	listed.Size = len(listed.Item.Value)
	for i := range listed.Siblings {
		it := &listed.Siblings[i]
		_, it.Value = terms.SplitRawValue(it.Value)
	}
}

func clampLimit(n, fallback, limit int) int {
	if n <= 0 {
		return fallback
	}
	return min(n, limit)
}

// pager builds one page of a listing.
//
// In a sparse listing, each node may search many buckets in one request (sparse.go).
type pager struct {
	*Lister
	purpose
	query          kv.List
	space          ring.Space
	slot           *pageSlot
	limit, bytes   int // Remaining budget of the page
	out            []kv.Listed
	distanceFactor int // Multiplies the size of a step if replicas are distant; at least 1
}

type bucketResult struct {
	keys    []kv.Listed
	covered uint64 // keys is complete up to this hash
	err     error
}

// buildInSlot waits for a slot in pool, and builds the page. The caller releases the slot.
func (p *pager) buildInSlot(ctx context.Context, pool *slotPool) (kv.Page, error) {
	if err := p.slot.acquire(ctx, pool); err != nil {
		return kv.Page{}, err
	}
	p.distanceFactor = p.DistanceFactor(p.View().NodeIDs())
	cursor := p.query.First
	buckets := 1    // Number of buckets in the next step
	if p.isBackup { // It lists a few buckets per request, so growing steps would each cost a round trip
		buckets = min(p.distanceFactor, maxBuckets)
	}
	canSearch := p.canSearch()
	for {
		ranges := p.bucketRanges(cursor, buckets)
		keysBefore, bytesBefore := len(p.out), p.bytes
		next, err := p.listRanges(ctx, ranges)
		if err != nil {
			return kv.Page{}, err
		}
		isSparse := len(p.out)-keysBefore < sparseKeys
		for isSparse && canSearch && next != 0 && !p.isFull() {
			searched, err := p.searchNodes(ctx, next)
			if err != nil { // The listing of each bucket retries, and explains a failure
				canSearch = false
				break
			}
			next = searched
			if p.slot.hasExpired() {
				break
			}
		}
		switch {
		case next == 0:
			return kv.Page{Keys: p.out, Done: true}, nil
		case p.isFull() || p.slot.hasExpired():
			return kv.Page{Keys: p.out, Next: next}, nil
		}
		cursor = next
		if cursor != p.space.FirstHash(p.space.Bucket(cursor)) { // The bucket has more keys
			buckets = 1
			continue
		}
		// Request as many buckets as will probably fill the rest of the page.
		keysPerBucket := max(1, (len(p.out)-keysBefore)/len(ranges))
		bytesPerBucket := max(1, (bytesBefore-p.bytes)/len(ranges))
		needed := min(p.maxStepKeys()/keysPerBucket, p.bytes/bytesPerBucket)
		allowed := min(2*buckets*p.distanceFactor, maxBuckets*p.distanceFactor, maxDistantBuckets)
		buckets = max(1, min(needed, allowed))
	}
}

// maxStepKeys returns the number of keys to request at a time.
func (p *pager) maxStepKeys() int { return min(p.limit, keysPerStep*p.distanceFactor) }

// bucketRanges returns one hash range for each of the next buckets, starting at cursor.
func (p *pager) bucketRanges(cursor uint64, buckets int) (out []store.HashRange) {
	for len(out) < buckets {
		last := min(p.query.Last, p.space.LastHash(p.space.Bucket(cursor)))
		out = append(out, store.HashRange{First: cursor, Last: last})
		if last == p.query.Last {
			break
		}
		cursor = last + 1
	}
	return out
}

// requestedRanges returns the parts of the query's Only ranges that lie within r.
func (p *pager) requestedRanges(r store.HashRange) (out []store.HashRange) {
	for _, o := range p.query.Only {
		if o := (store.HashRange{First: max(o[0], r.First), Last: min(o[1], r.Last)}); o.First <= o.Last {
			out = append(out, o)
		}
	}
	return out
}

// listRanges lists the ranges concurrently and adds their keys until the page is full. It returns
// the hash at which to continue, or 0 at the end.
func (p *pager) listRanges(ctx context.Context, ranges []store.HashRange) (next uint64, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results, maxKeys := make([]bucketResult, len(ranges)), p.maxStepKeys()
	wait.ForEach(ranges, func(i int, r store.HashRange) {
		req := listRequest{
			hashes:   r,
			only:     p.requestedRanges(r),
			prefixes: p.query.Prefixes,
			limit:    maxKeys,
			bytes:    p.bytes,
		}
		if len(req.only) == 0 && len(p.query.Only) > 0 {
			results[i].covered = r.Last // No requested range lies in this bucket
			return
		}
		if len(ranges) > 1 { // Allow twice the even share, because buckets differ in size
			req.limit, req.bytes = 2*maxKeys/len(ranges)+1, 2*p.bytes/len(ranges)+1
		}
		// listBucket merges the replicas' lists. If their records do not decide a key's value, it reads the key as a
		// client would (merge.go).
		results[i] = p.listBucket(ctx, &req)
		if results[i].err != nil {
			cancel()
		}
	})
	for i := range results { // Prefer the original error to the cancellations that it caused
		if e := results[i].err; e != nil && (err == nil || errors.Is(err, context.Canceled)) {
			err = e
		}
	}
	if err != nil {
		return 0, err
	}
	found := 0
	for i := range results {
		found += len(results[i].keys)
	}
	p.reserve(found)
	for i := range results {
		for k := range results[i].keys {
			listed := &results[i].keys[k]
			if p.endsBefore(listed.Hash) {
				return listed.Hash, nil
			}
			if !isExcepted(listed.Key, p.query.Except) {
				p.addKey(listed)
			}
		}
		if results[i].covered < ranges[i].Last {
			return results[i].covered + 1, nil
		}
	}
	if last := ranges[len(ranges)-1].Last; last != p.query.Last {
		return last + 1, nil
	}
	return 0, nil
}

// reserve makes space for n more keys, or for the rest of the page if that is less. It doubles the capacity, because
// append grows a large slice by only a quarter, and would copy a page of many steps several times.
func (p *pager) reserve(n int) {
	rest := max(p.limit, 0) + 1
	if min(n, rest) > cap(p.out)-len(p.out) {
		p.out = slices.Grow(p.out, min(max(n, len(p.out)), rest))
	}
}

func (p *pager) isFull() bool { return len(p.out) > 0 && (p.limit <= 0 || p.bytes <= 0) }

// endsBefore reports whether a key with this hash belongs on the next page. A full page still takes
// the keys with its last hash, because the cursor cannot separate them.
func (p *pager) endsBefore(hash uint64) bool { return p.isFull() && p.out[len(p.out)-1].Hash != hash }

func (p *pager) addKey(listed *kv.Listed) {
	p.out = append(p.out, *listed)
	p.limit--
	p.bytes -= len(listed.Key) + len(listed.Item.Value) + keyOverhead
	for i := range listed.Siblings {
		p.bytes -= len(listed.Siblings[i].Value) + keyOverhead
	}
}
