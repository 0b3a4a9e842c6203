package sim

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// settleTimeout is how long a cluster may take to recover after the faults end.
const settleTimeout = 5 * time.Minute

// awaitSettled waits until all members serve, are attached and agree on a topology with no job or migration.
// A node with ManualAttach may stay unattached. While it waits, awaitSettled periodically resumes the running
// job and removes its throttle.
func (sim *Simulation) awaitSettled(phase string) {
	deadline := time.Now().Add(settleTimeout)
	for try := 0; ; try++ {
		var reason string
		sim.runOnBus(101*time.Millisecond, "poll", func() { reason = sim.describeUnsettled() })
		if reason == "" {
			return
		}
		if try%50 == 49 {
			sim.unblockJob()
		}
		if time.Now().After(deadline) {
			sim.fail(fmt.Errorf("%s: not settled after %v: %s", phase, settleTimeout, reason))
			return
		}
	}
}

func (sim *Simulation) describeUnsettled() string {
	epoch := kv.Epoch(0)
	for _, h := range sim.hosts {
		n, stopped := h.runningNode()
		if stopped == nil {
			continue // Not a member
		}
		if n == nil || n.IsWaiting() {
			return fmt.Sprintf("host %d does not serve", h.number)
		}
		top := n.Topology()
		self, ok := top.Node(n.ID())
		if !ok || self.State != topology.Attached && (self.State != topology.Recognised || !self.ManualAttach) {
			return fmt.Sprintf("host %d is not attached: %+v", h.number, self)
		}
		if top.CountMigrating() > 0 || top.Job != nil {
			return fmt.Sprintf("host %d: %d buckets are migrating, %+v", h.number, top.CountMigrating(), top.Job)
		}
		epoch = cmp.Or(epoch, top.Epoch)
		if epoch != top.Epoch {
			return fmt.Sprintf("host %d is at epoch %d, another at %d", h.number, top.Epoch, epoch)
		}
	}
	return ""
}

// stopAll shuts down all nodes gracefully.
func (sim *Simulation) stopAll() {
	for _, h := range sim.hosts {
		n, stopped := h.runningNode()
		if n == nil { // Still starting, or never started
			sim.runOnBus(0, "crash", func() { sim.crashHost(h) })
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		if err := n.Stop(ctx); err != nil {
			sim.fail(fmt.Errorf("host %d did not shut down cleanly: %w", h.number, err))
		}
		cancel()
		h.mu.Lock()
		h.node = nil
		h.cancel()
		close(stopped)
		h.mu.Unlock()
	}
	sim.nodeGoroutines.Wait()
}
