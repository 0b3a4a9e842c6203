package eventual

import (
	"cmp"
	"fmt"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
)

// DeleteEverywhere deletes keys of which this node is a replica, whatever their R and W. It returns
// nil only if every replica has durably dropped every value that any replica held before the call.
// It also returns the number of keys that existed, even with an error.
//
// A prefix delete uses it. An ordinary delete replaces only the values that its coordinator has seen, and
// may leave a concurrent one on another replica.
func (c *Coordinator) DeleteEverywhere(keys [][]byte) (deleted int64, err error) {
	running := c.running.registerBatch()
	defer running.Add(-1)
	bt := c.batches.Get().(*batch)
	defer bt.returnToPool()
	bt.top = c.cfg.Topology()
	self, ok := bt.top.Node(c.cfg.Self)
	if !ok || slices.ContainsFunc(keys, func(key []byte) bool { return !bt.top.IsEventual(key) }) {
		return 0, coordinator.ErrNotReplica
	}
	bt.self = self
	bt.now = c.cfg.Now()
	bt.purpose = forPrefixDelete
	c.observeOrder(bt.top)
	for chunk := range slices.Chunk(keys, maxConcurrentOps) {
		bt.client = &kv.Batch{Results: make([]kv.Result, len(chunk))}
		for _, key := range chunk {
			*bt.client.Add() = kv.Op{Kind: kv.Delete, Key: key}
		}
		bt.runOps(bt.client.Ops, bt.client.Results)
		for _, o := range bt.states[:len(chunk)] {
			if o.result.Status == kv.OK {
				deleted++
			}
			err = cmp.Or(err, o.result.Err, o.checkAllReplicas())
		}
	}
	return deleted, err
}

// checkAllReplicas returns an error unless the operation has read and updated every replica.
func (o *opState) checkAllReplicas() error {
	for _, id := range o.route.Members {
		isItsRecord := func(req *request) bool { return req.to == id && req.Status == replica.OK }
		wasRead := slices.ContainsFunc(o.fetchResponses, isItsRecord)
		if id != o.batch.coord.cfg.Self && (!wasRead || !slices.Contains(o.acked, id)) {
			return fmt.Errorf("node %v: %w", id, errUnconfirmed)
		}
	}
	return nil
}
