package status

import (
	"context"
	"encoding/json"
	"errors"
	"math"

	"unkai"
	"unkai/internal/peer/rpc"
)

// StoreStats are the figures behind "stats", of one node or of the whole cluster.
type StoreStats struct {
	// In a cluster these count each key once, not once per replica.
	Items      int64 `json:"items"`
	Tombstones int64 `json:"tombstones"`
	Bytes      int64 `json:"bytes"`
	Used       int64 `json:"used"`
	Limit      int64 `json:"limit"` // 0: none

	// In a cluster these are sums over the nodes that responded.
	FullStores  int64 `json:"full"` // stores
	Corrupt     int64 `json:"damaged"`
	CorruptKeys int64 `json:"damaged_keys"`
	Restored    int64 `json:"healed"`
	Syncs       int64 `json:"syncs"`
	Expired     int64 `json:"expired"`
	Shared      int64 `json:"shared"`
	Timeouts    int64 `json:"timeouts"`
	Siblings    int64 `json:"siblings"`
}

// ClusterStats is what a gateway needs from a node to answer "stats".
type ClusterStats struct {
	Total StoreStats `json:"total"`
	// General and Cluster are lines of "stats" and "stats cluster" that hold for the whole cluster.
	General StatLines `json:"general"`
	Cluster StatLines `json:"cluster"`
}

func (p *Components) storeFigures() StoreStats {
	e, c := p.Engine.Stats(), p.Coordinator.Stats()
	f := StoreStats{
		Items: e.Items, Tombstones: e.Tombstones, Bytes: e.Bytes, Used: e.UsedBytes, Limit: e.LimitBytes,
		Corrupt: e.Corrupt, CorruptKeys: int64(p.Replica.CorruptCount()), Restored: p.Replica.RestoredCount(), Syncs: e.Syncs,
		Expired: c.Expired, Shared: c.Shared, Timeouts: c.Timeouts, Siblings: p.Eventual.Stats().SiblingReads,
	}
	if e.Full {
		f.FullStores = 1
	}
	return f
}

var errNotServing = errors.New("this node is starting or stopping")

func (n *Members) handleStats(unkai.NodeID, rpc.Empty) (*StoreStats, error) {
	p := n.self.serving()
	if p == nil {
		return nil, errNotServing
	}
	return new(p.storeFigures()), nil
}

// ClusterStats collects the figures of all reachable nodes and returns a ClusterStats as JSON.
func (s *Reporter) ClusterStats(ctx context.Context) ([]byte, error) {
	m := s.Members
	p, top := m.self.serving(), m.Topology()
	if p == nil || top == nil {
		return nil, errNotServing
	}
	// sumFigures extrapolates for the nodes that do not respond.
	nodes := statsMethod.CallAll(ctx, m.rpc, top.NodeIDs(), m.IsReachable, askLimit, rpc.Empty{})
	replicas := 0
	for i, share := range top.BucketCounts() {
		if nodes[i] != nil {
			replicas += share.Current + share.Leaving
		}
	}
	if replicas == 0 {
		return nil, errors.New("no node that stores data responded")
	}
	out := ClusterStats{Total: sumFigures(nodes, float64(top.Buckets)/float64(replicas))}
	s.addHealth(&out.General, top)
	s.addCluster(&out.Cluster, top)
	return json.Marshal(out)
}

// sumFigures adds up the nodes that responded. Keys are spread evenly over buckets, so scale,
// the number of buckets divided by the bucket replicas on those nodes, counts each key once.
func sumFigures(nodes []*StoreStats, scale float64) (sum StoreStats) {
	unlimited := false
	for _, f := range nodes {
		if f == nil {
			continue
		}
		unlimited = unlimited || f.Limit == 0
		sum.Items += f.Items
		sum.Tombstones += f.Tombstones
		sum.Bytes += f.Bytes
		sum.Used += f.Used
		sum.Limit += f.Limit
		sum.FullStores += f.FullStores
		sum.Corrupt += f.Corrupt
		sum.CorruptKeys += f.CorruptKeys
		sum.Restored += f.Restored
		sum.Syncs += f.Syncs
		sum.Expired += f.Expired
		sum.Shared += f.Shared
		sum.Timeouts += f.Timeouts
		sum.Siblings += f.Siblings
	}
	if unlimited {
		sum.Limit = 0
	}
	for _, v := range []*int64{&sum.Items, &sum.Tombstones, &sum.Bytes, &sum.Used, &sum.Limit} {
		*v = int64(math.Round(float64(*v) * scale))
	}
	return sum
}
