package node

import (
	"context"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/router"
	"unkai/internal/telemetry/activity"
)

// keyService passes requests to the components once they are open. It is the handler of the client servers
// and of in-process calls. It rejects a request while the node may have stale data or an old topology
// (membership.Membership.CheckServing).
type keyService struct {
	*env
	cluster *clusterServices

	components atomic.Pointer[components] // Nil until all components are open
	hasStopped atomic.Bool                // The client servers have closed, so only in-process calls can still arrive
	inProcess  inProcessCalls
}

// servingComponents returns nil while the node is starting or stopping.
func (k *keyService) servingComponents() *components {
	if k.process.Phase() != "" {
		return nil
	}
	return k.components.Load()
}

// isReady reports whether the node is running, is not quarantined and follows the topology.
// A quarantined node waits for a peer to confirm that its data directory is current.
func (k *keyService) isReady() bool { return k.process.Phase() == "" && k.cluster.members.MayServe() }

// checkServing returns the reason for which the node rejects its clients' requests, or nil.
func (k *keyService) checkServing() error {
	if k.hasStopped.Load() {
		return router.ErrStopped
	}
	return k.cluster.members.CheckServing()
}

// Do executes operations for the client servers and for in-process calls. Each call appends at least one result
// to b.
func (k *keyService) Do(b *kv.Batch) {
	if err := k.checkServing(); err != nil {
		b.Reject(err)
		return
	}
	k.components.Load().Router.Do(b)
}

// ListPage lists keys as listing.Lister does. The Lister logs its own delays and failures.
func (k *keyService) ListPage(ctx context.Context, q *kv.List) (kv.Page, error) {
	if err := k.checkServing(); err != nil {
		k.recordListing(ctx, q, 0, err)
		return kv.Page{}, err
	}
	page, err := k.components.Load().Lister.ListPage(ctx, q)
	if err == nil {
		// The page may reveal a write of an unfinished pipeline, so wait for the holds on the keys that it covers.
		start := time.Now()
		err = k.cluster.holds.AwaitPage(q, &page)
		k.recordListing(ctx, q, time.Since(start), err)
	}
	if err != nil {
		return kv.Page{}, err
	}
	return page, nil
}

// recordListing passes a wait or a failure outside the Lister to the slow log.
func (k *keyService) recordListing(ctx context.Context, q *kv.List, waited time.Duration, err error) {
	if p := k.components.Load(); p != nil {
		p.SlowLog.RecordListing(ctx, q, waited, activity.Timings{Queue: waited.Milliseconds()}, err)
	}
}

// EstimateCount estimates the number of keys as listing.Lister does.
func (k *keyService) EstimateCount(ctx context.Context, prefixes [][]byte) (kv.Count, error) {
	if err := k.checkServing(); err != nil {
		return kv.Count{}, err
	}
	return k.components.Load().Lister.EstimateCount(ctx, prefixes)
}
