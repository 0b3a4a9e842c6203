package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/tools/lincheck"
)

// keyPool hands out keys. Each slot moves to a new key (its next generation) after opsPerKey
// operations, which keeps histories small enough for the linearizability checker.
type keyPool struct {
	cfg             Config
	mu              sync.Mutex
	used            []int
	firstGeneration []int // Per slot; earlier generations are no longer checked
}

const (
	clientsPerKey = 4
	keysPerClient = 8
	opsPerKey     = 100
)

// formatKey returns the key of a slot and generation. In a run without faults, half of the keys are
// always-writable if that mode is enabled, and they too must be linearizable unless their
// coordinators change.
func (k *keyPool) formatKey(slot, generation int) []byte {
	prefix := ""
	if k.cfg.NoFaults && k.cfg.EventualW > 0 && !k.cfg.ChangeRouting && slot%2 == 0 {
		prefix = cartPrefix
	}
	return fmt.Appendf(nil, "%sk%d.%d", prefix, slot, generation)
}

func (k *keyPool) nextKey(slot int) []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	for len(k.used) <= slot {
		k.used = append(k.used, 0)
	}
	k.used[slot]++
	return k.formatKey(slot, k.used[slot]/opsPerKey)
}

// keysWithFuture returns the keys used so far and the next extra generations of each slot.
func (k *keyPool) keysWithFuture(extra int) (keys [][]byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for slot := range (k.cfg.Clients + clientsPerKey - 1) / clientsPerKey * keysPerClient {
		generations := extra
		if slot < len(k.used) {
			generations += k.used[slot] / opsPerKey
		}
		for generation := range generations + 1 {
			keys = append(keys, k.formatKey(slot, generation))
		}
	}
	return keys
}

// chargeInDoubt retires key sooner, because each operation in doubt doubles the checker's search
// space.
func (k *keyPool) chargeInDoubt(key []byte) {
	var slot, generation int
	if _, err := fmt.Sscanf(strings.TrimPrefix(string(key), cartPrefix), "k%d.%d", &slot, &generation); err != nil {
		panic(err) // formatKey produced the key
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.used[slot]/opsPerKey == generation {
		k.used[slot] += opsPerKey / 5
	}
}

func (k *keyPool) usedKeys() (keys [][]byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for slot, n := range k.used {
		for generation := range n/opsPerKey + 1 {
			if slot >= len(k.firstGeneration) || generation >= k.firstGeneration[slot] {
				keys = append(keys, k.formatKey(slot, generation))
			}
		}
	}
	return keys
}

func (k *keyPool) currentKeys() (keys [][]byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for slot, n := range k.used {
		keys = append(keys, k.formatKey(slot, n/opsPerKey))
	}
	return keys
}

// retireKeys moves every slot to a new key and excludes the old keys from the final checks.
func (k *keyPool) retireKeys() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.firstGeneration = make([]int, len(k.used))
	for slot := range k.used {
		k.firstGeneration[slot] = k.used[slot]/opsPerKey + 1
		k.used[slot] = k.firstGeneration[slot] * opsPerKey
	}
}

// runClients runs all clients for d and waits for them.
func (sim *Simulation) runClients(d time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	var clients sync.WaitGroup
	for i := range sim.cfg.Clients {
		clients.Go(func() { sim.runClient(ctx, i) })
	}
	if sim.cfg.List {
		clients.Go(func() { sim.runListClient(ctx) })
	}
	if sim.cfg.EventualW > 0 && !sim.cfg.NoFaults {
		for i := range numCartClients {
			clients.Go(func() { sim.runCartClient(ctx, i) })
		}
	}
	if len(sim.gatewayPorts) > 0 && sim.cfg.Pipelines {
		for i := range numPipelineWriters {
			clients.Go(func() { sim.runPipelineWriter(ctx, i) })
		}
	} else if len(sim.gatewayPorts) > 0 {
		for i := range numPortClients {
			clients.Go(func() { sim.runPortClient(ctx, i) })
		}
	}
	if sim.cfg.Degraded != nil {
		clients.Go(func() { sim.runBurstClient(ctx) })
		clients.Go(func() { sim.runBucketListClient(ctx) })
	}
	if sim.cfg.Locks {
		clients.Go(func() { sim.runLockClients(ctx) })
	}
	if sim.cfg.Clear {
		sim.startClearClients(ctx, &clients)
	}
	if sim.cfg.Backups != nil {
		sim.startBackupClients(ctx, &clients)
	}
	if sim.cfg.ChangeRouting {
		sim.startRoutingClients(ctx, &clients)
	}
	clients.Wait()
}

var errCrashed = errors.New("the node crashed")

// runClient sends batches of 1 to 3 random operations to random nodes, one batch at a time.
func (sim *Simulation) runClient(ctx context.Context, number int) {
	r := rand.New(rand.NewPCG(sim.cfg.Seed, uint64(number)+1000))
	seen := map[string]uint64{}
	for waitForTurn(ctx, r, sim.cfg.ClientPause) {
		h := sim.hosts[r.IntN(len(sim.hosts))]
		n, stopped := h.runningNode()
		if n == nil {
			continue
		}
		ops := make([]kv.Op, 1+max(0, r.IntN(6)-3))
		finishers := make([]func(kv.Result), len(ops))
		for i := range ops {
			ops[i] = sim.randomOp(r, sim.keys.nextKey(number/clientsPerKey*keysPerClient+r.IntN(keysPerClient)), seen)
			finishers[i] = sim.result.History.StartOp(number, ops[i])
		}
		flushedAt := sim.lastFlush()
		// executeChecked is executeOps, but fails the run on an error that no injected fault explains.
		for i, res := range sim.executeChecked(h, n, stopped, ops...) {
			finishers[i](res)
			sim.recordResult(number, h, &ops[i], res, flushedAt)
			if res.Status == kv.OK && res.Item.CAS != 0 {
				clear(seen) // Only the latest CAS unique is useful
				seen[string(ops[i].Key)] = res.Item.CAS
			}
		}
	}
}

// batchDoer is the part of a node that executeOps needs.
type batchDoer interface{ Do(b *kv.Batch) }

// executeOps runs ops on n. If the node crashes first, all of them are in doubt.
func executeOps(n batchDoer, stopped chan struct{}, ops []kv.Op) []kv.Result {
	done := make(chan []kv.Result, 1)
	go func() {
		b := &kv.Batch{Ops: ops, Room: len(ops) % 2} // A Room of one byte defers reads
		b.Run(n.Do)
		done <- b.Results
	}()
	select {
	case res := <-done:
		return res
	case <-stopped:
		res := make([]kv.Result, len(ops))
		for i := range res {
			res[i] = kv.Result{Status: kv.InDoubt, Err: errCrashed}
		}
		return res
	}
}

// recordResult counts and logs a result, and fails the run if it contains flushed data. flushedAt
// is the value of lastFlush when the operation started.
func (sim *Simulation) recordResult(client int, h *host, op *kv.Op, res kv.Result, flushedAt uint64) {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	if sim.flushes.observeResult(op.Key, res, flushedAt) {
		sim.errs = append(sim.errs, fmt.Errorf("host %d returned a flushed value of %s: %q, cas %v", h.number, op.Key, res.Item.Value, kv.Ballot(res.Item.CAS)))
	}
	sim.countOutcome(res)
	if res.Status == kv.InDoubt {
		sim.keys.chargeInDoubt(op.Key)
	}
	sim.logf("client %d at host %d: %v %s cas %v=%v, expiry %d: %d %q %d %v %v", client, h.number, op.Kind, op.Key, op.Compare, kv.Ballot(op.CAS), op.Expiry, res.Status, res.Item.Value, res.Number, kv.Ballot(res.Item.CAS), res.Err)
}

// countOutcome counts a result by status. sim.mu must be held.
func (sim *Simulation) countOutcome(res kv.Result) {
	switch res.Status {
	case kv.Failed:
		sim.result.NotApplied++
	case kv.InDoubt:
		sim.result.InDoubt++
	default:
		sim.result.Completed++
	}
}

func (sim *Simulation) randomOp(r *rand.Rand, key []byte, seen map[string]uint64) kv.Op {
	op := lincheck.RandomOp(r, key)
	if r.IntN(10) == 0 { // Expires within 20 seconds
		op.Expiry = sim.now().UnixMilli() + 1 + r.Int64N(20_000)
	}
	op.Retouch = op.Kind == kv.Get && r.IntN(4) == 0
	if (op.Retouch || op.Kind == kv.Touch) && op.Expiry == 0 { // A session is refreshed
		op.Expiry = sim.now().Add(24 * time.Hour).UnixMilli()
	}
	if cas := seen[string(key)]; cas != 0 && r.IntN(2) == 0 && (op.Kind == kv.Set || op.Kind == kv.Delete) {
		op.Compare, op.CAS = true, cas
	}
	return op
}

// readAllKeys reads every key at every node after the faults have ended. Each read must succeed,
// and it joins the history.
func (sim *Simulation) readAllKeys() {
	for _, h := range sim.hosts {
		n, stopped := h.runningNode()
		if n == nil {
			continue
		}
		for _, key := range sim.keys.usedKeys() {
			op := kv.Op{Key: key, Meta: true}
			deadline := time.Now().Add(settleTimeout)
			for {
				finish := sim.result.History.StartOp(1000+h.number, op)
				flushedAt := sim.lastFlush()
				res := executeOps(n, stopped, []kv.Op{op})[0]
				finish(res)
				sim.recordResult(1000+h.number, h, &op, res, flushedAt)
				if res.Status == kv.OK || res.Status == kv.Miss {
					break
				}
				if errors.Is(res.Err, errCrashed) || time.Now().After(deadline) {
					sim.fail(fmt.Errorf("host %d cannot read %s after the faults ended: %w", h.number, key, res.Err))
					return // More retries would only make the history too long to check
				}
				time.Sleep(100 * time.Millisecond)
			}
		}
	}
}
