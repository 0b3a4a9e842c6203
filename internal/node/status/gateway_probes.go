package status

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/api"
)

// gatewayProbeTimeout covers the wait for a gateway's next report, and its probes.
const gatewayProbeTimeout = 11 * time.Second

// gatewayProbes makes gateways try new connections. A node cannot call a gateway, so it passes the request in its
// reply to the next report. Each gateway therefore probes at most once per report. The zero value is ready to use.
type gatewayProbes struct {
	mu     sync.Mutex
	rounds []*probeRound // At most maxRestartChecks, oldest first
}

// probeRound is one request to all gateways. gatewayProbes.mu guards it.
type probeRound struct {
	request api.ProbeRequest
	pending map[unkai.NodeID]*pendingProbe
	outcome chan string // Receives the first objection, or "" when pending is empty
}

type pendingProbe struct {
	process string
	isSent  bool
}

// run returns the objection of the first gateway that fails a request, or "". It sets the request's ID.
func (q *gatewayProbes) run(ctx context.Context, gateways map[unkai.NodeID]string, req api.ProbeRequest) string {
	req.ID = rand.Uint64()
	round := &probeRound{
		request: req,
		pending: map[unkai.NodeID]*pendingProbe{},
		outcome: make(chan string, 1),
	}
	for id, process := range gateways {
		round.pending[id] = &pendingProbe{process: process}
	}
	if len(round.pending) == 0 {
		return ""
	}
	if !q.add(round) {
		return "too many checks are running"
	}
	ctx, cancel := context.WithTimeout(ctx, gatewayProbeTimeout)
	defer cancel()
	objection := ""
	select {
	case objection = <-round.outcome:
	case <-ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.rounds = slices.DeleteFunc(q.rounds, func(r *probeRound) bool { return r == round })
	if objection == "" && len(round.outcome) > 0 {
		objection = <-round.outcome
	}
	if objection == "" && len(round.pending) > 0 {
		return round.pending[slices.Min(slices.Collect(maps.Keys(round.pending)))].process + " does not respond"
	}
	return objection
}

func (q *gatewayProbes) add(round *probeRound) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.rounds) >= maxRestartChecks {
		return false
	}
	q.rounds = append(q.rounds, round)
	return true
}

// takeRequest returns the next request for a gateway that has sent a report, or nil. A stopping gateway passes.
func (q *gatewayProbes) takeRequest(id unkai.NodeID, isStopping bool) *api.ProbeRequest {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, round := range q.rounds {
		switch p := round.pending[id]; {
		case p == nil:
		case isStopping:
			round.finish(id, "")
		case !p.isSent:
			p.isSent = true
			return &round.request
		}
	}
	return nil
}

func (q *gatewayProbes) finish(id unkai.NodeID, result *api.ProbeResult) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, round := range q.rounds {
		if round.request.ID == result.ID && round.pending[id] != nil {
			round.finish(id, truncate(result.Error, maxFindingText))
		}
	}
}

func (r *probeRound) finish(id unkai.NodeID, failure string) {
	if failure != "" {
		failure = fmt.Sprintf("%s: %s", r.pending[id].process, failure)
	}
	delete(r.pending, id)
	isDecided := failure != "" || len(r.pending) == 0
	if isDecided && len(r.outcome) == 0 {
		r.outcome <- failure
	}
}
