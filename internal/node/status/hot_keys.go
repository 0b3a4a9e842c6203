package status

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"unkai/internal/api"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
	"unkai/internal/telemetry/activity"
)

// maxHotKeys is the maximum number of hot keys reported for the cluster.
const maxHotKeys = activity.MaxHotKeys

func (s *Reporter) handleHotKeys(kv.NodeID, rpc.Empty) ([]activity.HotKey, error) {
	if sources := s.servingSources(); sources != nil {
		return sources.HotKeys.Hottest(), nil
	}
	return []activity.HotKey{}, nil
}

// HotKeys implements api.ClusterInspector. Each node estimates the rates of its most requested keys by
// sampling. HotKeys adds up the rates of all nodes, and returns the hottest keys.
func (s *Reporter) HotKeys(ctx context.Context) (api.HotKeys, error) {
	top := s.Members.Topology()
	if top == nil {
		return api.HotKeys{}, jobs.ErrNoTopology
	}
	out, rates := api.HotKeys{Keys: []api.HotKey{}}, map[string]activity.HotKey{}
	ids := top.NodeIDs()
	for i, keys := range hotKeysMethod.CallAll(ctx, s.RPC, ids, nil, callTimeout, rpc.Empty{}) {
		if keys == nil {
			out.Unresponsive = append(out.Unresponsive, ids[i].String())
		}
		for _, k := range keys {
			sum := rates[string(k.Key)]
			k.Rate += sum.Rate
			k.ConflictRate += sum.ConflictRate
			rates[string(k.Key)] = k
		}
	}
	for _, k := range activity.TopKeys(slices.Collect(maps.Values(rates)), maxHotKeys) {
		location := s.locateRecord(&top.View, k.Key) // The keys of a hash tag count as their group
		out.Keys = append(out.Keys, api.HotKey{
			Key:          string(k.Key),
			Rate:         math.Round(10*k.Rate) / 10,
			Replicas:     location.Replicas,
			ConflictRate: math.Round(10*k.ConflictRate) / 10,
			GroupHash:    formatGroupHash(&top.View, k.Key),
		})
	}
	return out, nil
}

// formatGroupHash returns the api.HotKey.GroupHash of a record.
func formatGroupHash(top *topology.View, record []byte) string {
	if !top.IsGroupName(record) {
		return ""
	}
	return fmt.Sprintf("%016x", top.Space().Hash(record))
}
