package transfer_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/topology"
)

// blockingThrottle blocks every caller until its context ends.
type blockingThrottle struct {
	mu         sync.Mutex
	waiting    int
	returnedAt []time.Time
	refunds    int
}

func (p *blockingThrottle) Wait(ctx context.Context, _ int) error {
	p.mu.Lock()
	p.waiting++
	p.mu.Unlock()
	<-ctx.Done()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting--
	p.returnedAt = append(p.returnedAt, time.Now())
	return ctx.Err()
}

func (p *blockingThrottle) RecordResponse(time.Duration, bool) {}

func (p *blockingThrottle) Refund(int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refunds++
}

// A throttled sender returns when the job is paused or cancelled, or the node stops.
func TestThrottledSenderStopsWithJob(t *testing.T) {
	for name, end := range map[string]func(g *growingCluster) (topology.Topology, error){
		"paused":    func(g *growingCluster) (topology.Topology, error) { return g.Topology.Load().PauseJob(1) },
		"cancelled": func(g *growingCluster) (topology.Topology, error) { return g.Topology.Load().CancelJob() },
		"stopped":   nil,
	} {
		t.Run(name, func(t *testing.T) {
			withGrowingCluster(t, 300, func(t *testing.T, g *growingCluster) {
				g.StartAttach(t)
				p := &blockingThrottle{}
				for _, n := range g.Nodes {
					n.Throttle = p
				}
				ctx, stop := context.WithCancel(t.Context())
				var wg sync.WaitGroup
				for _, m := range g.Migrators {
					wg.Go(func() { m.Run(ctx) })
				}
				time.Sleep(3 * time.Second)
				p.mu.Lock()
				if p.waiting == 0 || len(p.returnedAt) > 0 {
					t.Fatalf("%d senders are waiting and %d have returned, want all waiting", p.waiting, len(p.returnedAt))
				}
				p.mu.Unlock()
				for i, n := range g.Nodes {
					if sent := n.Counters.Sent.Load(); sent > 0 {
						t.Errorf("node %d sent %d records before the throttle allowed it", i, sent)
					}
				}
				ended := time.Now()
				maxDelay := time.Duration(0)
				if end == nil {
					stop()
				} else {
					top, err := end(g)
					if err != nil {
						t.Fatal(err)
					}
					g.SetTopology(t, top)
					maxDelay = 100 * time.Millisecond
					time.Sleep(time.Second)
				}
				p.mu.Lock()
				if end != nil && p.waiting > 0 {
					t.Errorf("%d senders are still waiting", p.waiting)
				}
				p.mu.Unlock()
				stop()
				wg.Wait()
				if p.refunds != len(p.returnedAt) {
					t.Errorf("%d senders returned, %d without a refund", len(p.returnedAt), len(p.returnedAt)-p.refunds)
				}
				for _, at := range p.returnedAt {
					if late := at.Sub(ended); late > maxDelay {
						t.Errorf("a sender returned after %v", late)
					}
				}
			})
		})
	}
}
