package status

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/cluster/watch"
	"unkai/internal/server/admin"
)

// GatewayTimeout covers the wait for a gateway's next report, and its CPU profile.
const GatewayTimeout = 15 * time.Second

const _ = uint64(GatewayTimeout - watch.MaxReportInterval - admin.CPUProfileTime)

// gatewayRequests holds the requests for the diagnostics of gateways. A node cannot call a gateway, so
// it passes a request in its reply to the next report. The zero value is ready to use.
type gatewayRequests struct {
	mu      sync.Mutex
	pending map[unkai.NodeID]*gatewayRequest
}

type gatewayRequest struct {
	isSent bool                  // A reply has carried the request to the gateway
	result chan *api.Diagnostics // Has space for one
}

// await returns the diagnostics of a gateway.
func (q *gatewayRequests) await(ctx context.Context, id unkai.NodeID) (*api.Diagnostics, error) {
	request := &gatewayRequest{result: make(chan *api.Diagnostics, 1)}
	if !q.add(id, request) {
		return nil, fmt.Errorf("%w: another request is collecting this gateway's diagnostics", api.ErrConflict)
	}
	defer q.remove(id)
	ctx, cancel := context.WithTimeout(ctx, GatewayTimeout)
	defer cancel()
	select {
	case d := <-request.result:
		return d, nil
	case <-ctx.Done():
		return nil, errors.New("the gateway did not respond in time")
	}
}

func (q *gatewayRequests) add(id unkai.NodeID, request *gatewayRequest) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pending[id] != nil {
		return false
	}
	if q.pending == nil {
		q.pending = map[unkai.NodeID]*gatewayRequest{}
	}
	q.pending[id] = request
	return true
}

func (q *gatewayRequests) remove(id unkai.NodeID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.pending, id)
}

// exchange delivers d unless it is nil, and reports whether to send a request to the gateway now.
func (q *gatewayRequests) exchange(id unkai.NodeID, d *api.Diagnostics) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	request := q.pending[id]
	if request == nil {
		return false
	}
	if d != nil && len(request.result) == 0 {
		request.result <- d
	}
	wasSent := request.isSent
	request.isSent = true
	return !wasSent
}
