package sim

import (
	"fmt"
	"math/rand/v2"
	"time"

	"unkai/internal/core/kv"
)

// detectionTime is long enough for all nodes to notice a partition or its end.
const detectionTime = 5 * time.Second

// runRemovals checks deletes and flushes of always-writable keys that one node misses. It needs a network
// without message faults, because it expects exact values.
func (sim *Simulation) runRemovals() {
	rng := rand.New(rand.NewPCG(sim.cfg.Seed, 7000))
	for _, check := range []func(*removalRun){
		(*removalRun).checkFlushedCounters, (*removalRun).checkDeletedCounters, (*removalRun).checkResetCounters,
		(*removalRun).checkCountersThatStayFlushed, (*removalRun).checkTimeStep,
	} {
		order := rng.Perm(sim.cfg.Nodes)
		r := &removalRun{sim: sim, rng: rng, isolated: sim.hosts[order[0]], majority: sim.hosts[order[1]]}
		for range 24 {
			r.keys = append(r.keys, fmt.Appendf(nil, "%sr%d", cartPrefix, rng.Uint32()))
		}
		time.Sleep(detectionTime)
		check(r)
	}
}

type removalRun struct {
	sim      *Simulation
	rng      *rand.Rand
	isolated *host
	majority *host
	keys     [][]byte
}

func (r *removalRun) runOnKeys(h *host, op kv.Op) {
	for _, op.Key = range r.keys {
		r.sim.mustExecute(h, op)
	}
}

func (r *removalRun) expectValues(want string) {
	for _, key := range r.keys {
		r.sim.expectValue(r.majority, key, want)
	}
}

func (r *removalRun) flushAll() {
	if n, _ := r.majority.runningNode(); n == nil {
		r.sim.fail(errCrashed)
	} else if err := n.Flush(0); err != nil {
		r.sim.fail(fmt.Errorf("flush: %w", err))
	}
}

func (r *removalRun) isolateNode() {
	r.sim.runOnBus(0, "isolate", func() { r.sim.isolateHost(r.isolated) })
}

func (r *removalRun) healNetwork() {
	r.sim.runOnBus(0, "heal", r.sim.healPartitions)
	r.sim.awaitSettled("after the partition")
	r.sim.awaitConvergence()
	time.Sleep(detectionTime)
}

func (r *removalRun) checkFlushedCounters() { r.checkCounters(r.flushAll) }

func (r *removalRun) checkDeletedCounters() {
	r.checkCounters(func() { r.runOnKeys(r.majority, kv.Op{Kind: kv.Delete}) })
}

func (r *removalRun) checkResetCounters() {
	r.checkCounters(func() {
		r.runOnKeys(r.majority, kv.Op{Kind: kv.Set, Value: []byte("0")})
		r.runOnKeys(r.majority, kv.Op{Kind: kv.Increment, Delta: 10_000})
		r.runOnKeys(r.majority, kv.Op{Kind: kv.Delete})
	})
}

// checkCountersThatStayFlushed expects late increments without the flushed ones, although no client has written the
// keys on the side of the flush.
func (r *removalRun) checkCountersThatStayFlushed() {
	r.runOnKeys(r.majority, kv.Op{Kind: kv.Add, Value: []byte("0")})
	r.runOnKeys(r.majority, kv.Op{Kind: kv.Increment, Delta: 100})
	r.sim.awaitConvergence()
	r.isolateNode()
	r.flushAll()
	time.Sleep(time.Duration(1+r.rng.IntN(60)) * time.Second) // The sweepers may remove the flushed values
	want := make([]string, len(r.keys))
	for i, key := range r.keys {
		op := kv.Op{Kind: kv.Increment, Key: key, Delta: 50}
		if isReplica := r.sim.mustExecute(r.isolated, op).Status == kv.OK; isReplica {
			want[i] = "50"
		}
	}
	r.healNetwork()
	for i, key := range r.keys {
		r.sim.expectValue(r.majority, key, want[i])
	}
}

// checkCounters expects a counter that was created again to have the isolated node's increments, and none
// of the removed ones.
//
// A bucket's watermark covers the writes that all its replicas have merged. A counter may combine its lanes below
// the watermark. A watermark advances while its bucket has tombstones and all nodes are reachable. The check therefore
// writes expired items (Expiry 1) under other keys, which hash to most of the simulation's 16 buckets. The random
// pause before the partition varies how far the watermarks advance.
func (r *removalRun) checkCounters(remove func()) {
	oldBase := 1000 * r.rng.IntN(2)
	r.runOnKeys(r.majority, kv.Op{Kind: kv.Add, Value: fmt.Append(nil, oldBase)})
	for range r.rng.IntN(3) {
		r.runOnKeys(r.majority, kv.Op{Kind: kv.Increment, Delta: 100})
	}
	for _, key := range r.keys { // These tombstones move the watermarks past the counters
		r.sim.mustExecute(r.majority, kv.Op{Kind: kv.Set, Key: fmt.Appendf(nil, "%s.", key), Expiry: 1})
	}
	time.Sleep(time.Duration(1+r.rng.IntN(120)) * time.Second)
	r.isolateNode()
	time.Sleep(time.Duration(r.rng.IntN(2)) * detectionTime)
	base := min(r.rng.IntN(2), oldBase) // A higher first value could be a reloaded total, and would become a sibling
	for range 1 + r.rng.IntN(2) {
		remove()
		time.Sleep(time.Duration(1+r.rng.IntN(4)) * detectionTime)
		r.runOnKeys(r.majority, kv.Op{Kind: kv.Add, Value: fmt.Append(nil, base)})
	}
	added := make([]int, len(r.keys))
	for i, key := range r.keys {
		if r.sim.mustExecute(r.isolated, kv.Op{Kind: kv.Increment, Key: key, Delta: 50}).Status == kv.OK { // It is a replica
			added[i] = 50
			r.sim.countAction("late increment")
		}
	}
	r.healNetwork()
	r.runOnKeys(r.majority, kv.Op{Kind: kv.Increment, Delta: 1})
	for i, key := range r.keys {
		r.sim.expectValue(r.majority, key, fmt.Sprint(base+added[i]+1))
	}
}

// checkTimeStep checks that flushed values stay absent after the clocks step back. A flush hides values instead of
// deleting them, and replaces the previous flush. It spares a write with a later timestamp from a node that has missed
// it. After the step, the old values seem newer than the second flush, so it could make them visible again.
//
// The topology's WriteBounds must prevent that by limiting which writes a flush spares. With an even seed, the isolated
// node misses both flushes, so a write must also be newer than the first. With an odd seed, the node confirms the first
// flush, so a write must have at least that flush's topology epoch. The node's write after the second must survive.
func (r *removalRun) checkTimeStep() {
	r.runOnKeys(r.majority, kv.Op{Kind: kv.Set, Value: []byte("flushed")})
	missesBoth := r.sim.cfg.Seed%2 == 0
	if missesBoth {
		r.isolateNode()
		time.Sleep(detectionTime)
		r.runOnKeys(r.isolated, kv.Op{Kind: kv.Set, Value: []byte("flushed")})
		r.flushAll()
	}
	for _, h := range r.sim.hosts {
		h.mu.Lock()
		h.skew -= 2 * time.Minute
		h.mu.Unlock()
	}
	time.Sleep(30 * time.Second) // The cluster time steps once the nodes have measured the clocks again
	if !missesBoth {
		r.flushAll()
		r.isolateNode()
	}
	r.flushAll()
	r.expectValues("")
	want := ""
	if !missesBoth {
		want = "late"
		time.Sleep(detectionTime)
		r.runOnKeys(r.isolated, kv.Op{Kind: kv.Set, Value: []byte(want)})
	}
	r.healNetwork()
	r.expectValues(want)
}

// mustExecute runs one operation, and fails the simulation if it returns an error.
func (sim *Simulation) mustExecute(h *host, op kv.Op) kv.Result {
	res := kv.Result{Status: kv.Failed, Err: errCrashed}
	if n, stopped := h.runningNode(); n != nil {
		res = executeOps(n, stopped, []kv.Op{op})[0]
	}
	if res.Err != nil {
		sim.fail(fmt.Errorf("host %d: %v %s: %w", h.number, op.Kind, op.Key, res.Err))
	}
	return res
}

// expectValue checks that a key has one value. An absent key has the value "".
func (sim *Simulation) expectValue(h *host, key []byte, want string) {
	if res := sim.mustExecute(h, kv.Op{Key: key, Siblings: true}); string(res.Item.Value) != want || len(res.Siblings) > 0 {
		sim.fail(fmt.Errorf("host %d: %s is %q with %d siblings, want %q", h.number, key, res.Item.Value, len(res.Siblings), want))
	}
}
