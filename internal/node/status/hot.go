package status

import (
	"context"
	"encoding/json"
	"math"

	"unkai"
	"unkai/internal/activity"
	"unkai/internal/api"
	"unkai/internal/cluster/jobs"
	"unkai/internal/peer"
)

// maxHot is how many keys of the whole cluster are told.
const maxHot = 32

// hot are the hottest keys of this node: the answer to "hot".
func (n *Members) hot() []activity.HotKey {
	if p := n.self.serving(); p != nil {
		return p.HotKeys.Hottest()
	}
	return []activity.HotKey{}
}

func (n *Members) onHot(unkai.NodeID, json.RawMessage) (any, error) { return n.hot(), nil }

// HotKeys implements api.Cluster.
func (s *Reporter) HotKeys(ctx context.Context) (api.HotKeys, error) {
	m := s.Members
	top := m.Topology()
	if top == nil {
		return api.HotKeys{}, jobs.ErrNoTopology
	}
	out, rates := api.HotKeys{Keys: []api.HotKey{}}, map[string]float64{}
	ids := top.NodeIDs()
	for i, keys := range peer.FanOut(ctx, ids, askLimit, func(ctx context.Context, id unkai.NodeID) (keys []activity.HotKey) {
		if id == m.self.ID {
			return m.hot()
		}
		if m.Call(ctx, id, "hot", struct{}{}, &keys) != nil {
			return nil
		}
		return keys
	}) {
		if keys == nil {
			out.Unresponsive = append(out.Unresponsive, ids[i].String())
		}
		for _, k := range keys {
			rates[string(k.Key)] += k.Rate
		}
	}
	all := make([]activity.HotKey, 0, len(rates))
	for key, rate := range rates {
		all = append(all, activity.HotKey{Key: []byte(key), Rate: rate})
	}
	for _, k := range activity.TopKeys(all, maxHot) {
		where, err := s.Locate(k.Key)
		if err != nil {
			return out, err
		}
		out.Keys = append(out.Keys, api.HotKey{Key: string(k.Key), Rate: math.Round(10*k.Rate) / 10, Replicas: where.Replicas})
	}
	return out, nil
}
