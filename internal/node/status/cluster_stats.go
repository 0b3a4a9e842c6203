package status

import (
	"context"
	"encoding/json"
	"errors"
	"math"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/peer/rpc"
	"unkai/internal/process/stats"
)

// storeStats extracts the figures that the memcached command "stats" reports about a store.
func storeStats(s *api.Status) stats.Store {
	out := stats.Store{
		Items:                s.Store.Items,
		Tombstones:           s.Store.Tombstones,
		Bytes:                s.Store.Bytes,
		Used:                 s.Store.Used,
		Limit:                s.Store.Limit,
		ExpiryBacklogSeconds: s.Store.ExpiryBacklogSeconds,
		Corrupt:              s.Store.Corrupt,
		CorruptKeys:          s.Repair.CorruptKeys,
		Restored:             s.Repair.Restored,
		Syncs:                s.Store.Syncs,
		Evictions:            s.Store.Evictions,
		Expired:              s.Rounds.Expired,
		Shared:               s.Rounds.Shared,
		Timeouts:             s.Rounds.Timeouts,
		Siblings:             s.Operations.SiblingReads,
	}
	if s.Store.Full {
		out.FullStores = 1
	}
	return out
}

var errNotServing = errors.New("this node is starting or stopping")

func (s *Reporter) handleStats(unkai.NodeID, rpc.Empty) (*stats.Store, error) {
	sources := s.servingSources()
	if sources == nil {
		return nil, errNotServing
	}
	var local api.Status
	sources.FillStatus(&local)
	return new(storeStats(&local)), nil
}

// ClusterStats collects the statistics of all reachable nodes and returns a stats.Cluster as JSON.
// A gateway requests them for its own "stats".
func (s *Reporter) ClusterStats(ctx context.Context) ([]byte, error) {
	m := s.Members
	sources, top := s.servingSources(), m.Topology()
	if sources == nil || top == nil {
		return nil, errNotServing
	}
	// sumStats extrapolates for the nodes that do not respond.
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
	out := stats.Cluster{Total: sumStats(nodes, float64(top.Buckets)/float64(replicas))}
	s.addHealth(&out.General, top)
	s.addCluster(&out.Cluster, top)
	return json.Marshal(out)
}

// sumStats adds up the nodes that responded. Keys are spread evenly over buckets, so scale, the
// number of buckets divided by the bucket replicas on those nodes, counts each key once.
func sumStats(nodes []*stats.Store, scale float64) (sum stats.Store) {
	unlimited := false
	for _, node := range nodes {
		if node == nil {
			continue
		}
		unlimited = unlimited || node.Limit == 0
		sum.Items += node.Items
		sum.Tombstones += node.Tombstones
		sum.Bytes += node.Bytes
		sum.Used += node.Used
		sum.Limit += node.Limit
		sum.FullStores += node.FullStores
		sum.Corrupt += node.Corrupt
		sum.CorruptKeys += node.CorruptKeys
		sum.Restored += node.Restored
		sum.ExpiryBacklogSeconds = max(sum.ExpiryBacklogSeconds, node.ExpiryBacklogSeconds)
		sum.Syncs += node.Syncs
		sum.Expired += node.Expired
		sum.Evictions += node.Evictions
		sum.Shared += node.Shared
		sum.Timeouts += node.Timeouts
		sum.Siblings += node.Siblings
	}
	if unlimited {
		sum.Limit = 0
	}
	for _, v := range []*int64{&sum.Items, &sum.Tombstones, &sum.Bytes, &sum.Used, &sum.Limit} {
		*v = int64(math.Round(float64(*v) * scale))
	}
	return sum
}
