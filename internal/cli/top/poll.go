package top

import (
	"context"
	"time"

	"unkai/internal/api"
	"unkai/internal/peer"
)

// Sample is the state of a cluster at one time.
type Sample struct {
	at        time.Time
	nodes     api.NodeList
	jobs      api.JobList
	hot       *api.HotKeys           // nil if the node does not report hot keys
	history   *api.History           // nil if the node does not report history
	historyAt time.Time              // when history was read
	statuses  map[string]*api.Status // of the nodes that responded, by ID
}

const (
	// FirstInterval is the delay between the first two samples. It is short, so that rates appear
	// soon.
	FirstInterval = time.Second
	// snapshotHotKeys is the number of hot keys in a frame without a height limit.
	snapshotHotKeys = 5
	// refreshInterval is the delay between later samples. It grows with the cluster.
	refreshInterval = 2 * time.Second
)

// Poller reads samples from a cluster.
type Poller struct {
	// Get decodes the JSON at path, on the HTTP address of a node, into v. It must time out.
	Get func(ctx context.Context, address, path string, v any) error
	// Addresses returns first, followed by the HTTP addresses of the other live nodes.
	Addresses func(first string, nodes []api.Node) []string
	// Timeout limits the status request to each node.
	Timeout time.Duration
}

// Poll reads the cluster's state from the node at address, and each node's status from that node.
// It reuses the history of prev, which may be nil, for historyInterval.
func (p *Poller) Poll(ctx context.Context, address string, prev *Sample) (*Sample, error) {
	sample := &Sample{statuses: map[string]*api.Status{}}
	if err := p.Get(ctx, address, "/v1/nodes", &sample.nodes); err != nil {
		return nil, err
	}
	if err := p.Get(ctx, address, "/v1/jobs", &sample.jobs); err != nil {
		return nil, err
	}
	sample.hot = &api.HotKeys{}
	if err := p.Get(ctx, address, "/v1/hot", sample.hot); err != nil {
		sample.hot = nil // Earlier releases do not report hot keys
	}
	sample.at = time.Now()
	if prev != nil && sample.at.Sub(prev.historyAt) < historyInterval {
		sample.history, sample.historyAt = prev.history, prev.historyAt
	} else {
		sample.history, sample.historyAt = &api.History{}, sample.at
		if err := p.Get(ctx, address, "/v1/history", sample.history); err != nil {
			sample.history = nil
		}
	}
	addresses := p.Addresses(address, sample.nodes.Nodes)
	all := peer.FanOut(ctx, addresses, p.Timeout, func(ctx context.Context, addr string) *api.Status {
		var s api.Status
		if err := p.Get(ctx, addr, "/v1/status", &s); err != nil {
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
