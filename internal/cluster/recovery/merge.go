package recovery

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/core/causal"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// maxConcurrentMerges limits the buckets that a node merges at once. Each holds one page per copy in memory.
const maxConcurrentMerges = 8

// merger makes the surviving replicas of buckets identical. It reads a page of records from every copy of a bucket,
// lets package disaster choose each key's version, and writes that to the replicas that lack it. Each survivor of a
// recovery runs one for its share of the buckets. A copy is one survivor's data of a bucket. It is a replica if
// that node stores the bucket after the recovery. The survivors serve no keys during the merge, so no client write
// races with it.
type merger struct {
	records    *RecordServer
	requestID  uint64
	plan       *disaster.Plan
	onPhase    func(string)
	onObstacle func(*api.NextStep)
}

// mergeBuckets merges the buckets that the plan assigns to node self. It retries until ctx ends.
func (m *merger) mergeBuckets(ctx context.Context, self kv.NodeID) error {
	var own []kv.Bucket
	for b := range m.plan.Buckets {
		if m.plan.Merger(kv.Bucket(b)) == self {
			own = append(own, kv.Bucket(b))
		}
	}
	var done atomic.Int64
	start := time.Now()
	wait.ForEachIndex(len(own), maxConcurrentMerges, func(i int) {
		b := own[i]
		for ctx.Err() == nil {
			err := m.mergeBucket(ctx, b)
			if err == nil {
				m.onObstacle(nil)
				m.onPhase(formatProgress("merging", int(done.Add(1)), len(own), start))
				return
			}
			m.onPhase(fmt.Sprintf("recovering: retrying the merge of bucket %d: %v", b, err))
			m.onObstacle(&api.NextStep{
				Text: fmt.Sprintf("fix this error, or stop the node that has it; the recovery then continues: %v",
					err),
			})
			_ = wait.Sleep(ctx, time.Second)
		}
	})
	return ctx.Err()
}

func (m *merger) mergeBucket(ctx context.Context, b kv.Bucket) error {
	bucket := &m.plan.Buckets[b]
	// If all copies have the same digest, no records need to be merged.
	for from, more := uint64(0), bucket.Differs(); more; {
		last, err := m.mergePage(ctx, b, from)
		if err != nil {
			return err
		}
		from = last + 1
		more = last != math.MaxUint64
	}
	// The bounds rise last: they claim that a replica has seen every delete below them.
	req := message{action: actionWrite, requestID: m.requestID, bucket: b, bounds: bucket.Bounds()}
	for _, c := range bucket.Copies {
		if c.IsReplica && !c.Covers(req.bounds) {
			if _, err := m.records.call(ctx, c.Node, req); err != nil {
				return err
			}
		}
	}
	return nil
}

// mergePage merges the records from a hash on, and returns the last hash that it has covered.
func (m *merger) mergePage(ctx context.Context, b kv.Bucket, from uint64) (last uint64, err error) {
	bucket := &m.plan.Buckets[b]
	pages, last, err := m.readPages(ctx, b, from)
	if err != nil {
		return 0, err
	}
	writes := make([][]byte, len(pages)) // The unsent entries for each copy
	for {
		e, records := takeNextKey(pages, last)
		if records == nil {
			return last, m.sendWrites(ctx, b, writes, 1 /* minBytes */)
		}
		if m.plan.Base.IsEventual(e.Key) {
			e.Record, err = resolveEventual(bucket, records, m.plan.Base.FlushOf(e.Key))
			if err != nil {
				return 0, fmt.Errorf("key %q: %w", e.Key, err)
			}
		} else {
			e.Record = resolveStrong(bucket, records)
			if e.Record.Ballot == 0 {
				continue
			}
		}
		for i, c := range bucket.Copies {
			if c.IsReplica && replica.RecordVersion(&records[i]) != replica.RecordVersion(&e.Record) {
				writes[i] = appendEntry(writes[i], &e)
			}
		}
		if err := m.sendWrites(ctx, b, writes, pageBytes); err != nil {
			return 0, err
		}
	}
}

// readPages returns one page of each copy, and the last hash that all of them cover.
func (m *merger) readPages(
	ctx context.Context, b kv.Bucket, from uint64,
) (pages [][]store.Entry, last uint64, err error) {
	last = math.MaxUint64
	for _, c := range m.plan.Buckets[b].Copies {
		page, err := m.records.call(ctx, c.Node, message{
			action:    actionRead,
			requestID: m.requestID,
			bucket:    b,
			hash:      from,
		})
		if err != nil {
			return nil, 0, err
		}
		entries, err := decodeEntries(page.entries)
		if err != nil {
			return nil, 0, err
		}
		pages = append(pages, entries)
		last = min(last, page.hash)
	}
	return pages, last, nil
}

// sendWrites sends and clears the writes of each copy that has at least minBytes of them.
func (m *merger) sendWrites(ctx context.Context, b kv.Bucket, writes [][]byte, minBytes int) error {
	for i, c := range m.plan.Buckets[b].Copies {
		if len(writes[i]) < minBytes {
			continue
		}
		write := message{action: actionWrite, requestID: m.requestID, bucket: b, entries: writes[i]}
		if _, err := m.records.call(ctx, c.Node, write); err != nil {
			return err
		}
		writes[i] = writes[i][:0]
	}
	return nil
}

// takeNextKey removes the lowest key from the pages, and returns it with its record in each. The
// records are nil if no key is left up to the hash last.
func takeNextKey(pages [][]store.Entry, last uint64) (store.Entry, []store.Record) {
	var next *store.Entry
	for _, page := range pages {
		if len(page) > 0 && page[0].Hash <= last && (next == nil || compareEntries(&page[0], next) < 0) {
			next = &page[0]
		}
	}
	if next == nil {
		return store.Entry{}, nil
	}
	records := make([]store.Record, len(pages))
	for i, page := range pages {
		if len(page) > 0 && compareEntries(&page[0], next) == 0 {
			records[i] = page[0].Record
			pages[i] = page[1:]
		}
	}
	return *next, records
}

func compareEntries(a, b *store.Entry) int {
	return cmp.Or(cmp.Compare(a.Hash, b.Hash), bytes.Compare(a.Key, b.Key))
}

// resolveStrong returns the newest record of a strong key. It returns a new tombstone instead if the copies without
// the key indicate a later delete, whose tombstone was purged. It ignores records that remain from when the key was
// always-writable.
func resolveStrong(bucket *disaster.Bucket, records []store.Record) store.Record {
	versions := make([]register.State, len(records))
	for i := range records {
		if r := &records[i]; len(r.CausalMeta) == 0 {
			versions[i] = register.State{Accepted: r.Ballot, Epoch: r.Epoch}
		}
	}
	i, verdict := bucket.ResolveStrong(versions)
	switch newest := records[i]; {
	case versions[i].Accepted == 0:
		return store.Record{}
	case !verdict.Survives() && !newest.Tombstone:
		// The tombstone follows the value directly, so any newer version still wins. A node that starts
		// late from a snapshot (--restored) may have one.
		return store.Record{Ballot: newest.Ballot + 1, Promise: newest.Ballot + 1, Epoch: newest.Epoch, Tombstone: true}
	default:
		return newest
	}
}

func resolveEventual(bucket *disaster.Bucket, records []store.Record, flush causal.Flush) (_ store.Record, err error) {
	decoded := make([]causal.Record, len(records))
	for i := range records {
		if decoded[i], err = store.DecodeCausal(&records[i]); err != nil {
			return store.Record{}, err
		}
	}
	merged := bucket.ResolveEventual(decoded, flush)
	record, _ := store.EncodeCausal(&merged, nil)
	return record, nil
}
