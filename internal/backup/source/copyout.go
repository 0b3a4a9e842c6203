// Package source serves the cluster's keys part by part, in the backup format.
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
	"sync"
	"time"

	"unkai"
	"unkai/internal/backup"
	"unkai/internal/core/ring"
	"unkai/internal/query/listing"
	"unkai/internal/store"
	"unkai/internal/wait"
)

const (
	// pageBytes limits the keys that are held in memory at once.
	pageBytes = 2 << 20
	// atOnce is how many buckets are examined concurrently; each mostly waits for replicas.
	atOnce = 4
	// knownBytes limits the keys of one part that are kept from computing its digests, for up to
	// knownParts concurrent parts. Other keys are listed page by page.
	knownBytes = 4 * pageBytes
	knownParts = 8
)

// Server serves parts. Set the fields, then use it.
type Server struct {
	*listing.Lister
}

// WritePart writes the response to a request. It returns an error for an invalid request, and writes
// later errors into the response.
func (c *Server) WritePart(ctx context.Context, q *backup.Request, w io.Writer) error {
	top := c.Topology()
	parts := backup.PartCount(top.Buckets)
	if q.Part < 0 || q.Part >= parts {
		return fmt.Errorf("invalid part %d: the backup has %d parts", q.Part, parts)
	}
	defer c.ActiveBackupParts.Add(-1)
	c.ActiveBackupParts.Add(1)
	buffered := bufio.NewWriterSize(w, 64<<10) // changes are many small frames
	out, err := backup.NewWriter(buffered, &backup.Header{
		Format: backup.Format, Cluster: fmt.Sprintf("%016x", top.ClusterID), Part: q.Part, Parts: parts, Prefix: q.Prefix, StartedAt: c.Now(),
	})
	p := part{Server: c, Request: q, out: out, send: buffered.Flush}
	if err == nil {
		err = p.write(ctx, top.Space(), q.Part*top.Buckets/parts, top.Buckets/parts)
	}
	if err != nil {
		err = out.CloseWithError(err)
	} else {
		err = out.Close(c.Now())
	}
	return errors.Join(err, buffered.Flush())
}

// part is a response in progress.
type part struct {
	*Server
	*backup.Request
	out  *backup.Writer
	send func() error
}

// write writes the changes in a run of buckets.
func (p *part) write(ctx context.Context, space ring.Space, first, buckets int) error {
	if p.FirstHash > 0 { // a client that resumes has the digests, and needs all remaining keys
		return p.list(ctx, []store.HashRange{{First: p.FirstHash, Last: space.LastHash(unkai.Bucket(first + buckets - 1))}})
	}
	all, err := p.since(ctx, space, first, buckets)
	for i := 0; i < len(all) && err == nil; i++ {
		s := &all[i].Digests
		err = p.out.WriteDigests(&backup.Digests{Range: backup.Range(s.Hashes), FenceEpoch: uint32(s.FenceEpoch), Values: s.Values})
	}
	for i := 0; i < len(all) && err == nil; i++ {
		err = p.apart(ctx, all[i].ChangedKeys)
	}
	var unknown []store.HashRange
	for i := 0; i < len(all) && err == nil; i++ {
		if !all[i].HasKeys {
			unknown = append(unknown, all[i].ChangedRanges...)
			continue
		}
		if err = p.list(ctx, unknown); err == nil {
			err = p.known(ctx, &all[i])
		}
		unknown = nil
	}
	if err != nil {
		return err
	}
	return p.list(ctx, unknown)
}

// since finds the changes in each bucket, and stops at the first error.
func (p *part) since(ctx context.Context, space ring.Space, first, buckets int) ([]listing.BucketDiff, error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var one sync.Mutex
	alive := func() error {
		one.Lock()
		defer one.Unlock()
		return errors.Join(p.out.WriteProgress(0), p.send())
	}
	room := knownBytes
	if p.ActiveBackupParts.Load() > knownParts {
		room = 0
	}
	all := make([]listing.BucketDiff, buckets)
	looking := make(chan struct{}, atOnce)
	var looks sync.WaitGroup
	for i := range all {
		if looking <- struct{}{}; ctx.Err() != nil {
			break
		}
		looks.Go(func() {
			b := unkai.Bucket(first + i)
			was := before(p.PrevDigests, store.HashRange{First: space.FirstHash(b), Last: space.LastHash(b)})
			var err error
			if all[i], err = p.Server.DiffBucket(ctx, b, was, listing.BackupID(p.BackupID), room/buckets, alive); err != nil {
				stop(err)
			}
			<-looking
		})
	}
	looks.Wait()
	return all, context.Cause(ctx)
}

// before returns the client's digests of a bucket.
func before(since []backup.Digests, hashes store.HashRange) *listing.Digests {
	for i := range since {
		if s := &since[i]; store.HashRange(s.Range) == hashes {
			return &listing.Digests{Hashes: hashes, FenceEpoch: unkai.Epoch(s.FenceEpoch), Values: s.Values}
		}
	}
	return &listing.Digests{Hashes: hashes}
}

// apart writes individually changed keys.
func (p *part) apart(ctx context.Context, from *listing.ChangedKeys) error {
	for done := from == nil; !done; {
		var keys []unkai.Listed
		var err error
		if keys, done, err = from.Next(ctx); err != nil {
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
		if err := p.WaitForThrottle(ctx, size); err != nil {
			return err
		}
		if !done {
			if err := errors.Join(p.out.WriteProgress(0), p.send()); err != nil {
				return err
			}
		}
	}
	return nil
}

// known writes a bucket's changes that are already in memory.
func (p *part) known(ctx context.Context, s *listing.BucketDiff) error {
	keys, size := s.Keys, 0
	for _, r := range s.ChangedRanges {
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
			if err := p.out.WriteKey(k); err != nil {
				return err
			}
			size += len(k.Key) + len(k.Item.Value)
		}
	}
	return p.WaitForThrottle(ctx, size)
}

// list writes the keys of some ranges.
func (p *part) list(ctx context.Context, ranges []store.HashRange) error {
	for some := range slices.Chunk(ranges, unkai.MaxOnly) {
		if err := p.pages(ctx, some); err != nil {
			return err
		}
	}
	return nil
}

// pages writes the keys of some ranges, paced to protect client latency, and flushes each page.
func (p *part) pages(ctx context.Context, ranges []store.HashRange) error {
	list := unkai.List{First: ranges[0].First, Last: ranges[len(ranges)-1].Last, Values: true, Siblings: true, Kept: p.RawValue, Limit: 1 << 16, Bytes: pageBytes}
	for _, r := range ranges {
		list.Only = append(list.Only, [2]uint64{r.First, r.Last})
	}
	if len(p.Prefix) > 0 {
		list.Prefixes = [][]byte{p.Prefix}
	}
	begin := func(upTo uint64) error { // the ranges that have begun there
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
			continue
		}
		if err != nil {
			return err
		}
		size := 0
		for i := range page.Keys {
			k := &page.Keys[i]
			if err := begin(k.Hash); err != nil {
				return err
			}
			if err := p.out.WriteKey(k); err != nil {
				return err
			}
			size += len(k.Key) + len(k.Item.Value)
		}
		if err := p.WaitForThrottle(ctx, size); err != nil {
			return err
		}
		if page.Done {
			return begin(math.MaxUint64) // what is left is empty
		}
		list.First = page.Next
		if err := errors.Join(begin(page.Next-1), p.out.WriteProgress(page.Next), p.send()); err != nil {
			return err
		}
	}
}
