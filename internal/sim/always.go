package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/causal"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// cartPrefix begins the keys that are always writable, where there are some.
const cartPrefix = "cart:"

// now is the right time. The year is 2000, and where there are
// always writable keys a later one: ballots follow the clock from 2024 on, and deletes are
// forgotten by it.
func (w *World) now() time.Time {
	now := time.Now()
	if w.cfg.Always > 0 {
		now = now.AddDate(30, 0, 0)
	}
	return now
}

// beginCarts makes their namespace.
func (w *World) beginCarts() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	n, _ := w.hosts[0].running()
	if _, err := n.Operator().SetNamespace(ctx, api.NamespaceRequest{Action: "set", Prefix: cartPrefix, R: 1, W: w.cfg.Always}); err != nil {
		w.fail(fmt.Errorf("set a namespace: %w", err))
	}
	w.settle("with a namespace")
	w.carts.began = time.Now()
}

// hintsOf opens what a life of a host's node keeps for others, unless it has ended.
func (w *World) hintsOf(h *host, seed uint64, gone chan struct{}) func() (store.Engine, error) {
	return func() (store.Engine, error) {
		h.mu.Lock()
		defer h.mu.Unlock()
		select {
		case <-gone:
			return nil, errCrashed
		default:
		}
		disk := h.hints
		if w.cfg.Memory {
			disk = w.blank()
		}
		h.kept = Open(disk, seed+1, func(order []byte, done func()) {
			w.bus.send(&event{name: "hint", from: unkai.NodeID(h.number), body: order, plan: func(e *event) {
				e.do = done
				w.bus.after(0, e)
			}})
		})
		return h.kept, nil
	}
}

// holds is what a host's disks have of records and of hints.
func (h *host) holds() [2]*Disk {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.kept == nil {
		return [2]*Disk{h.engine.Durable(), h.hints.clone()}
	}
	return [2]*Disk{h.engine.Durable(), h.kept.Durable()}
}

// keptHints says who still keeps something for others; "" if nobody does.
func (w *World) keptHints() string {
	for _, h := range w.hosts {
		h.mu.Lock()
		kept := h.kept
		if h.node == nil {
			kept = nil
		}
		h.mu.Unlock()
		if kept == nil {
			continue
		}
		for b := range unkai.Bucket(buckets) {
			for e, err := range kept.Scan(b) {
				return fmt.Sprintf("host %d still keeps %s of bucket %d for others: %v", h.number, e.Key, b, err)
			}
		}
	}
	return ""
}

// known merges what disks have of always writable keys into what is known of them.
func known(all map[string]causal.Record, disks [2]*Disk) {
	for _, d := range disks {
		for _, k := range d.buckets {
			for key, h := range k.records {
				if h.spoilt != nil || len(h.record.CausalMeta) == 0 {
					continue
				}
				r, err := replica.DecodeCausal(&h.record)
				if err != nil {
					panic(fmt.Errorf("%s is %+v: %w", key, h.record, err)) // it is not damaged
				}
				all[key] = causal.Merge(all[key], r)
			}
		}
	}
}

// destroyed notes the always writable keys of which a host alone had the last changes on its
// disks, which are lost: all, or one key. It names them. That may be so: who asks for a W of 1
// is told that a change is held when one disk has it, and W is waited for as far as so many can
// be reached.
func (w *World) destroyed(h *host, only string, disks [2]*Disk) (alone []string) {
	if w.cfg.Always == 0 {
		return nil
	}
	lost, rest := map[string]causal.Record{}, map[string]causal.Record{}
	known(lost, disks)
	for _, o := range w.hosts {
		if o != h && o.life > 0 && !o.empty && (o.endpoint != nil || !w.cfg.Memory) {
			known(rest, o.holds())
		}
	}
	for key, r := range lost {
		if only != "" && key != only {
			continue
		}
		left := rest[key]
		gone := !slices.ContainsFunc(r.Versions, func(v causal.Version) bool { return !v.Tombstone })
		if all := causal.Merge(left, r); all.Digest() == left.Digest() || gone && len(left.Versions) == 0 {
			continue
		}
		w.logf("ONLY host %d had the last changes of %s", h.number, key)
		w.note("the only copy lost")
		w.carts.lose(key)
		alone = append(alone, key)
	}
	return alone
}

// siblings are all values that there are of an always writable key where its cas unique is so.
// A client is told them when there are several. It reports false when they have changed.
func (w *World) siblings(key []byte, it unkai.Item) (values []string, ok bool) {
	if it.CAS>>63 == 0 {
		return []string{string(it.Value)}, true
	}
	w.later(0, "siblings", func() {
		flushed := w.newest().FlushEpoch
		for _, h := range w.hosts {
			h.mu.Lock()
			engines := []*Engine{h.engine, h.kept}
			h.mu.Unlock()
			for _, e := range engines {
				if r := e.sees(string(key)); r.CAS() == it.CAS {
					for _, s := range r.Siblings(nil, flushed) {
						values = append(values, string(s.Value))
					}
					ok = true
					return
				}
			}
		}
	})
	return values, ok
}

// sees is what an engine has of an always writable key, be it durable or not.
func (e *Engine) sees(key string) (r causal.Record) {
	if e == nil {
		return r
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, k := range e.now.buckets {
		if h, ok := k.records[key]; ok && h.spoilt == nil && len(h.record.CausalMeta) > 0 {
			r, err := replica.DecodeCausal(&h.record)
			if err != nil {
				panic(err) // it is not damaged
			}
			return r
		}
	}
	return r
}

// cartsFlushed has what clients did so far count as flushed. A side that was cut off may have
// gone on under the earlier epoch: it is over when every node knows of the flush. One that
// is in doubt may come at any time.
func (w *World) cartsFlushed(err error) {
	if w.cfg.Always == 0 {
		return
	}
	for heard := false; !heard; {
		w.carts.flushed(err != nil)
		if err != nil {
			return
		}
		w.later(time.Second, "heard", func() {
			heard = true
			newest := w.newest()
			for _, h := range w.hosts {
				n, _ := h.running()
				down := h.life > 0 && !h.empty && n == nil
				heard = heard && newest != nil && !down && (n == nil || n.Topology().FlushEpoch == newest.FlushEpoch)
			}
		})
	}
	w.carts.flushed(false)
}
