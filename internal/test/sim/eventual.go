package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// cartPrefix is the prefix of the always-writable namespace that Config.EventualW creates.
const cartPrefix = "cart:"

// now returns the simulated time without skew. synctest starts in 2000. With always-writable keys
// it is 30 years later, because ballots follow the clock only from 2024, and purging deletes
// depends on that.
func (sim *Simulation) now() time.Time {
	now := time.Now()
	if sim.cfg.EventualW > 0 {
		now = now.AddDate(30, 0, 0)
	}
	return now
}

func (sim *Simulation) createCartNamespace() {
	sim.createNamespace(api.NamespaceRequest{Prefix: cartPrefix, R: 1, W: sim.cfg.EventualW})
	sim.carts.startedAt = time.Now()
}

func (sim *Simulation) createNamespace(req api.NamespaceRequest) {
	req.Action = "set"
	ctx, cancel := context.WithTimeout(context.Background(), settleTimeout)
	defer cancel()
	n, _ := sim.hosts[0].runningNode()
	if _, err := n.Operator().SetNamespace(ctx, req); err != nil {
		sim.fail(fmt.Errorf("set a namespace: %w", err))
	}
	sim.awaitSettled("after creating a namespace")
}

// newHintOpener returns a function that opens h's hint store for one boot. The function fails once
// stopped is closed.
func (sim *Simulation) newHintOpener(h *host, seed uint64, stopped chan struct{}) func() (store.Engine, error) {
	return func() (store.Engine, error) {
		h.mu.Lock()
		defer h.mu.Unlock()
		select {
		case <-stopped:
			return nil, errCrashed
		default:
		}
		if h.stopped != stopped { // The host runs a copy of this node
			return nil, errCrashed
		}
		disk := h.hints
		if sim.cfg.Memory {
			disk = sim.newDisk()
		}
		h.hintEngine = Open(disk, seed+1, func(order []byte, done func()) {
			sim.bus.submitEvent(&event{name: "hint", from: kv.NodeID(h.number), body: order, schedule: func(e *event) {
				e.do = done
				sim.bus.scheduleAfter(0, e)
			}})
		})
		return h.hintEngine, nil
	}
}

// durableDisks returns copies of the host's durable records and hints, in that order.
func (h *host) durableDisks() [2]*Disk {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.hintEngine == nil {
		return [2]*Disk{h.engine.Durable(), h.hints.clone()}
	}
	return [2]*Disk{h.engine.Durable(), h.hintEngine.Durable()}
}

// describePendingHints describes an undelivered hint, or returns "" if there is none.
func (sim *Simulation) describePendingHints() string {
	for _, h := range sim.hosts {
		h.mu.Lock()
		hints := h.hintEngine
		if h.node == nil {
			hints = nil
		}
		h.mu.Unlock()
		if hints == nil {
			continue
		}
		for b := range kv.Bucket(buckets) {
			for e, err := range hints.Scan(b) {
				return fmt.Sprintf("host %d still has a hint for %s in bucket %d: %v", h.number, e.Key, b, err)
			}
		}
	}
	return ""
}

// mergeCausalRecords merges the intact always-writable records on disks into all.
func mergeCausalRecords(all map[string]causal.Record, disks [2]*Disk) {
	for _, d := range disks {
		for _, k := range d.buckets {
			for key, h := range k.records {
				if h.corrupt != nil || len(h.record.CausalMeta) == 0 {
					continue
				}
				r, err := store.DecodeCausal(&h.record)
				if err != nil {
					panic(fmt.Errorf("%s is %+v: %w", key, h.record, err)) // Corrupt records were skipped above
				}
				all[key] = causal.Merge(all[key], r)
			}
		}
	}
}

// recordLostCopies finds the always-writable keys whose latest changes were only on h's lost disks,
// excuses them in the checker, and returns them. A non-empty onlyKey limits the search to that key.
// Such a loss is allowed: W=1 acknowledges a single copy, and a write waits for W replicas only if
// that many are reachable.
func (sim *Simulation) recordLostCopies(h *host, onlyKey string, disks [2]*Disk) (soleCopies []string) {
	if sim.cfg.EventualW == 0 {
		return nil
	}
	lost, others := map[string]causal.Record{}, map[string]causal.Record{}
	mergeCausalRecords(lost, disks)
	for _, o := range sim.hosts {
		if o != h && o.boot > 0 && !o.removed && (o.endpoint != nil || !sim.cfg.Memory) {
			mergeCausalRecords(others, o.durableDisks())
		}
	}
	for key, r := range lost {
		if onlyKey != "" && key != onlyKey {
			continue
		}
		remaining := others[key]
		stopped := !slices.ContainsFunc(r.Versions, func(v causal.Version) bool { return !v.Tombstone })
		if all := causal.Merge(remaining, r); all.Digest() == remaining.Digest() || stopped && len(remaining.Versions) == 0 {
			continue
		}
		sim.logf("LOST the only copy of the last changes of %s", key)
		sim.countFault("only copy lost")
		sim.carts.markLost(key)
		if sim.cfg.Clear {
			sim.atNextTick(func(now int) { sim.clears.lostAt[key] = now })
		}
		soleCopies = append(soleCopies, key)
	}
	return soleCopies
}

// readSiblings returns all values of an always-writable key at the CAS unique of it, which a read with Op.Siblings
// has returned. It also returns the values' own CAS uniques. It returns false if the key has changed since.
func (sim *Simulation) readSiblings(key []byte, it kv.Item) (values []string, uniques []uint64, ok bool) {
	if !causal.MayHaveSiblings(it.CAS) {
		return []string{string(it.Value)}, []uint64{it.CAS}, true
	}
	sim.runOnBus(0, "siblings", func() {
		flush := sim.newestTopology().FlushOf(key)
		for _, h := range sim.hosts {
			h.mu.Lock()
			engines := []*Engine{h.engine, h.hintEngine}
			h.mu.Unlock()
			for _, e := range engines {
				if r := e.causalRecord(string(key)); r.CAS() == it.CAS {
					for _, s := range r.Siblings(nil, flush) {
						values = append(values, string(s.Value))
					}
					for i := range r.Versions {
						uniques = append(uniques, r.Versions[i].Item.CAS)
					}
					ok = true
					return
				}
			}
		}
	})
	return values, uniques, ok
}

// causalRecord returns the current record of an always-writable key, durable or not.
func (e *Engine) causalRecord(key string) (r causal.Record) {
	if e == nil {
		return r
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, k := range e.applied.buckets {
		if h, ok := k.records[key]; ok && h.corrupt == nil && len(h.record.CausalMeta) > 0 {
			r, err := store.DecodeCausal(&h.record)
			if err != nil {
				panic(err) // Corrupt records were skipped above
			}
			return r
		}
	}
	return r
}
