// Package listing lists the keys of the whole cluster, each once, while they are written and
// moved: from enough replicas of each bucket to miss nothing; see docs/decisions/listing-and-indexes.md.
package listing

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/ring"
	"unkai/internal/core/terms"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
	"unkai/internal/wait"
)

// Lister lists keys. Set the fields, then use it.
type Lister struct {
	*bucketrpc.Client
	// RunBatch runs the operations of a batch that have no result yet, at least one of them, as
	// clients have them run.
	RunBatch func(*unkai.Batch)
	Now      func() int64 // milliseconds since 1970
	// Indexes are those of this node; nil: it has none.
	Indexes Indexes
	// ActiveBackupParts is how many parts of all keys are given out now.
	ActiveBackupParts atomic.Int64

	running  atomic.Int64 // pages that are being made
	scanning atomic.Int64 // questions that are being answered
	serving  atomic.Int64 // likewise, of all kinds
	closed   atomic.Bool
	broad    broad
}

const (
	// maxPages is how many pages are made at once. Each takes a few MB.
	maxPages = 4
	// maxWait is how long is waited for others' pages.
	maxWait = 2 * time.Second
	// maxBuckets is how many buckets are asked for at once. Between them the answers have what
	// fits into a page.
	maxBuckets = 8
	// keysAtOnce is about how many keys are asked for at once. Each replica reads them without a rest,
	// and who asks merges them: clients wait for that.
	keysAtOnce = 1000
	// pageTime is after how long a page ends, however little it has: few keys may have the
	// prefix. Who asks goes on with the next.
	pageTime = 3 * time.Second

	defaultLimit = 10_000
	maxLimit     = 100_000
	defaultBytes = 1 << 20
	maxBytes     = 16 << 20
)

// ErrBusy says that too many pages are being made.
var ErrBusy = errors.New("too many concurrent key listings; try again")

// ListPage is the next part of a list: of the keys that match, each of which was there at some moment
// during the call, all that were written before it.
func (l *Lister) ListPage(ctx context.Context, q *unkai.List) (unkai.Page, error) {
	where, err := terms.ParseConditions(q.Where)
	if err != nil {
		return unkai.Page{}, fmt.Errorf("%w: %w", unkai.ErrQuestion, err)
	}
	for begun := time.Now(); l.running.Add(1) > maxPages; {
		l.running.Add(-1)
		if time.Since(begun) > maxWait || wait.Sleep(ctx, again) != nil {
			return unkai.Page{}, ErrBusy
		}
	}
	defer l.running.Add(-1)
	p := pager{
		Lister: l, query: *q, space: l.Topology().Space(),
		limit: within(q.Limit, defaultLimit, maxLimit), bytes: within(q.Bytes, defaultBytes, maxBytes),
	}
	if p.query.Last == 0 {
		p.query.Last = math.MaxUint64
	}
	var page unkai.Page
	if len(where) > 0 {
		page, err = (&finder{pager: p, where: where}).page(ctx)
	} else {
		page, err = p.page(ctx)
	}
	if q.Values && !q.Kept {
		for i := range page.Keys {
			StripTerms(&page.Keys[i])
		}
	}
	return page, err
}

// StripTerms leaves the values of a key alone, without what they are kept behind.
func StripTerms(one *unkai.Listed) {
	_, one.Item.Value = terms.SplitRawValue(one.Item.Value)
	one.Size = len(one.Item.Value)
	for i := range one.Siblings {
		it := &one.Siblings[i]
		_, it.Value = terms.SplitRawValue(it.Value)
	}
}

func within(n, usual, most int) int {
	if n <= 0 {
		return usual
	}
	return min(n, most)
}

// pager makes a page.
type pager struct {
	*Lister
	query        unkai.List
	space        ring.Space
	limit, bytes int // left
	out          []unkai.Listed
}

// part is what there is of one bucket, or the first of it.
type part struct {
	keys    []unkai.Listed
	covered uint64 // the last hash up to which that is all
	err     error
}

func (p *pager) page(ctx context.Context) (unkai.Page, error) {
	until, at, buckets := time.Now().Add(pageTime), p.query.First, 1
	for {
		ranges := p.ranges(at, buckets)
		before, had := len(p.out), p.bytes
		next, err := p.some(ctx, ranges)
		if err != nil {
			return unkai.Page{}, err
		}
		switch {
		case next == 0:
			return unkai.Page{Keys: p.out, Done: true}, nil
		case p.full() || time.Now().After(until):
			return unkai.Page{Keys: p.out, Next: next}, nil
		}
		at = next
		if at != p.space.FirstHash(p.space.Bucket(at)) { // there is more of a bucket
			buckets = 1
			continue
		}
		// As many buckets as will probably fill what is left.
		keys, bytes := max(1, (len(p.out)-before)/len(ranges)), max(1, (had-p.bytes)/len(ranges))
		buckets = max(1, min(2*buckets, maxBuckets, min(p.limit, keysAtOnce)/keys, p.bytes/bytes))
	}
}

// ranges are what is left of the first buckets from a hash on.
func (p *pager) ranges(at uint64, buckets int) (out []store.HashRange) {
	for len(out) < buckets {
		last := min(p.query.Last, p.space.LastHash(p.space.Bucket(at)))
		out = append(out, store.HashRange{First: at, Last: last})
		if last == p.query.Last {
			break
		}
		at = last + 1
	}
	return out
}

// only are the ranges within one that the keys have to lie in; nil: anywhere.
func (p *pager) only(r store.HashRange) (out []store.HashRange) {
	for _, o := range p.query.Only {
		if o := (store.HashRange{First: max(o[0], r.First), Last: min(o[1], r.Last)}); o.First <= o.Last {
			out = append(out, o)
		}
	}
	return out
}

// some appends the keys of some ranges, as far as there is room, and gives the hash after the
// last; 0: that was all.
func (p *pager) some(ctx context.Context, ranges []store.HashRange) (next uint64, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	parts, most := make([]part, len(ranges)), min(p.limit, keysAtOnce)
	var wg sync.WaitGroup
	for i, r := range ranges {
		wg.Go(func() {
			limit := question{hashes: r, only: p.only(r), prefixes: p.query.Prefixes, limit: most, bytes: p.bytes}
			if len(limit.only) == 0 && len(p.query.Only) > 0 {
				parts[i].covered = r.Last // nothing is asked for
				return
			}
			if len(ranges) > 1 { // more than its share, as buckets differ a little
				limit.limit, limit.bytes = 2*most/len(ranges)+1, 2*p.bytes/len(ranges)+1
			}
			if parts[i] = p.bucket(ctx, &p.query, &limit); parts[i].err != nil {
				cancel()
			}
		})
	}
	wg.Wait()
	for i := range parts { // the first that failed by itself
		if e := parts[i].err; e != nil && (err == nil || errors.Is(err, context.Canceled)) {
			err = e
		}
	}
	if err != nil {
		return 0, err
	}
	found := 0
	for i := range parts {
		found += len(parts[i].keys)
	}
	p.out = slices.Grow(p.out, min(found, max(p.limit, 0)+1))
	for i := range parts {
		for k := range parts[i].keys {
			one := &parts[i].keys[k]
			if p.full() && p.out[len(p.out)-1].Hash != one.Hash {
				return one.Hash, nil
			}
			p.take(one)
		}
		if parts[i].covered < ranges[i].Last {
			return parts[i].covered + 1, nil
		}
	}
	if last := ranges[len(ranges)-1].Last; last != p.query.Last {
		return last + 1, nil
	}
	return 0, nil
}

func (p *pager) full() bool { return len(p.out) > 0 && (p.limit <= 0 || p.bytes <= 0) }

func (p *pager) take(one *unkai.Listed) {
	p.out = append(p.out, *one)
	p.limit--
	p.bytes -= len(one.Key) + len(one.Item.Value) + perKey
	for i := range one.Siblings {
		p.bytes -= len(one.Siblings[i].Value) + perKey
	}
}
