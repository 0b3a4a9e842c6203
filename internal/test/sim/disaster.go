package sim

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/node"
	"unkai/internal/peer"
	"unkai/internal/tools/lincheck"
)

// RecoverySteps are the steps of a recovery after which the simulation crashes nodes. A survivor records the
// request, takes an inventory of its data, merges its buckets and records the outcome. It commits once all survivors
// have merged. Each step but "merge" is a field of its journal. The merge is detected by its peer.MsgRecovery
// messages, which read and write records.
var RecoverySteps = []string{"request", "inventory", "merge", "outcome", "committed"}

const sentinelKeys = 64

// disaster is a scenario that loses nodes permanently, recovers the survivors while they crash, and
// lets the lost nodes return.
//
// The sentinel keys show what the recovery has kept. Each is set to "1" and then to "2" before the disaster.
// Afterwards, its value must be at least as new as that of any surviving replica. The key must be absent if and
// only if its bucket is reported as lost. It may be "1" only if the bucket is reported as suspect, which means that
// the bucket may lack acknowledged writes. A bucket that is neither lost nor suspect is exact.
type disaster struct {
	sim             *Simulation
	survivors, lost []*host
	lostIDs         []string
	seenSteps       map[string]bool
	// newestHolders are the nodes that hold the last value of the sentinel keys.
	newestHolders []kv.NodeID
}

func (sim *Simulation) runDisaster() {
	d := &disaster{sim: sim, seenSteps: map[string]bool{}}
	sim.awaitSettled("before the disaster")
	d.writeSentinels()
	backup := d.backUpSentinels()
	before := sim.newestTopology()
	sim.runOnBus(0 /* delay */, "disaster", d.loseNodes)
	checked := sim.result.History
	if len(d.lost) > 1 { // Otherwise all buckets are exact, and the history must stay linearizable
		sim.result.History = new(lincheck.History)
	}
	sim.operatorCalls.Go(func() { sim.runClients(10 * time.Second) })
	d.recoverSurvivors()
	sim.operatorCalls.Wait()
	if len(d.lost) > 1 {
		sim.keys.retireKeys() // The old keys may have lost writes, so the clients continue with new keys
		sim.result.History = checked
	}
	d.returnLostNodes()
	sim.awaitSettled("after the recovery")
	loss := sim.newestTopology().DataLoss
	for i, res := range d.runOnSentinels(d.survivors[0], kv.Op{}) {
		b := before.Space().Bucket(before.Space().Hash(sentinelKey(i)))
		want := ""
		for _, h := range d.survivors {
			if n, _ := h.runningNode(); n != nil && slices.Contains(before.Route(b).Members, n.ID()) {
				want = max(want, map[bool]string{false: "1", true: "2"}[slices.Contains(d.newestHolders, n.ID())])
			}
		}
		// The node that was behind may have been repaired just before the disaster.
		if got := string(res.Item.Value); got < want || got == "" != loss.Lost.Has(b) || got == "1" && !loss.Suspect.Has(b) {
			sim.fail(fmt.Errorf("%s of bucket %d is %q after the recovery, want %q; losses: %v", sentinelKey(i), b, got, want, api.NewDataLoss(loss)))
		}
	}
	// Restore the lost and suspect buckets from the backup, and check that concurrent sets and deletes stay.
	d.mergeDuringDeletes(backup)
}

// acknowledgeLoss tries once to acknowledge a loss of data. An unacknowledged loss keeps tombstones from being purged.
func (sim *Simulation) acknowledgeLoss() {
	for _, h := range sim.hosts {
		if n, _ := h.runningNode(); n != nil && !n.IsWaiting() && !n.Topology().DataLoss.IsZero() {
			_, err := n.Recoverer().AcknowledgeLoss(context.Background())
			sim.logf("ACKNOWLEDGE at %v: %v", n.ID(), err)
			return
		}
	}
}

func sentinelKey(i int) []byte { return fmt.Appendf(nil, "sentinel%d", i) }

// runOnSentinels repeats op on each sentinel key until it has a result. The zero Op is a get.
func (d *disaster) runOnSentinels(h *host, op kv.Op) (results []kv.Result) {
	d.await("the sentinel keys are available", func() bool {
		for n, stopped := h.runningNode(); n != nil && len(results) < sentinelKeys; {
			op.Key = sentinelKey(len(results))
			res := executeOps(n, stopped, []kv.Op{op})[0]
			if res.Err != nil {
				break
			}
			results = append(results, res)
		}
		return len(results) == sentinelKeys
	})
	return results
}

// writeSentinels writes each key twice. Host 1 misses the second write.
func (d *disaster) writeSentinels() {
	sim := d.sim
	d.runOnSentinels(sim.hosts[0], kv.Op{Kind: kv.Set, Value: []byte("1")})
	sim.awaitConvergence()
	sim.runOnBus(0, "isolate", func() { sim.isolateHost(sim.hosts[1]) })
	d.runOnSentinels(sim.hosts[0], kv.Op{Kind: kv.Set, Value: []byte("2")})
	time.Sleep(time.Second) // The write becomes durable on all reachable replicas
	for i, h := range sim.hosts {
		if n, _ := h.runningNode(); n != nil && i != 1 {
			d.newestHolders = append(d.newestHolders, n.ID())
		}
	}
}

// loseNodes partitions some nodes from the others. In half of the runs they also crash.
func (d *disaster) loseNodes() {
	sim, rng := d.sim, d.sim.bus.rng
	count, crash := 1+rng.IntN(sim.cfg.Nodes-1), sim.chancePerMille(500)
	for _, i := range rng.Perm(sim.cfg.Nodes) {
		if h := sim.hosts[i]; len(d.lost) == count {
			d.survivors = append(d.survivors, h)
		} else if d.lost, d.lostIDs = append(d.lost, h), append(d.lostIDs, h.endpoint.id.String()); crash {
			sim.crashHost(h)
		}
	}
	d.partitionLostNodes()
	sim.network = NetworkFaults{Loss: 3, Duplicate: 20, Slow: 3} // Per 1,000 messages
	sim.bus.onEvent = d.crashAtSteps
}

func (d *disaster) partitionLostNodes() {
	d.sim.healPartitions()
	for _, a := range d.lost {
		for _, b := range d.survivors {
			d.sim.cut[a.number][b.number], d.sim.cut[b.number][a.number] = true, true
		}
	}
	d.sim.recheckLinks()
}

// crashAtSteps crashes one or all survivors when the first of them has taken a step.
func (d *disaster) crashAtSteps(e *event) {
	for _, h := range d.survivors {
		journal, _ := os.ReadFile(filepath.Join(h.dir, "recovery")) // Missing before the first step
		for _, step := range RecoverySteps {
			isTaken := bytes.Contains(journal, []byte(`"`+step+`"`)) || step == "merge" && e.kind == peer.MsgRecovery
			if !isTaken || d.seenSteps[step] {
				continue
			}
			d.seenSteps[step] = true
			d.sim.countAction("crash at recovery step " + step)
			victims := d.survivors
			if i := d.sim.bus.rng.IntN(len(victims) + 1); i < len(victims) {
				victims = victims[i : i+1]
			}
			d.sim.bus.scheduleAfter(0, &event{name: "crash in recovery", do: func() {
				for _, victim := range victims {
					d.sim.crashHost(victim)
					d.sim.restartInPlace(victim, d.sim.randomDuration(3*time.Second))
				}
			}})
		}
	}
}

// recoverSurvivors repeats the command at one survivor after another, as an impatient operator would.
// A node reports IsWaiting while it waits for a recovery or takes part in one.
func (d *disaster) recoverSurvivors() {
	turn := 0
	d.await("the survivors have recovered", func() bool {
		turn++
		if n, _ := d.survivors[turn%len(d.survivors)].runningNode(); n != nil {
			_, err := n.Recoverer().StartRecovery(context.Background(), api.RecoveryRequest{Lost: d.lostIDs})
			d.sim.logf("RECOVER at %v: %v", n.ID(), err)
		}
		return !slices.ContainsFunc(d.survivors, func(h *host) bool {
			n, _ := h.runningNode()
			return n == nil || n.IsWaiting() || len(n.Topology().Nodes) != len(d.survivors)
		})
	})
	d.sim.runOnBus(0, "end crashes", func() { d.sim.bus.onEvent, d.sim.network = nil, NetworkFaults{} })
}

// returnLostNodes checks that the lost nodes exit when they reach a survivor. They then restart
// behind a partition, where they would serve stale data to the clients if they ran.
func (d *disaster) returnLostNodes() {
	sim := d.sim
	restartAll := func() {
		for _, h := range d.lost {
			sim.restartInPlace(h, time.Duration(h.number)) // Nanoseconds apart, in the order of the hosts
		}
	}
	sim.runOnBus(0, "lost nodes return", func() {
		sim.healPartitions()
		restartAll()
	})
	d.await("the lost nodes are fenced", func() (done bool) {
		sim.runOnBus(0, "poll", func() { done = !slices.ContainsFunc(d.lost, func(h *host) bool { return !h.fenced }) })
		return done
	})
	sim.runOnBus(0, "lost nodes restart", func() {
		d.partitionLostNodes()
		restartAll()
	})
	sim.runClients(sim.cfg.Length)
	sim.runOnBus(0, "dispose of lost nodes", func() {
		for _, h := range d.lost {
			sim.crashHost(h)
			h.mu.Lock()
			h.stopped, h.removed = nil, true
			h.mu.Unlock()
		}
	})
}

func (d *disaster) await(what string, isDone func() bool) {
	for deadline := time.Now().Add(settleTimeout); !isDone(); time.Sleep(701 * time.Millisecond) {
		if time.Now().After(deadline) {
			d.sim.fail(fmt.Errorf("waited %v until %s", settleTimeout, what))
			return
		}
	}
}

// returnLostNodes needs endpoints that emulate the handshake, which rejects (fences) the lost nodes.
var _ node.FencedNetwork = (*endpoint)(nil)
