package sim

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/node"
)

// A fork runs two processes on copies of one host's disks. The original is cut off but keeps running, and a copy starts
// in its place. Later the copy is destroyed, and the original's network returns. To its peers, that is also a virtual
// machine that is reverted to a snapshot with its memory.

// fork holds the original process while its host runs the copy.
type fork struct {
	host                *host
	endpoint            *endpoint
	dir                 string
	disk, hints         *Disk
	node                *node.Node
	stopped, shutdown   chan struct{}
	cancel              context.CancelFunc
	engine, hintsEngine *Engine
}

// forkDelay lets the original finish its requests before the copy is made. A write that it acknowledges later may
// be in no position that a peer knows.
const forkDelay = 2 * time.Second

// forkHost cuts off h's node, and schedules the copy.
func (sim *Simulation) forkHost(h *host) {
	e := h.endpoint
	if n, _ := h.runningNode(); n == nil || n.IsWaiting() || h.ports.Load() != nil || sim.cutOff != nil {
		return
	}
	sim.cutOff = e
	sim.recheckLinks()
	sim.bus.scheduleAfter(forkDelay+sim.randomDuration(2*time.Second), &event{name: "fork", do: func() {
		if sim.cutOff == e && !sim.startCopy(h, e) {
			sim.endFork()
		}
	}})
}

func (sim *Simulation) startCopy(h *host, e *endpoint) bool {
	n, _ := h.runningNode()
	if n == nil || h.endpoint != e || sim.cfg.Memory && !sim.canLoseHost() {
		return false
	}
	disks := h.durableDisks()
	dir := filepath.Join(sim.cfg.Dir, fmt.Sprintf("%d.%d.fork", h.number, h.boot))
	if err := copyDataDir(h.dir, dir); err != nil {
		sim.fail(err)
		return false
	}
	sim.logf("FORKED host %d", h.number)
	sim.countFault("forked")
	sim.replicaLost = sim.replicaLost || sim.cfg.Memory
	sim.recordLostCopies(h, "" /* onlyKey */, disks)
	h.markDisturbed(time.Now())
	h.mu.Lock()
	sim.fork = &fork{h, e, h.dir, h.disk, h.hints, h.node, h.stopped, h.shutdown, h.cancel, h.engine, h.hintEngine}
	h.node = nil
	h.mu.Unlock()
	h.endpoint, h.dir, h.disk, h.hints = nil, dir, disks[0], disks[1]
	sim.disconnect(e)
	sim.startHost(h)
	// An original that is the only replica of a bucket consults no peer before it responds, so nothing could keep it
	// from serving old data. It is never resumed.
	if isSoleReplica(n.Topology(), e.id) {
		return true
	}
	f := sim.fork
	sim.scheduleDuringFaults(sim.randomDuration(20*time.Second), "end fork", func() {
		sim.retryFault("end fork", 120, func() bool { return sim.fork != f || sim.resumeOriginal() })
	})
	return true
}

// isSoleReplica reports whether a node is the only replica of some bucket.
func isSoleReplica(top *topology.Topology, id kv.NodeID) bool {
	self, _ := top.Node(id)
	return slices.ContainsFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool {
		return slices.Equal(s.Replicas, []kv.Seat{self.Seat})
	})
}

// disconnect makes e and its peers notice that their connections have ended.
func (sim *Simulation) disconnect(e *endpoint) {
	for _, o := range sim.liveEndpoints() {
		sim.updateLink(e, o.id)
		o.failCalls(e.id)
	}
	sim.recheckLinks()
}

// resumeOriginal destroys the copy and reconnects the original, if the cluster can tolerate that loss. Like a restore,
// it needs a peer with evidence to be reachable.
func (sim *Simulation) resumeOriginal() bool {
	f := sim.fork
	h := f.host
	sim.healPartitions()
	if h.endpoint == nil || h.endpoint.id != f.endpoint.id || !sim.isFullyConnected() || !sim.canLoseHost() {
		return false
	}
	sim.logf("RESUMED the original of host %d", h.number)
	sim.countFault("original resumed")
	sim.crashHost(h)
	sim.recordLostCopies(h, "" /* onlyKey */, h.durableDisks())
	h.boot++ // Cancels the copy's scheduled restarts
	h.endpoint, h.addr, h.dir, h.disk, h.hints = f.endpoint, f.endpoint.addr, f.dir, f.disk, f.hints
	h.backup = hostBackup{}
	h.mu.Lock()
	h.node, h.stopped, h.shutdown, h.cancel = f.node, f.stopped, f.shutdown, f.cancel
	h.engine, h.hintEngine = f.engine, f.hintsEngine
	h.mu.Unlock()
	sim.recordLostCopies(h, "" /* onlyKey */, h.durableDisks())
	h.markDisturbed(time.Now().Add(aftermath)) // The original reconnects, and then restarts
	sim.replicaLost, sim.resumed = true, f.endpoint
	sim.fork, sim.cutOff = nil, nil
	sim.recheckLinks()
	return true
}

// isFullyConnected reports whether all nodes have exchanged messages with each other's current process.
func (sim *Simulation) isFullyConnected() bool {
	nodes := slices.DeleteFunc(sim.liveEndpoints(), func(e *endpoint) bool { return e.isGateway })
	for _, e := range nodes {
		for _, o := range nodes {
			if s := e.sessions[o.id]; o != e && (s == nil || s.listener != o || !sim.isConnected(e, o)) {
				return false
			}
		}
	}
	return true
}

// endFork reconnects an original that has no copy, and destroys one that has.
func (sim *Simulation) endFork() {
	if f := sim.fork; f != nil {
		f.endpoint.mu.Lock()
		f.endpoint.dead = true
		f.endpoint.mu.Unlock()
		f.endpoint.failCalls(0)
		f.cancel()
		f.engine.Crash()
		disks := [2]*Disk{f.engine.Durable(), f.hints}
		if f.hintsEngine != nil {
			f.hintsEngine.Crash()
			disks[1] = f.hintsEngine.Durable()
		}
		close(f.stopped)
		sim.recordLostCopies(nil /* h */, "" /* onlyKey */, disks)
	}
	sim.fork, sim.cutOff = nil, nil
	sim.recheckLinks()
}
