package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/node"
	"unkai/internal/store"
)

// convergeTimeout is how long replicas may take to converge and purge tombstones after faults and
// clients have stopped.
const convergeTimeout = 3 * time.Minute

// awaitConvergence waits until all replicas of every bucket are identical and hold no tombstones or
// hints.
func (sim *Simulation) awaitConvergence() {
	timeout := convergeTimeout
	if sim.cfg.EventualW > 0 {
		timeout *= 2 // Purging waits for watermarks
	}
	deadline := time.Now().Add(timeout)
	for {
		sim.acknowledgeLoss() // An unacknowledged data loss keeps tombstones from being purged
		reason := sim.describeDivergence()
		if reason == "" {
			reason = sim.describePendingHints()
		}
		if reason == "" {
			return
		}
		if time.Now().After(deadline) {
			sim.fail(fmt.Errorf("after %v without faults: %s", timeout, reason))
			return
		}
		time.Sleep(1013 * time.Millisecond)
	}
}

// verifyWithRepair runs an anti-entropy repair, which must find all buckets identical.
func (sim *Simulation) verifyWithRepair() {
	ctx, cancel := context.WithTimeout(context.Background(), convergeTimeout)
	defer cancel()
	for _, h := range sim.hosts {
		n, _ := h.runningNode()
		if n == nil {
			continue
		}
		run, err := n.Operator().StartRepair(ctx, api.RepairRequest{})
		for err == nil && run.Running && ctx.Err() == nil {
			time.Sleep(503 * time.Millisecond)
			run, err = n.Operator().RepairProgress(ctx, run.ID)
		}
		if err != nil || run.Running || run.Equal != buckets || len(run.Unrepaired) > 0 {
			sim.fail(fmt.Errorf("repair at host %d after convergence: %+v, %w", h.number, run, err))
		}
		return
	}
}

// describeDivergence describes a difference between replicas or a remaining tombstone. It returns
// "" if there is none.
func (sim *Simulation) describeDivergence() string {
	engines := map[kv.NodeID]*Engine{}
	var anyNode *node.Node
	for _, h := range sim.hosts {
		h.mu.Lock()
		if h.node != nil {
			anyNode = h.node
			engines[anyNode.ID()] = h.engine
		}
		h.mu.Unlock()
	}
	if anyNode == nil {
		return ""
	}
	top := anyNode.Topology()
	for b := range kv.Bucket(buckets) {
		var first map[string]store.Record
		for i, id := range top.Route(b).Members {
			e := engines[id]
			if e == nil {
				return fmt.Sprintf("bucket %d: replica %v is not running", b, id)
			}
			records, err := intactRecords(e, b)
			if err != nil {
				return fmt.Sprintf("bucket %d at node %v: %v", b, id, err)
			}
			if i == 0 {
				first = records
			}
			for _, key := range slices.Sorted(maps.Keys(records)) {
				if r := records[key]; !r.Item.Exists() {
					return fmt.Sprintf("bucket %d: node %v has not purged the deleted key %s: %+v", b, id, key, r)
				}
			}
			if reason := diffReplicas(first, records); reason != "" {
				return fmt.Sprintf("bucket %d: node %v and %v: %s", b, top.Route(b).Members[0], id, reason)
			}
		}
	}
	return ""
}

// intactRecords returns the records of a bucket that are not corrupt.
func intactRecords(e *Engine, b kv.Bucket) (map[string]store.Record, error) {
	all := map[string]store.Record{}
	for entry, err := range e.Scan(b) {
		if errors.Is(err, store.ErrCorrupt) {
			continue // Shows up as a difference if another replica has the key
		}
		if err != nil {
			return nil, err
		}
		all[string(entry.Key)] = entry.Record
	}
	return all, nil
}

// diffReplicas describes the first difference between two replicas of a bucket, or returns "".
// In a record with CausalMeta, Promise is a checksum of the merged changes, so it must match too.
func diffReplicas(x, y map[string]store.Record) string {
	both := maps.Clone(x)
	maps.Copy(both, y)
	for _, key := range slices.Sorted(maps.Keys(both)) {
		a, b := x[key], y[key]
		if a.Ballot != b.Ballot || a.Epoch != b.Epoch || a.Tombstone != b.Tombstone || len(a.CausalMeta) > 0 && a.Promise != b.Promise || !bytes.Equal(a.Item.Value, b.Item.Value) {
			return fmt.Sprintf("%s is %q at %v of epoch %d, and %q at %v of epoch %d", key, a.Item.Value, a.Ballot, a.Epoch, b.Item.Value, b.Ballot, b.Epoch)
		}
	}
	return ""
}
