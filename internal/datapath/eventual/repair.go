package eventual

import (
	"errors"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/datapath/replica"
)

// EnsureReplicated makes the records of keys identical on all reachable replicas and all joining
// replicas. It returns the first error, after which the caller should retry.
func (c *Coordinator) EnsureReplicated(keys [][]byte) error {
	for chunk := range slices.Chunk(keys, maxTasks) {
		if err := c.replicateChunk(chunk); err != nil {
			return err
		}
	}
	return nil
}

func (c *Coordinator) replicateChunk(keys [][]byte) error {
	running := c.running.registerBatch()
	defer running.Add(-1)
	var b unkai.Batch
	for _, k := range keys {
		op := b.Add()
		op.Key, op.NoValue, op.NoBump = k, true, true
	}
	bt := c.batches.Get().(*batch)
	defer bt.returnToPool()
	bt.client, bt.top, bt.now = &b, c.cfg.Topology(), c.cfg.Now()
	bt.repairOnly = true
	b.Results = make([]unkai.Result, len(keys))
	bt.runOps(b.Ops, b.Results)
	for i := range keys {
		if err := errors.Join(bt.tasks[i].adoptWatermark(), bt.tasks[i].checkReplicated()); err != nil {
			return fmt.Errorf("replicate %q: %w", keys[i], err)
		}
	}
	return nil
}

// adoptWatermark adopts the highest watermark of the other replicas, in case this one missed an
// update. This is safe because all replicas were identical when it was stored, and later members
// have received all of that data.
func (t *task) adoptWatermark() error {
	c, watermark := t.batch.coord, unkai.Watermark{}
	if t.route.Migrating || t.localStore != c.cfg.Local {
		return nil
	}
	for _, req := range t.fetchResponses {
		if req.Status == replica.OK && slices.Contains(t.route.Members, req.to) {
			watermark = watermark.Max(req.args.Watermark)
		}
	}
	return c.cfg.Local.SetWatermark(t.bucket, watermark)
}

// readRepair sends the local record to each fetched replica whose record differs.
func (t *task) readRepair() {
	next := t.localReq.args.Record // Empty CausalMeta means that no node has the key
	for _, req := range t.fetchResponses {
		switch {
		case req.Status != replica.OK || !slices.Contains(t.route.Members, req.to):
		case len(next.CausalMeta) == 0 || req.Found.Record.Promise == next.Promise:
			t.acked = append(t.acked, req.to)
		default:
			t.sendMerge(req.to, replica.MergeRepair, req.args.Watermark)
		}
	}
}

// checkReplicated returns an error if a reachable or joining replica may lack the local record.
func (t *task) checkReplicated() error {
	if t.result.Err != nil {
		return t.result.Err
	}
	if t.local == localFailed {
		return t.err
	}
	for i, id := range t.route.Members {
		if id == t.batch.coord.cfg.Self {
			continue
		}
		joining := t.route.Joining && i >= len(t.route.CurrentReplicas())
		if !joining && !t.shouldFetchFrom(id) {
			continue
		}
		if !slices.Contains(t.acked, id) {
			return fmt.Errorf("node %v: %w", id, errUnconfirmed)
		}
	}
	return nil
}

var errUnconfirmed = errors.New("the replica did not confirm the write")
