// Package source serves the cluster's keys part by part, in the format of package backup. A response is a sequence
// of ranges in hash order, each followed by all of its keys. It omits the hashes whose keys match the request's
// fingerprints. A node keeps no state between requests.
//
// Package backup defines parts, fingerprints and Gaps, and package core/disaster suspect and lost buckets.
package source

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/base/wait"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/observable"
	"unkai/internal/datapath/hold"
	"unkai/internal/query/listing"
)

const (
	// pageBytes limits the keys that are held in memory at once.
	pageBytes = 2 << 20
	pageKeys  = 1 << 16
	// keepAliveInterval is how often a part that waits for the throttle writes to its client.
	keepAliveInterval = 5 * time.Second
	// busyInterval is the pause before a part asks again for one of the node's listing.MaxBackupPages.
	busyInterval = 50 * time.Millisecond
)

// A client must not give up on a part that waits for the throttle, or request more parts than a node serves.
const (
	_ = uint64(backup.IdleTimeout - 2*keepAliveInterval)
	_ = uint64(listing.MaxBackupPages - backup.MaxPartsPerNode)
)

// Server serves backup parts. Set Lister before use.
type Server struct {
	*listing.Lister
	// DataLoss, if set, returns the buckets that a recovery left suspect or lost. A part with such a bucket
	// ends with an error, unless the request sets KnowsDataLoss.
	DataLoss func() *api.DataLoss
	// Holds delays a page while a hold covers its keys. An export prints keys as they arrive, so it must not reveal a
	// write of a client's pipeline before the earlier ones are visible. It may be nil.
	Holds *hold.Client
}

// WritePart writes the response to a request. It returns an error if it rejects the request, and writes
// later errors into the response.
func (s *Server) WritePart(ctx context.Context, q *backup.Request, w io.Writer) error {
	top := s.Topology()
	parts := backup.PartCount(top.Buckets)
	if err := checkRequest(q, parts); err != nil {
		return err
	}
	buffered := bufio.NewWriterSize(w, 64<<10) // changes are many small frames
	out, err := backup.NewWriter(buffered, &backup.Header{
		Format:    backup.Format,
		Cluster:   fmt.Sprintf("%016x", top.PublicID()),
		Part:      q.Part,
		Parts:     parts,
		Prefix:    q.Prefix,
		StartedAt: s.Now(),
	})
	if err == nil {
		hashes := q.Hashes(parts)
		p := partWriter{Server: s, Request: q, out: out, flush: buffered.Flush, revertCAS: top.Recovery.RevertCAS}
		p.position, p.last = hashes.First, hashes.Last
		err = p.writePart(ctx, top.Space(), q.Part*top.Buckets/parts, top.Buckets/parts)
	}
	if err != nil {
		err = out.CloseWithError(err)
	} else {
		err = out.Close(s.Now())
	}
	return errors.Join(err, buffered.Flush())
}

func checkRequest(q *backup.Request, parts int) error {
	if q.Part < 0 || q.Part >= parts {
		return fmt.Errorf("invalid part %d: the backup has %d parts", q.Part, parts)
	}
	if hashes := q.Hashes(parts); hashes.First > hashes.Last {
		return errcode.New(errcode.BadRequest, fmt.Sprintf("part %d does not have the requested hashes", q.Part))
	}
	return nil
}

// partWriter holds the state of one response.
type partWriter struct {
	*Server
	*backup.Request
	out   *backup.Writer
	flush func() error
	// revertCAS restores the ballot counter in a CAS unique that a recovery has replaced. 'unkai restore --merge'
	// compares these counters to tell whether the backup or the cluster has the newer value.
	revertCAS func(uint64) uint64
	// The response is complete below the hash position, and ends with the hash last.
	position, last uint64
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

// writeDifferences writes the ranges in which the cluster differs from the request's fingerprints.
func (p *partWriter) writeDifferences(ctx context.Context) error {
	stored := p.Fingerprints
	if len(stored) == 0 {
		return p.writeRanges(ctx, []backup.Range{{First: p.position, Last: p.last}})
	}
	for {
		page, err := p.listPage(ctx, &kv.List{First: p.position, Last: p.last}, listing.ValueDigests)
		if err != nil {
			return err
		}
		covered := backup.Range{First: p.position, Last: p.last}
		if !page.Done {
			covered.Last = page.Next - 1
		}
		for i := range page.Keys {
			item := &page.Keys[i].Item
			item.CAS = p.revertCAS(item.CAS)
		}
		for ranges := range slices.Chunk(findDifferences(page.Keys, selectHashes(stored, covered)), kv.MaxOnly) {
			if err := p.writeRanges(ctx, ranges); err != nil {
				return err
			}
		}
		if page.Done {
			return nil
		}
		p.position = page.Next
		if err := p.sendProgress(); err != nil {
			return err
		}
	}
}

// selectHashes returns the fingerprints within a range.
func selectHashes(all []backup.Fingerprint, hashes backup.Range) []backup.Fingerprint {
	first, _ := slices.BinarySearchFunc(all, hashes.First, func(f backup.Fingerprint, hash uint64) int {
		return cmp.Compare(f.Hash, hash)
	})
	end := first
	for end < len(all) && all[end].Hash <= hashes.Last {
		end++
	}
	return all[first:end]
}

// findDifferences returns ranges that cover each hash whose listed keys differ from the stored ones. They cover no
// hash whose keys match.
func findDifferences(listed []kv.Listed, stored []backup.Fingerprint) (ranges []backup.Range) {
	extendsRange := false // The previous hash differs too
	for len(listed) > 0 || len(stored) > 0 {
		hash := uint64(math.MaxUint64)
		if len(listed) > 0 {
			hash = listed[0].Hash
		}
		if len(stored) > 0 {
			hash = min(hash, stored[0].Hash)
		}
		differs := false
		for {
			isListed := len(listed) > 0 && listed[0].Hash == hash
			isStored := len(stored) > 0 && stored[0].Hash == hash
			if !isListed && !isStored {
				break
			}
			differs = differs || isListed != isStored || !stored[0].Matches(&listed[0])
			if isListed {
				listed = listed[1:]
			}
			if isStored {
				stored = stored[1:]
			}
		}
		switch {
		case differs && extendsRange:
			ranges[len(ranges)-1].Last = hash
		case differs:
			ranges = append(ranges, backup.Range{First: hash, Last: hash})
		}
		extendsRange = differs
	}
	return ranges
}

// listPage lists the keys with the request's prefix. It waits while the node builds too many pages.
func (p *partWriter) listPage(ctx context.Context, list *kv.List, content listing.Content) (kv.Page, error) {
	list.Prefixes, list.Limit, list.Bytes = p.prefixes(), pageKeys, pageBytes
	for {
		page, err := p.ListBackupPage(ctx, list, content)
		if err == nil && content == listing.RawValues {
			return page, p.Holds.AwaitPage(list, &page)
		}
		if !errors.Is(err, listing.ErrBusy) || wait.Sleep(ctx, busyInterval) != nil {
			return page, err
		}
		if err := p.sendProgress(); err != nil {
			return page, err
		}
	}
}

func (p *partWriter) prefixes() [][]byte {
	if len(p.Prefix) == 0 {
		return nil
	}
	return [][]byte{p.Prefix}
}

// writeKey writes a key, unless it has only placeholders. A placeholder is the empty item that 'mg KEY N30' creates
// while its client computes the value. After a restore, clients would take it for a value.
func (p *partWriter) writeKey(k *kv.Listed) error {
	if !observable.RemovePlaceholders(k) {
		return nil
	}
	k.Item.CAS = p.revertCAS(k.Item.CAS)
	return p.out.WriteKey(k)
}

// writeRanges writes at most kv.MaxOnly ranges with their keys, throttled to protect client latency.
// It flushes each page.
func (p *partWriter) writeRanges(ctx context.Context, ranges []backup.Range) error {
	// A List.Last of 0 would mean no bound, so a range that ends at the hash 0 uses 1. That adds no keys, because
	// List.Only restricts the listing to the ranges.
	list := kv.List{First: ranges[0].First, Last: max(1, ranges[len(ranges)-1].Last)}
	for _, r := range ranges {
		list.Only = append(list.Only, [2]uint64{r.First, r.Last})
	}
	startRanges := func(upTo uint64) error { // writes the range frames that start at or before upTo
		for ; len(ranges) > 0 && ranges[0].First <= upTo; ranges = ranges[1:] {
			if err := p.out.WriteRange(ranges[0]); err != nil {
				return err
			}
		}
		return nil
	}
	for {
		page, err := p.listPage(ctx, &list, listing.RawValues)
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
