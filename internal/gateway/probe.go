package gateway

import (
	"context"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
)

const (
	// maxProbeRequests limits the requests that wait. A node calls a restart unsafe if its request is dropped.
	maxProbeRequests = 4
	// probeTimeout covers a dial, its handshakes and the exchange of a large message.
	probeTimeout = 4 * time.Second
)

// probeRequest is a node's request to try new connections before a restart.
type probeRequest struct {
	from kv.NodeID
	*api.ProbeRequest
}

// serveProbes responds to the nodes' requests for 'unkai status --restart-safe' until ctx ends.
func (gw *Gateway) serveProbes(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case req := <-gw.probeRequests:
			result := &api.ProbeResult{ID: req.ID}
			if err := gw.probeNodes(ctx, req.ProbeRequest); err != nil {
				result.Error = err.Error()
			}
			if err := gw.watcher.SendResult(ctx, req.from, &api.GatewayMessage{ProbeResult: result}); err != nil {
				gw.cfg.Log.Debug("failed to send a probe result to a node", "err", err) // That node reports the timeout
			}
		}
	}
}

func (gw *Gateway) probeNodes(ctx context.Context, req *api.ProbeRequest) error {
	// There is no transport to probe with if Config.Network replaces it.
	if gw.transport == nil {
		return nil
	}
	isSkipped := func(id kv.NodeID) bool { return slices.Contains(req.Skip, id) }
	nodes := slices.DeleteFunc(gw.watcher.Topology().NodeIDs(), isSkipped)
	return gw.transport.ProbeNodes(ctx, nodes, req.Restarting, probeTimeout)
}

// listUnreachableNodes returns the first members to which the gateway has no connection.
func (gw *Gateway) listUnreachableNodes() (out []string) {
	for _, id := range gw.watcher.Topology().NodeIDs() {
		if len(out) < api.MaxUnreachableNodes && !gw.network.IsAlive(id) {
			out = append(out, id.String())
		}
	}
	return out
}
