package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/cluster/gatewaylink"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/peer"
	"unkai/internal/server/admin"
)

// GatewayTimeout covers the wait for a gateway's next report, and its CPU profile.
const GatewayTimeout = 15 * time.Second

const _ = uint64(GatewayTimeout - gatewaylink.MaxReportInterval - admin.CPUProfileTime)

// gatewayProbeTimeout covers the wait for a gateway's next report, and its probes.
const gatewayProbeTimeout = 11 * time.Second

// gatewayRequests holds the requests for the probes and the diagnostics of gateways. A node cannot call a gateway, so
// it passes one request in its reply to each report. The zero value is ready to use.
type gatewayRequests struct {
	mu      sync.Mutex
	pending map[kv.NodeID][]*gatewayRequest // At most maxRestartChecks for each gateway, oldest first
}

type gatewayRequest struct {
	probe    *api.ProbeRequest        // nil in a request for diagnostics
	isSent   bool                     // A reply has carried the request to the gateway
	response chan *api.GatewayMessage // Has space for one
}

// isAnsweredBy reports whether m ends the request. If the gateway is stopping, its probe counts as successful.
func (r *gatewayRequest) isAnsweredBy(m *api.GatewayMessage) bool {
	if r.probe == nil {
		return m.Diagnostics != nil
	}
	return m.Stopping || (m.ProbeResult != nil && m.ProbeResult.ID == r.probe.ID)
}

// call returns a gateway's response to a probe, or its diagnostics if probe is nil. The text of an error has no
// subject, as in "does not respond", because the caller puts the gateway's name before it.
func (q *gatewayRequests) call(
	ctx context.Context, id kv.NodeID, probe *api.ProbeRequest,
) (*api.GatewayMessage, error) {
	request := &gatewayRequest{probe: probe, response: make(chan *api.GatewayMessage, 1)}
	if !q.add(id, request) {
		return nil, errcode.Wrap(errcode.Conflict, errors.New("has too many pending requests"))
	}
	defer q.remove(id, request)
	select {
	case m := <-request.response:
		return m, nil
	case <-ctx.Done():
		return nil, errors.New("does not respond")
	}
}

func (q *gatewayRequests) add(id kv.NodeID, request *gatewayRequest) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.pending[id]) >= maxRestartChecks {
		return false
	}
	if q.pending == nil {
		q.pending = map[kv.NodeID][]*gatewayRequest{}
	}
	q.pending[id] = append(q.pending[id], request)
	return true
}

func (q *gatewayRequests) remove(id kv.NodeID, request *gatewayRequest) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pending[id] = slices.DeleteFunc(q.pending[id], func(r *gatewayRequest) bool { return r == request })
	if len(q.pending[id]) == 0 {
		delete(q.pending, id)
	}
}

// exchange delivers a gateway's message to the requests that it ends. If m is a report, it returns the next request.
func (q *gatewayRequests) exchange(id kv.NodeID, m *api.GatewayMessage) (reply api.GatewayReply) {
	q.mu.Lock()
	defer q.mu.Unlock()
	maySend := m.IsReport()
	for _, r := range q.pending[id] {
		switch {
		case len(r.response) > 0:
		case r.isAnsweredBy(m):
			r.response <- m
		case maySend && !r.isSent:
			r.isSent, maySend = true, false
			reply = api.GatewayReply{Probe: r.probe, WantsDiagnostics: r.probe == nil}
		}
	}
	return reply
}

// probe makes gateways try new connections, given their names by ID. It returns the first objection, or "".
func (q *gatewayRequests) probe(ctx context.Context, gateways map[kv.NodeID]string, req api.ProbeRequest) string {
	req.ID = rand.Uint64()
	ids := slices.Sorted(maps.Keys(gateways))
	return cmp.Or(peer.FanOut(ctx, ids, gatewayProbeTimeout, func(ctx context.Context, id kv.NodeID) string {
		switch m, err := q.call(ctx, id, &req); {
		case err != nil:
			return fmt.Sprintf("%s %v", gateways[id], err)
		case m.ProbeResult != nil && m.ProbeResult.Error != "":
			return gateways[id] + ": " + truncate(m.ProbeResult.Error, maxFindingText)
		}
		return ""
	})...)
}

func (q *gatewayRequests) fetchDiagnostics(ctx context.Context, id kv.NodeID) (*api.Diagnostics, error) {
	ctx, cancel := context.WithTimeout(ctx, GatewayTimeout)
	defer cancel()
	m, err := q.call(ctx, id, nil /* probe */)
	if err != nil {
		return nil, fmt.Errorf("the gateway %w", err)
	}
	return m.Diagnostics, nil
}
