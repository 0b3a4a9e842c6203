package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"unkai/internal/core/kv"
)

// Degraded describes a run in which some nodes stay slow while the others restart or fill their disks.
// It checks two things. A request fails only with a cause (causes.go), although it may need a slow replica.
// Expiry, repair and purging continue while the nodes are slow.
type Degraded struct {
	// Slow holds one fault for each of the first hosts.
	Slow []SlowFault
	// Restarts restarts the other nodes gracefully, one at a time.
	Restarts bool
	// FullDisks fills the disks of the other nodes, one at a time. The last one stays full until items have expired.
	FullDisks bool
	// HasBacklog stands for a load that keeps the connections to the slow nodes too full for any optional request.
	// Simulating that load would take too long.
	HasBacklog bool
	// HidesVerdicts removes a slow node's verdict on itself from its reports. With SlowDisk, only that node then
	// finds itself slow.
	HidesVerdicts bool
}

const (
	// degradedOpenDelay is how long a restarted node is connected before it serves. It exceeds aftermath, so that the
	// stop before it does not explain an error.
	degradedOpenDelay = 2 * aftermath
	// degradedPause precedes each restart or full disk. It lets the nodes detect the slow ones.
	degradedPause = 2 * aftermath
	// burstLen is more writes than a slow replica gets at once (peer.AcceptsOptional), even if two coordinators
	// share them.
	burstLen   = 160
	burstPause = time.Second
	burstTTL   = 5 * time.Second
	// expiryBound allows for a replica that expires only overdue items, and for its backoff.
	expiryBound = time.Minute
)

func (sim *Simulation) startDegrading() {
	cfg := sim.cfg.Degraded
	for i, f := range cfg.Slow {
		sim.hosts[i].hidesVerdict.Store(cfg.HidesVerdicts)
		sim.hosts[i].slowDown(f, maxOverrun)
	}
	if cfg.Restarts || cfg.FullDisks {
		sim.scheduleDegradedFault(0)
	}
}

// scheduleDegradedFault schedules the restart or full disk with the given number, and those after it.
func (sim *Simulation) scheduleDegradedFault(number int) {
	cfg := sim.cfg.Degraded
	others := sim.hosts[len(cfg.Slow):sim.cfg.Nodes]
	sim.scheduleDuringFaults(degradedPause, "degrade", func() {
		if !sim.areAllRunning() {
			sim.scheduleDegradedFault(number)
			return
		}
		for _, h := range others {
			h.engine.SetFull(false)
		}
		h := others[number%len(others)]
		if cfg.FullDisks && (!cfg.Restarts || sim.chancePerMille(500)) {
			sim.countFault("full disk")
			h.engine.SetFull(true)
		} else {
			sim.countAction("graceful restart")
			sim.shutDownHost(h)
		}
		sim.scheduleDegradedFault(number + 1)
	})
}

func (sim *Simulation) areAllRunning() bool {
	return !slices.ContainsFunc(sim.hosts[:sim.cfg.Nodes], func(h *host) bool {
		n, _ := h.runningNode()
		return n == nil
	})
}

// runBurstClient writes batches that fill the connections to the slow nodes. Its keys expire, and no client reads
// them, so only background work can repair and remove them.
func (sim *Simulation) runBurstClient(ctx context.Context) {
	r := rand.New(rand.NewPCG(sim.cfg.Seed, 0xb0257))
	for waitForTurn(ctx, r, burstPause) {
		h := sim.hosts[r.IntN(sim.cfg.Nodes)]
		n, stopped := h.runningNode()
		if n == nil {
			continue
		}
		ops := make([]kv.Op, burstLen)
		expiry := sim.now().Add(burstTTL).UnixMilli()
		for i := range ops {
			ops[i] = kv.Op{Kind: kv.Set, Key: fmt.Appendf(nil, "burst%d", i), Value: []byte("v"), Expiry: expiry}
		}
		sim.executeChecked(h, n, stopped, ops...)
	}
}

// runBucketListClient lists the keys with one hash, so that an error needs a cause in that bucket.
func (sim *Simulation) runBucketListClient(ctx context.Context) {
	r := rand.New(rand.NewPCG(sim.cfg.Seed, 0x1157))
	for waitForTurn(ctx, r, sim.cfg.ClientPause) {
		h := sim.hosts[r.IntN(sim.cfg.Nodes)]
		n, _ := h.runningNode()
		if n == nil || h.slowDelay(SlowDisk) > maxMildDelay { // A listing waits for its node's own disk
			continue
		}
		key := fmt.Sprint("listed", r.IntN(burstLen))
		hash := n.Topology().Space().Hash([]byte(key))
		start := time.Now()
		listCtx, cancel := context.WithTimeout(context.Background(), aftermath)
		_, err := n.ListPage(listCtx, &kv.List{First: hash, Last: hash, Limit: 1})
		cancel()
		if err != nil {
			sim.requireCause(request{host: h, key: key, start: start, isInProcess: true}, "list: "+err.Error())
		}
	}
}

// checkBackgroundWork runs after the clients have stopped, while the slow faults last.
func (sim *Simulation) checkBackgroundWork() {
	time.Sleep(expiryBound)
	slow := sim.cfg.Degraded.Slow
	for _, h := range sim.hosts[:len(slow)] {
		if n, _ := h.runningNode(); n != nil && n.IsSlow(n.ID()) {
			sim.countAction("slow during background work")
		}
	}
	sim.runOnBus(0, "check expiry", func() {
		for _, h := range sim.hosts[len(slow):sim.cfg.Nodes] {
			if !h.engine.isFull() {
				sim.checkItemsExpired(h)
			}
			h.engine.SetFull(false)
		}
	})
	if !slices.ContainsFunc(slow, SlowFault.isSevere) { // A purge and a verification need every replica
		sim.verifyWithRepair()
		sim.awaitConvergence()
	}
}

// checkItemsExpired fails the run if h stores an item that should have been replaced by a tombstone.
func (sim *Simulation) checkItemsExpired(h *host) {
	overdue := sim.now().Add(-expiryBound + burstTTL).UnixMilli()
	for b := range kv.Bucket(buckets) {
		records, err := intactRecords(h.engine, b)
		if err != nil {
			sim.fail(err)
		}
		count := 0
		for _, r := range records {
			if r.Item.Exists() && r.Item.Expiry != 0 && r.Item.Expiry < overdue {
				count++
			}
		}
		if count > 0 {
			sim.fail(fmt.Errorf("no node has expired %d items of bucket %d at host %d", count, b, h.number))
		}
	}
}
