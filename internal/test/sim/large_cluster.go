package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
)

// runLargeCluster checks how quickly a large cluster detects nodes that crash, pause, are
// partitioned and recover. Then it detaches a node. With Config.Memory, it only runs
// restartMemoryNodes.
//
// runOnBus runs a function on the simulation's event scheduler after the given delay, and waits for it.
func (sim *Simulation) runLargeCluster() {
	ids := make([]kv.NodeID, len(sim.hosts))
	for i, h := range sim.hosts {
		n, _ := h.runningNode()
		ids[i] = n.ID()
	}
	if sim.cfg.Memory {
		sim.restartMemoryNodes(ids)
		return
	}
	first, second := sim.hosts[1], sim.hosts[2]
	only := func(isDown *host) func(*host) bool { return func(h *host) bool { return h == isDown } }
	none := only(nil)
	sim.runOnBus(0, "crash", func() { sim.crashHost(first) })
	sim.awaitLiveness(ids, "a dead node", 3*time.Second, only(first))
	sim.runOnBus(0, "start", func() { sim.startHost(first) })
	sim.awaitLiveness(ids, "a restarted node", 20*time.Second, none)

	sim.runOnBus(10*time.Second, "stall", func() { // After gossip has gone quiet
		second.stalledUntil = time.Now().Add(15 * time.Second)
		sim.recheckLinks()
		sim.bus.scheduleAfter(15*time.Second+1, &event{name: "resume", do: sim.recheckLinks})
	})
	sim.awaitLiveness(ids, "a paused node", 5*time.Second, only(second))
	sim.awaitLiveness(ids, "a resumed node", 30*time.Second, none)

	isDown := func(h *host) bool { return h.number%sim.cfg.Zones == 0 }
	sim.runOnBus(10*time.Second, "cut", func() { // A resumed node uses longer timeouts for a while
		for i, a := range sim.hosts {
			for j, b := range sim.hosts {
				sim.cut[i][j] = isDown(a) != isDown(b)
			}
		}
		sim.recheckLinks()
	})
	sim.awaitLiveness(ids, "a partitioned zone", 5*time.Second, isDown)
	sim.runOnBus(0, "reconnect", sim.healPartitions)
	sim.awaitLiveness(ids, "a reconnected zone", 30*time.Second, none)

	leaver := sim.hosts[sim.cfg.Nodes-1]
	n, stopped := leaver.runningNode()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node, _ := sim.hosts[0].runningNode()
	for start := time.Now(); ; sim.runOnBus(time.Second, "await retry", func() {}) {
		_, err := node.Operator().StartJob(ctx, api.JobRequest{Kind: "detach", Nodes: []string{n.ID().String()}})
		if err == nil {
			break
		}
		if !errors.Is(err, api.ErrConflict) || time.Since(start) > 20*time.Second { // A conflict lasts until the recovered nodes serve again
			sim.fail(fmt.Errorf("detach a node: %w", err))
			return
		}
	}
	select {
	case <-stopped:
	case <-ctx.Done():
		sim.fail(errors.New("a drained node has not left"))
	}
	sim.awaitSettled("after a detach")
}

// restartMemoryNodes crashes and restarts several in-memory nodes at once, one of them twice. Only
// these nodes may get new incarnations: one per restart, plus one per lost response.
// A node starts at incarnation 1, and requests the next one when it restarts without its data.
func (sim *Simulation) restartMemoryNodes(ids []kv.NodeID) {
	isDown := func(h *host) bool { return h.number%sim.cfg.Zones == 0 && h.number < sim.cfg.Nodes/2 }
	forEachDown := func(what string, f func(*host)) {
		sim.runOnBus(0, what, func() {
			for _, h := range sim.hosts {
				if isDown(h) {
					f(h)
				}
			}
		})
	}
	forEachDown("crash", sim.crashHost)
	sim.awaitLiveness(ids, "several dead nodes", 5*time.Second, isDown)
	forEachDown("start", sim.startHost)
	restartedTwice := sim.hosts[sim.cfg.Zones]
	sim.runOnBus(time.Duration(sim.cfg.Seed%2000)*time.Millisecond, "crash", func() {
		sim.crashHost(restartedTwice)
		sim.startHost(restartedTwice)
	})
	sim.awaitLiveness(ids, "restarted nodes", 20*time.Second, func(*host) bool { return false })
	sim.awaitSettled("after in-memory nodes restarted")
	n, _ := sim.hosts[1].runningNode()
	for _, h := range sim.hosts {
		m, _ := n.Topology().Node(ids[h.number])
		limit := kv.Incarnation(1)
		switch { // Allow for two lost responses
		case h == restartedTwice:
			limit = 3 + 2
		case isDown(h):
			limit = 2 + 2
		}
		if m.Incarnation > limit || isDown(h) && m.Incarnation < 2 {
			sim.fail(fmt.Errorf("host %d has incarnation %d in boot %d", h.number, m.Incarnation, h.boot))
		}
	}
}

// awaitLiveness waits until every live node considers exactly the isDown nodes unreachable. It
// fails the run after limit.
func (sim *Simulation) awaitLiveness(ids []kv.NodeID, what string, limit time.Duration, isDown func(*host) bool) {
	start := time.Now()
	for {
		reason := ""
		sim.runOnBus(53*time.Millisecond, "poll", func() { reason = sim.describeWrongLiveness(ids, isDown) })
		elapsed := time.Since(start)
		if reason == "" {
			sim.logf("DETECTED %s after %v", what, elapsed)
			return
		}
		if elapsed > limit {
			sim.fail(fmt.Errorf("some node has not detected %s after %v: %s", what, limit, reason))
			return
		}
	}
}

func (sim *Simulation) describeWrongLiveness(ids []kv.NodeID, isDown func(*host) bool) string {
	for _, h := range sim.hosts[:sim.cfg.Nodes] {
		n, _ := h.runningNode()
		if isDown(h) {
			continue
		}
		if n == nil {
			return fmt.Sprintf("host %d does not serve", h.number)
		}
		for _, o := range sim.hosts[:sim.cfg.Nodes] {
			if n.Reachable(ids[o.number]) == isDown(o) {
				return fmt.Sprintf("host %d: reachability of host %d is wrong, want %v", h.number, o.number, !isDown(o))
			}
		}
	}
	return ""
}
