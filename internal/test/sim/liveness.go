package sim

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
)

// SlowNode describes a run that checks liveness: while a healthy quorum exists, its requests succeed
// within a bound. The fault hits the leader.
type SlowNode struct {
	SlowFault
	// Everywhere applies the fault to all nodes. No node may then be reported.
	Everywhere bool
	// Replace replaces the slow node during the fault.
	Replace bool
	// Second is a milder fault that hits another node a little later. Quorums need that node, so requests
	// must succeed but have no bound on their latency.
	Second SlowFault
}

const (
	slowLength       = 10 * time.Second
	secondFaultDelay = 2 * time.Second
	// Requests that start detectionBound after the fault must succeed within latencyBound, which
	// allows for the slowest fsyncs of a healthy disk. The node is back in use after recoveryBound.
	detectionBound = time.Second
	latencyBound   = 250 * time.Millisecond
	recoveryBound  = 20 * time.Second
	livenessKeys   = 16
)

// runSlowNode runs clients at the healthy nodes before, during and after the fault.
func (sim *Simulation) runSlowNode(cfg SlowNode) {
	first, _ := sim.hosts[0].runningNode()
	slowID := first.Topology().Managers[0]
	slow, hosts := sim.hostOf(slowID), sim.hosts[:sim.cfg.Nodes]
	healthy := slices.DeleteFunc(slices.Clone(hosts), func(h *host) bool { return h == slow })
	if cfg.Replace {
		sim.runOnBus(0, "join", func() { sim.joinSpare(true /* manual */) })
		sim.awaitSettled("after the spare has joined")
	}
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	faultAt := time.Now().Add(3 * time.Second)
	for i := range 3 * len(hosts) {
		// A node with a slow disk serves its own clients too.
		if h := hosts[i%len(hosts)]; h != slow || cfg.Kind == SlowDisk && !cfg.Replace {
			clients.Go(func() { sim.runLivenessClient(ctx, h, i, faultAt) })
		}
	}
	time.Sleep(time.Until(faultAt))
	switch {
	case cfg.Everywhere:
		for _, h := range hosts {
			h.slowDown(cfg.SlowFault, slowLength)
		}
		for range slowLength / (100 * time.Millisecond) {
			time.Sleep(100 * time.Millisecond)
			sim.expectSlowNodes(hosts)
		}
	case cfg.Replace:
		slow.slowDown(cfg.SlowFault, settleTimeout)
		time.Sleep(detectionBound)
		sim.replaceSlowNode(healthy[0], slowID)
		slow.slow.Store(nil)
	default:
		slow.slowDown(cfg.SlowFault, slowLength)
		time.AfterFunc(secondFaultDelay, func() { healthy[1].slowDown(cfg.Second, slowLength-secondFaultDelay) })
		time.Sleep(slowLength / 2)
		if cfg.Second.Kind == "" {
			sim.expectSlowNodes(healthy, slowID)
		} else {
			second, _ := healthy[1].runningNode()
			sim.expectSlowNodes(healthy, min(slowID, second.ID()), max(slowID, second.ID()))
		}
		sim.expectPromptListing(healthy[0])
		time.Sleep(slowLength/2 + recoveryBound)
		sim.expectSlowNodes(hosts)
	}
}

func (sim *Simulation) expectSlowNodes(observers []*host, want ...kv.NodeID) {
	for _, h := range observers {
		n, _ := h.runningNode()
		if got := slices.DeleteFunc(n.Topology().NodeIDs(), func(id kv.NodeID) bool { return !n.IsSlow(id) }); !slices.Equal(got, want) {
			sim.fail(fmt.Errorf("host %d reports %v as slow, want %v", h.number, got, want))
		}
	}
}

func (sim *Simulation) expectPromptListing(at *host) {
	n, _ := at.runningNode()
	ctx, cancel := context.WithTimeout(context.Background(), detectionBound)
	defer cancel()
	if _, err := n.ListPage(ctx, &kv.List{Last: math.MaxUint64, Limit: 1000}); err != nil {
		sim.fail(fmt.Errorf("list keys beside a slow node: %w", err))
	}
}

func (sim *Simulation) replaceSlowNode(at *host, slow kv.NodeID) {
	n, _ := at.runningNode()
	spare, _ := sim.hosts[sim.cfg.Nodes].runningNode()
	ctx, cancel := context.WithTimeout(context.Background(), slowLength)
	defer cancel()
	_, err := n.Operator().StartJob(ctx, api.JobRequest{Kind: "replace", Nodes: []string{slow.String(), spare.ID().String()}})
	for err == nil && n.Topology().Job != nil {
		err = wait.Sleep(ctx, 100*time.Millisecond)
	}
	if err != nil {
		sim.fail(fmt.Errorf("replace a slow node: %w", err))
	}
}

// runLivenessClient sends operations on shared strong keys, which join the history, and on
// always-writable keys.
func (sim *Simulation) runLivenessClient(ctx context.Context, h *host, number int, faultAt time.Time) {
	r := rand.New(rand.NewPCG(sim.cfg.Seed, uint64(number)+0x5107))
	n, stopped := h.runningNode()
	for waitForTurn(ctx, r, sim.cfg.ClientPause) {
		op := kv.Op{Key: fmt.Appendf(nil, "%slive%d", cartPrefix, r.IntN(livenessKeys))}
		finish := func(kv.Result) {}
		switch r.IntN(4) {
		case 0:
		case 1:
			op.Kind = kv.Set
			op.Value = make([]byte, 2*maxPacketBytes)
		default:
			op = sim.randomOp(r, sim.keys.nextKey(r.IntN(livenessKeys)), nil)
			finish = sim.result.History.StartOp(number, op)
		}
		start := time.Now()
		res := executeOps(n, stopped, []kv.Op{op})[0]
		finish(res)
		isLate := time.Since(start) > latencyBound && !sim.cfg.SlowNode.Everywhere && sim.cfg.SlowNode.Second.Kind == ""
		if at := start.Sub(faultAt); at >= detectionBound && (res.Err != nil || isLate) {
			sim.fail(errors.Join(fmt.Errorf("host %d, %v after the fault: %v %s took %v", h.number, at, op.Kind, op.Key, time.Since(start)), res.Err))
		}
	}
}
