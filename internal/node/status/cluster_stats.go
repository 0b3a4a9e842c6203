package status

import (
	"context"
	"encoding/json"
	"errors"
	"math"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/peer/rpc"
	"unkai/internal/stats"
)

// storeStats extracts the figures of "stats" from a node's status.
func storeStats(s *api.Status) stats.Store {
	out := stats.Store{
		Items: s.Store.Items, Tombstones: s.Store.Tombstones, Bytes: s.Store.Bytes, Used: s.Store.Used, Limit: s.Store.Limit,
		Corrupt: s.Store.Corrupt, CorruptKeys: s.Repair.CorruptKeys, Restored: s.Repair.Restored, Syncs: s.Store.Syncs,
		Expired: s.Rounds.Expired, Shared: s.Rounds.Shared, Timeouts: s.Rounds.Timeouts, Siblings: s.Operations.SiblingReads,
	}
	if s.Store.Full {
		out.FullStores = 1
	}
	return out
}

var errNotServing = errors.New("this node is starting or stopping")

func (s *Reporter) handleStats(unkai.NodeID, rpc.Empty) (*stats.Store, error) {
	p := s.servingSources()
	if p == nil {
		return nil, errNotServing
	}
	var local api.Status
	p.FillStatus(&local)
	return new(storeStats(&local)), nil
}

// ClusterStats collects the figures of all reachable nodes and returns a stats.Cluster as JSON.
func (s *Reporter) ClusterStats(ctx context.Context) ([]byte, error) {
	m := s.Members
	p, top := s.servingSources(), m.Topology()
	if p == nil || top == nil {
		return nil, errNotServing
	}
	// sumFigures extrapolates for the nodes that do not respond.
	nodes := statsMethod.CallAll(ctx, s.RPC, top.NodeIDs(), m.IsReachable, callTimeout, rpc.Empty{})
	replicas := 0
	for i, share := range top.BucketCounts() {
		if nodes[i] != nil {
			replicas += share.Current + share.Leaving
		}
	}
	if replicas == 0 {
		return nil, errors.New("no node that stores data responded")
	}
	out := stats.Cluster{Total: sumFigures(nodes, float64(top.Buckets)/float64(replicas))}
	s.addHealth(&out.General, top)
	s.addCluster(&out.Cluster, top)
	return json.Marshal(out)
}

// sumFigures adds up the nodes that responded. Keys are spread evenly over buckets, so scale,
// the number of buckets divided by the bucket replicas on those nodes, counts each key once.
func sumFigures(nodes []*stats.Store, scale float64) (sum stats.Store) {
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
