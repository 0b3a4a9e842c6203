package top

import (
	"context"
	"time"

	"unkai/internal/api"
	"unkai/internal/connect/adminclient"
	"unkai/internal/peer"
)

// Sample is the state of a cluster at one time.
type Sample struct {
	at        time.Time
	nodes     api.NodeList
	jobs      api.JobList
	hot       *api.HotKeys           // nil if the node does not report hot keys
	hotErr    error                  // why hot is nil
	history   *api.History           // nil if the node does not report history
	historyAt time.Time              // when history was read
	statuses  map[string]*api.Status // of the nodes that responded, by ID
}

const (
	// FirstInterval is the delay between the first two samples.
	FirstInterval = time.Second
	// snapshotHotKeys is the number of hot keys in a frame without a height limit.
	snapshotHotKeys = 5
	// refreshInterval is the delay between later samples. It grows with the cluster.
	refreshInterval = 2 * time.Second
	// nodesPerRefreshStep is the number of nodes that add another refreshInterval.
	// The cost of a sample grows with the cluster, so this keeps the average below 32 nodes per second.
	nodesPerRefreshStep = 64
)

// Poll reads the cluster's state from the node of client, and each node's status from that node.
// It reuses the history of prev, which may be nil, for historyInterval.
func Poll(ctx context.Context, client adminclient.Client, prev *Sample) (*Sample, error) {
	sample := &Sample{statuses: map[string]*api.Status{}}
	var err error
	if sample.nodes, _, err = client.Nodes(ctx); err != nil {
		return nil, err
	}
	if sample.jobs, _, err = adminclient.Jobs.Get(ctx, client); err != nil {
		return nil, err
	}
	// Hot keys need a further permission, so the other pages must work without them.
	hot, _, err := adminclient.HotKeys.Get(ctx, client)
	sample.hotErr = err
	if err == nil {
		sample.hot = &hot
	}
	sample.at = time.Now()
	if prev != nil && sample.at.Sub(prev.historyAt) < historyInterval {
		sample.history, sample.historyAt = prev.history, prev.historyAt
	} else {
		sample.historyAt = sample.at
		if history, _, err := adminclient.History.Get(ctx, client); err == nil {
			sample.history = &history
		}
	}
	addresses := adminclient.Addresses(client.Address, sample.nodes.Nodes)
	all := peer.FanOut(ctx, addresses, adminclient.ReadTimeout, func(ctx context.Context, addr string) *api.Status {
		s, _, err := client.At(addr).Status(ctx)
		if err != nil {
			return nil // The frame shows this node without rates
		}
		return &s
	})
	for _, s := range all {
		if s != nil {
			sample.statuses[s.Node] = s
		}
	}
	return sample, nil
}
