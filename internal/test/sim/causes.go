package sim

import (
	"fmt"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/node"
)

// Every error needs a cause. A request may fail or end in doubt only if one of these overlaps it:
//
//   - A fault disturbed the client's host or a replica of the key: a crash, a stall, a partition, or a lost or
//     late message. A crash disturbs only the requests of that moment.
//   - The keys of a slow replica were failing over or returning, or the other nodes disagreed about it.
//   - The client's host was severely slow ([SlowFault.isSevere]), or a replica was and some node had not detected it.
//   - The key had no quorum without its replicas that were down, full, corrupt or severely slow.
//   - The request timed out, and another key of its batch had no quorum. A batch has one deadline.
//   - An in-process client's own node was starting or stopping.
//
// Purges, expiry, repair, wrong clocks, short stalls, graceful restarts, upgrades and jobs explain nothing.
//
// The check covers runClient, runCartClient and runPortClient. With Config.PlannedWork, a missing quorum is
// not a cause.

const (
	// aftermath is how long a fault counts after its end. Nodes must reconnect, and a request may queue
	// behind one that waits for its timeout.
	aftermath = 2 * time.Second
	// observeInterval is the time between two observations of the lasting faults.
	observeInterval = 100 * time.Millisecond
	maxUnexplained  = 5
)

// causeLog records until when each possible cause held. Only the bus goroutine uses it.
type causeLog struct {
	noQuorumAt  [buckets]time.Time
	topology    *topology.Topology // The newest one that was observed
	unexplained int
}

// hostCauses is a host's part of the causeLog.
type hostCauses struct {
	disturbedAt time.Time
	downAt      time.Time
	severeAt    time.Time          // It was severely slow
	avoidedBy   uint64             // The hosts whose nodes last found it slow, by number
	unableAt    [buckets]time.Time // It was down, full, corrupt or severely slow
	replicaAt   [buckets]time.Time
}

// request describes a client's request for the check of causes.
type request struct {
	host        *host
	key         string
	start       time.Time
	isInProcess bool
	batch       []kv.Op // The operations that were sent together, if known
}

// markDisturbed records a fault that lasts until the given time. h may be nil.
func (h *host) markDisturbed(until time.Time) {
	if h != nil && until.After(h.causes.disturbedAt) {
		h.causes.disturbedAt = until
	}
}

// markMessageFault records that a message is lost or late.
func (sim *Simulation) markMessageFault(from *endpoint, to kv.NodeID, delay time.Duration) {
	from.host.markDisturbed(time.Now().Add(delay))
	sim.hostOf(to).markDisturbed(time.Now().Add(delay))
}

// watchCauses observes the lasting faults for the rest of the run.
func (sim *Simulation) watchCauses() {
	sim.observeCauses()
	sim.bus.scheduleAfter(observeInterval, &event{name: "observe", do: sim.watchCauses})
}

func (sim *Simulation) observeCauses() {
	for _, h := range sim.hosts {
		sim.observeHost(h)
	}
	if top := sim.newestTopology(); top != nil {
		sim.causes.topology = top
	}
	for _, h := range sim.hosts { // A node with an older topology needs that topology's replicas
		if n, _ := h.runningNode(); n != nil {
			sim.observeQuorums(n.Topology())
		}
	}
	sim.observeQuorums(sim.causes.topology)
}

func (sim *Simulation) observeHost(h *host) {
	now := time.Now()
	if !sim.cfg.ShortStalls {
		h.markDisturbed(h.stalledUntil)
	}
	isSevere := sim.observeSlowness(h)
	if slices.ContainsFunc(sim.hosts, func(o *host) bool { return sim.cut[h.number][o.number] || sim.cut[o.number][h.number] }) {
		h.markDisturbed(now)
	}
	if sim.cutOff != nil && sim.cutOff == h.endpoint { // As in a partition, both sides are disturbed
		for _, o := range sim.hosts {
			o.markDisturbed(now)
		}
	}
	n, _ := h.runningNode()
	isDown := n == nil || !n.IsReady()
	if isDown {
		h.causes.downAt = now
	}
	for b := range kv.Bucket(buckets) {
		if isDown || isSevere || h.engine.isFull() || h.wasCorrupted && h.hasCorruption(b) {
			h.causes.unableAt[b] = now
		}
	}
}

// observeSlowness records when a slow host explains errors, and reports whether it is severely slow.
func (sim *Simulation) observeSlowness(h *host) (isSevere bool) {
	now := time.Now()
	f := h.slow.Load()
	if f != nil && f.isSevere() && now.Before(f.end.Add(f.Delay)) { // Its last messages arrive after its end
		isSevere = true
		h.causes.severeAt = now
	}
	if h.endpoint == nil {
		return isSevere
	}
	var observers, avoidedBy uint64
	for _, o := range sim.hosts {
		if n, _ := o.runningNode(); n != nil {
			observers |= 1 << o.number
			if n.IsSlow(h.endpoint.id) {
				avoidedBy |= 1 << o.number
			}
		}
	}
	others := observers &^ (1 << h.number)
	hasChanged := (avoidedBy^h.causes.avoidedBy)&observers != 0
	isUnknownToSome := others&^avoidedBy != 0
	isDisputed := isUnknownToSome && others&avoidedBy != 0
	if hasChanged || isDisputed || isSevere && isUnknownToSome {
		h.markDisturbed(now)
	}
	h.causes.avoidedBy = avoidedBy
	return isSevere
}

func (sim *Simulation) observeQuorums(top *topology.Topology) {
	if top == nil {
		return
	}
	for b := range kv.Bucket(buckets) {
		route := top.Route(b)
		var able quorum.Mask
		for i, id := range route.Members {
			h := sim.hostOf(id)
			if h == nil {
				continue
			}
			h.causes.replicaAt[b] = time.Now()
			if sim.endpointOf(id) != nil && time.Since(h.causes.unableAt[b]) > aftermath {
				able = able.With(i)
			}
		}
		if !route.Write.IsMet(able) && !sim.cfg.PlannedWork { // Planned work never takes a quorum away
			sim.causes.noQuorumAt[b] = time.Now()
		}
	}
}

func (l *causeLog) findBucket(key []byte) kv.Bucket {
	return l.topology.LocateKey(l.topology.RecordOf(key), new(kv.Placement)).Bucket
}

func (sim *Simulation) hasCause(req request) bool {
	sim.observeCauses()
	since := req.start.Add(-aftermath)
	b := sim.causes.findBucket([]byte(req.key))
	hadNoQuorum := func(op kv.Op) bool { return sim.causes.noQuorumAt[sim.causes.findBucket(op.Key)].After(since) }
	if time.Since(req.start) >= node.DefaultConfig().RequestTimeout && slices.ContainsFunc(req.batch, hadNoQuorum) {
		return true
	}
	if sim.causes.noQuorumAt[b].After(since) || req.isInProcess && req.host.causes.downAt.After(since) {
		return true
	}
	if req.host.causes.severeAt.After(since) {
		return true
	}
	return slices.ContainsFunc(sim.hosts, func(h *host) bool {
		return h.causes.disturbedAt.After(since) && (h == req.host || h.causes.replicaAt[b].After(since))
	})
}

// requireCause fails the run unless an injected fault explains a request's failure.
func (sim *Simulation) requireCause(req request, failure string) {
	sim.runOnBus(0, "find cause", func() {
		if sim.hasCause(req) {
			return
		}
		if sim.causes.unexplained++; sim.causes.unexplained <= maxUnexplained {
			sim.fail(fmt.Errorf("error without a cause at %s after %v: %s at host %d: %s",
				time.Now().Format("15:04:05.000"), time.Since(req.start), req.key, req.host.number, failure))
		}
	})
}

// executeChecked is executeOps for a client whose errors need a cause.
func (sim *Simulation) executeChecked(h *host, n batchDoer, stopped chan struct{}, ops ...kv.Op) []kv.Result {
	start := time.Now()
	results := executeOps(n, stopped, ops)
	for i, res := range results {
		if res.Err != nil {
			req := request{host: h, key: string(ops[i].Key), start: start, isInProcess: true, batch: ops}
			sim.requireCause(req, fmt.Sprintf("%v (in doubt: %t): %v", ops[i].Kind, res.Status == kv.InDoubt, res.Err))
		}
	}
	return results
}
