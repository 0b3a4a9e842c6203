package node

import (
	"context"
	"sync/atomic"

	"unkai"
)

// keyService passes requests to the components once they are open. It is the handler of the client servers
// and of in-process calls. It rejects a request while the node may have stale data or an old topology
// (membership.Membership.CheckServing).
type keyService struct {
	*env
	cluster *clusterServices

	components atomic.Pointer[components] // Nil until all components are open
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

// Do executes operations for the client servers and for in-process calls. Each call appends at least one result
// to b.
func (k *keyService) Do(b *unkai.Batch) {
	if err := k.cluster.members.CheckServing(); err != nil {
		b.Reject(err)
		return
	}
	k.components.Load().Router.Do(b)
}

// ListPage lists keys as listing.Lister does.
func (k *keyService) ListPage(ctx context.Context, q *unkai.List) (unkai.Page, error) {
	if err := k.cluster.members.CheckServing(); err != nil {
		return unkai.Page{}, err
	}
	page, err := k.components.Load().Lister.ListPage(ctx, q)
	if err == nil {
		err = k.cluster.holds.AwaitPage(q, &page)
	}
	if err != nil {
		return unkai.Page{}, err
	}
	return page, nil
}

// EstimateCount estimates the number of keys as listing.Lister does.
func (k *keyService) EstimateCount(ctx context.Context, prefixes [][]byte) (unkai.Count, error) {
	if err := k.cluster.members.CheckServing(); err != nil {
		return unkai.Count{}, err
	}
	return k.components.Load().Lister.EstimateCount(ctx, prefixes)
}
