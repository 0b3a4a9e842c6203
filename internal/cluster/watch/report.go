package watch

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/cluster/manager"
	"unkai/internal/peer"
)

// reportTimeout limits the wait for a node to acknowledge a report.
const reportTimeout = time.Second

// SendReport sends a gateway's report to every connected node. It does not retry, because the
// counters are cumulative and the next report makes up for a lost one.
func (w *Watcher) SendReport(ctx context.Context, report *api.GatewayReport) error {
	// A node of an earlier release treats the request as a poll without known addresses. It responds
	// at once, and the known version keeps the topology out of the response.
	known, err := manager.EncodeVersion(w.Topology())
	if err != nil {
		return err
	}
	body, err := json.Marshal(request{KnownVersion: known, Report: report})
	if err != nil {
		return err
	}
	nodes := slices.DeleteFunc(slices.Collect(maps.Keys(w.cloneAddrs())), func(id unkai.NodeID) bool { return !w.cfg.Network.IsAlive(id) })
	return errors.Join(peer.FanOut(ctx, nodes, reportTimeout, func(ctx context.Context, id unkai.NodeID) error {
		_, err := peer.CallSync(ctx, w.cfg.Network, id, peer.MsgWatch, body)
		return err
	})...)
}
