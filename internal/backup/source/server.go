// Package source serves the cluster's keys part by part, in the backup format. A response has the
// digests of the part's buckets, then the individually changed keys, then the changed ranges with
// their keys. The buckets of a part are compared concurrently, and one goroutine then writes the
// keys.
//
// A part is the keys of a range of buckets. Digests summarize a bucket's keys; the client sends those
// of its last run, and gets only what differs. A gap is a range of keys that the cluster cannot supply.
// Package backup defines the format.
package source

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sort"
	"sync"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/base/wait"
	"unkai/internal/core/ring"
	"unkai/internal/query/listing"
	"unkai/internal/store"
)

const (
	// pageBytes limits the keys that are held in memory at once.
	pageBytes = 2 << 20
	// diffConcurrency is how many buckets are compared concurrently. Each mostly waits for
	// replicas.
	diffConcurrency = 4
	// bufferedBytes limits the keys of one part that are kept in memory from the digest scan. That
	// is done only while at most maxBufferedParts are being served. Other keys are listed page by
	// page.
	bufferedBytes    = 4 * pageBytes
	maxBufferedParts = 8
	// keepAliveInterval is how often a part that waits for the throttle writes to its client, which
	// gives up on a node after 20 seconds of silence.
	keepAliveInterval = 5 * time.Second
)

// Server serves backup parts. Set Lister before use.
type Server struct {
	*listing.Lister
	// DataLoss, if set, returns the buckets that a recovery left suspect or lost. A part with such a bucket
	// ends with an error, unless the request sets KnowsDataLoss.
	DataLoss func() *api.DataLoss
}

// WritePart writes the response to a request. It returns an error for an invalid request, and writes
// later errors into the response. partWriter.writePart (gaps.go) writes the body, normally with writeBuckets.
// If the request allows gaps, it continues after an error and reports the unreadable keys as gaps.
func (s *Server) WritePart(ctx context.Context, q *backup.Request, w io.Writer) error {
	top := s.Topology()
	parts := backup.PartCount(top.Buckets)
	if q.Part < 0 || q.Part >= parts {
		return fmt.Errorf("invalid part %d: the backup has %d parts", q.Part, parts)
	}
	buffered := bufio.NewWriterSize(w, 64<<10) // changes are many small frames
	out, err := backup.NewWriter(buffered, &backup.Header{
		Format: backup.Format, Cluster: fmt.Sprintf("%016x", top.PublicID()), Part: q.Part, Parts: parts, Prefix: q.Prefix, StartedAt: s.Now(),
	})
	p := partWriter{Server: s, Request: q, out: out, flush: buffered.Flush, position: q.FirstHash}
	if err == nil {
		// A recovery replaces CAS uniques, but the merge of a backup needs their original counters.
		out.ConvertCAS = top.Recovery.RevertCAS
		if !q.WantsCAS {
			out.ConvertCAS = func(uint64) uint64 { return 0 }
		}
		// The count must drop before the footer, after which the client requests its next part.
		s.ActiveBackupParts.Add(1)
		err = p.writePart(ctx, top.Space(), q.Part*top.Buckets/parts, top.Buckets/parts)
		s.ActiveBackupParts.Add(-1)
	}
	if err != nil {
		err = out.CloseWithError(err)
	} else {
		err = out.Close(s.Now())
	}
	return errors.Join(err, buffered.Flush())
}

// partWriter holds the state of one response.
type partWriter struct {
	*Server
	*backup.Request
	out   *backup.Writer
	flush func() error
	// position is the hash at which the client would resume.
	position uint64
	// diffs has the buckets whose digests the client stores for its next pass, in hash order.
	diffs []listing.BucketDiff
}

// writeKey writes a key of a range, unless it was created after the digests. The next pass finds such a key,
// because the replicas' digests have changed. If it were written now, a delete and a purge could restore the old
// digests, and no later pass would remove it from the backup.
func (p *partWriter) writeKey(k *unkai.Listed) error {
	p.position = k.Hash
	i := sort.Search(len(p.diffs), func(i int) bool { return p.diffs[i].Hashes.Last >= k.Hash })
	if i < len(p.diffs) && p.diffs[i].IsCreatedAfterDigests(k.Hash) {
		return nil
	}
	return p.out.WriteKey(k)
}

// sendProgress sends the position and all buffered output, which keeps the connection alive.
func (p *partWriter) sendProgress() error {
	return errors.Join(p.out.WriteProgress(p.position), p.flush())
}

// waitForThrottle blocks until the throttle allows bytes more. The parts that a node serves share
// one queue, so that can take longer than the client waits for data.
func (p *partWriter) waitForThrottle(ctx context.Context, bytes int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- p.WaitForThrottle(ctx, bytes) }()
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(keepAliveInterval):
			if err := p.sendProgress(); err != nil {
				return err
			}
		}
	}
}

// writeBuckets writes the digests and the changes of some buckets, starting with the bucket first.
func (p *partWriter) writeBuckets(ctx context.Context, space ring.Space, first, buckets int) error {
	if p.FirstHash > 0 { // a client that resumes has the digests, and needs all remaining keys
		return p.writeRanges(ctx, []store.HashRange{{First: p.FirstHash, Last: space.LastHash(unkai.Bucket(first + buckets - 1))}})
	}
	diffs, err := p.diffBuckets(ctx, space, first, buckets)
	if err != nil {
		return err
	}
	if p.BackupID.ID != 0 { // Streams and exports have no ID, and no later pass
		p.diffs = diffs
	}
	for i := 0; i < len(diffs) && err == nil; i++ {
		s := &diffs[i].Digests
		err = p.out.WriteDigests(&backup.Digests{Range: backup.Range(s.Hashes), FenceEpoch: uint32(s.FenceEpoch), Values: s.Values})
	}
	for i := 0; i < len(diffs) && err == nil; i++ {
		err = p.writeChangedKeys(ctx, diffs[i].ChangedKeys)
		// A group is one record for all keys with a Redis hash tag. It does not show which keys were deleted,
		// so a changed group is sent as a range.
		diffs[i].AddChangedGroups()
	}
	// Ranges must be written in hash order, so list the pending ones before each buffered bucket.
	var toList []store.HashRange
	for i := 0; i < len(diffs) && err == nil; i++ {
		if !diffs[i].HasKeys {
			toList = append(toList, diffs[i].ChangedRanges...)
			continue
		}
		if err = p.writeRanges(ctx, toList); err == nil {
			err = p.writeBufferedKeys(ctx, &diffs[i])
		}
		toList = nil
	}
	if err != nil {
		return err
	}
	return p.writeRanges(ctx, toList)
}

// diffBuckets finds the changes in each bucket, and stops at the first error. BackupID selects the replicas'
// change journals for this backup, which list the individually changed keys.
func (p *partWriter) diffBuckets(ctx context.Context, space ring.Space, first, buckets int) ([]listing.BucketDiff, error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var mu sync.Mutex
	keepAlive := func() error {
		mu.Lock()
		defer mu.Unlock()
		return p.sendProgress()
	}
	byteLimit := bufferedBytes
	if p.ActiveBackupParts.Load() > maxBufferedParts {
		byteLimit = 0
	}
	diffs := make([]listing.BucketDiff, buckets)
	wait.ForEachIndex(buckets, diffConcurrency, func(i int) {
		if ctx.Err() != nil {
			return
		}
		b := unkai.Bucket(first + i)
		prev := findDigests(p.PrevDigests, store.HashRange{First: space.FirstHash(b), Last: space.LastHash(b)})
		var err error
		if diffs[i], err = p.DiffBucket(ctx, b, prev, listing.BackupID(p.BackupID), byteLimit/buckets, keepAlive); err != nil {
			stop(err)
		}
	})
	return diffs, context.Cause(ctx)
}

// findDigests returns the client's digests of a bucket, or empty ones. FenceEpoch is the epoch of the last flush
// or consistency mode change. Digests with different fence epochs are not comparable.
func findDigests(digests []backup.Digests, hashes store.HashRange) *listing.Digests {
	for i := range digests {
		if s := &digests[i]; store.HashRange(s.Range) == hashes {
			return &listing.Digests{Hashes: hashes, FenceEpoch: unkai.Epoch(s.FenceEpoch), Values: s.Values}
		}
	}
	return &listing.Digests{Hashes: hashes}
}

// writeChangedKeys writes a change frame for each changed or deleted key under p.Prefix, throttled
// to protect client latency. changes may be nil.
func (p *partWriter) writeChangedKeys(ctx context.Context, changes *listing.ChangedKeys) error {
	for done := changes == nil; !done; {
		var keys []unkai.Listed
		var err error
		if keys, done, err = changes.Next(ctx); err != nil {
			return err
		}
		size := 0
		for i := range keys {
			k := &keys[i]
			if !bytes.HasPrefix(k.Key, p.Prefix) {
				continue
			}
			if !p.RawValue {
				listing.StripTerms(k)
			}
			if err := p.out.WriteChange(k, !k.Item.Exists()); err != nil {
				return err
			}
			size += len(k.Key) + len(k.Item.Value)
		}
		if err := p.waitForThrottle(ctx, size); err != nil {
			return err
		}
		if !done {
			if err := p.sendProgress(); err != nil {
				return err
			}
		}
	}
	return nil
}

// writeBufferedKeys writes a bucket's changed ranges from the keys that are already in memory.
func (p *partWriter) writeBufferedKeys(ctx context.Context, diff *listing.BucketDiff) error {
	keys, size := diff.Keys, 0
	for _, r := range diff.ChangedRanges {
		if err := p.out.WriteRange(backup.Range(r)); err != nil {
			return err
		}
		for ; len(keys) > 0 && keys[0].Hash <= r.Last; keys = keys[1:] {
			k := &keys[0]
			if k.Hash < r.First || !bytes.HasPrefix(k.Key, p.Prefix) {
				continue
			}
			if !p.RawValue {
				listing.StripTerms(k)
			}
			if err := p.writeKey(k); err != nil {
				return err
			}
			size += len(k.Key) + len(k.Item.Value)
		}
	}
	return p.waitForThrottle(ctx, size)
}

func (p *partWriter) writeRanges(ctx context.Context, ranges []store.HashRange) error {
	for chunk := range slices.Chunk(ranges, unkai.MaxOnly) {
		if err := p.writePages(ctx, chunk); err != nil {
			return err
		}
	}
	return nil
}

// writePages writes the keys of at most unkai.MaxOnly ranges, throttled to protect client latency.
// It flushes each page.
func (p *partWriter) writePages(ctx context.Context, ranges []store.HashRange) error {
	list := unkai.List{First: ranges[0].First, Last: ranges[len(ranges)-1].Last, Values: true, Siblings: true, Kept: p.RawValue, Limit: 1 << 16, Bytes: pageBytes}
	for _, r := range ranges {
		list.Only = append(list.Only, [2]uint64{r.First, r.Last})
	}
	if len(p.Prefix) > 0 {
		list.Prefixes = [][]byte{p.Prefix}
	}
	startRanges := func(upTo uint64) error { // writes the range frames that start at or before upTo
		for ; len(ranges) > 0 && ranges[0].First <= upTo; ranges = ranges[1:] {
			if err := p.out.WriteRange(backup.Range(ranges[0])); err != nil {
				return err
			}
		}
		return nil
	}
	for {
		page, err := p.ListPage(ctx, &list)
		if errors.Is(err, listing.ErrBusy) && wait.Sleep(ctx, 50*time.Millisecond) == nil {
			if err := p.sendProgress(); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return err
		}
		size := 0
		for i := range page.Keys {
			k := &page.Keys[i]
			if err := startRanges(k.Hash); err != nil {
				return err
			}
			if err := p.writeKey(k); err != nil {
				return err
			}
			size += len(k.Key) + len(k.Item.Value)
		}
		if err := p.waitForThrottle(ctx, size); err != nil {
			return err
		}
		if page.Done {
			return startRanges(math.MaxUint64) // the remaining ranges are empty
		}
		list.First, p.position = page.Next, page.Next
		if err := errors.Join(startRanges(page.Next-1), p.sendProgress()); err != nil {
			return err
		}
	}
}
