package eventual

import (
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
)

// This file makes the replicas of an always-writable key agree. The coordinator fetches their records,
// merges them into its own, and sends the result to each replica that differs. A client's operation does
// that after a fetch (readRepair). Anti-entropy repair and migration request it for a list of keys
// (EnsureReplicated).

// EnsureReplicated makes the records of keys identical on all reachable replicas and all joining
// replicas. It returns the first error, after which the caller should retry.
func (c *Coordinator) EnsureReplicated(keys [][]byte) error {
	for chunk := range slices.Chunk(keys, maxConcurrentOps) {
		if err := c.replicateChunk(chunk); err != nil {
			return err
		}
	}
	return nil
}

func (c *Coordinator) replicateChunk(keys [][]byte) error {
	running := c.running.registerBatch()
	defer running.Add(-1)
	var b kv.Batch
	for _, k := range keys {
		*b.Add() = kv.Op{Kind: kv.Get, Key: k, NoValue: true, NoBump: true}
	}
	bt := c.batches.Get().(*batch)
	defer bt.returnToPool()
	bt.client = &b
	bt.top = c.cfg.Topology()
	bt.now = c.cfg.Now()
	bt.purpose = forRepair // runOps merges the replicas' records, and does not apply the gets
	b.Results = make([]kv.Result, len(keys))
	bt.runOps(b.Ops, b.Results)
	for i := range keys {
		if err := errors.Join(bt.states[i].adoptWatermark(), bt.states[i].checkReplicated()); err != nil {
			return fmt.Errorf("replicate %q: %w", keys[i], err)
		}
	}
	return nil
}

// adoptWatermark adopts the highest watermark of the other replicas, in case this one missed an
// update. This is safe because all replicas were identical when it was stored, and later members
// have received all of that data.
// A joining replica may still lack that data, and would treat the missing writes as deleted. Migrating buckets are
// therefore skipped. So is a node that is not a replica, whose localStore is its hint store.
func (o *opState) adoptWatermark() error {
	c, watermark := o.batch.coord, kv.Watermark{}
	if o.route.Migrating || o.localStore != c.cfg.Local {
		return nil
	}
	for _, req := range o.fetchResponses {
		if req.Status == replica.OK && slices.Contains(o.route.Members, req.to) {
			watermark = watermark.Max(req.args.Watermark)
		}
	}
	return c.cfg.Local.SetWatermark(o.bucket, watermark) // It never lowers the watermark
}

// readRepair sends the local record to each fetched replica whose record differs.
func (o *opState) readRepair() {
	next := o.localReq.args.Record // Empty CausalMeta means that no node has the key
	for _, req := range o.fetchResponses {
		switch {
		case req.Status != replica.OK || !slices.Contains(o.route.Members, req.to):
		case len(next.CausalMeta) == 0 || req.Found.Record.Promise == next.Promise: // Promise holds the digest
			o.acked = append(o.acked, req.to)
		default:
			// The replica rejects the merge if its watermark has changed since the fetch, because it may have purged
			// a later delete.
			o.sendMerge(req.to, causal.MergeRepair, req.args.Watermark)
		}
	}
}

// checkReplicated returns an error if a reachable or joining replica may lack the local record.
func (o *opState) checkReplicated() error {
	if o.result.Err != nil {
		return o.result.Err
	}
	if o.local == localFailed {
		return o.err
	}
	for i, id := range o.route.Members {
		if id == o.batch.coord.cfg.Self {
			continue
		}
		joining := o.route.Joining && i >= len(o.route.CurrentReplicas())
		if !joining && !o.shouldFetchFrom(id) {
			continue
		}
		if !slices.Contains(o.acked, id) {
			return fmt.Errorf("node %v: %w", id, errUnconfirmed)
		}
	}
	return nil
}

var errUnconfirmed = errors.New("the replica did not confirm the write")
