package hostile_test

import (
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/testenv"
	"unkai/internal/test/topologytest"
)

func strongClusters() []*cluster {
	return newClusters(6,
		shape{replicas: 3, attached: 3, size: 3},
		shape{replicas: 3, attached: 3, size: 3, namespace: topology.Namespace{R: 2, W: 3}},
		shape{replicas: 3, attached: 2, size: 2},
		shape{replicas: 5, attached: 5, size: 5},
		shape{replicas: 1, attached: 1, size: 1},
		shape{replicas: 3, attached: 3, size: 4, migrates: true},
		shape{replicas: 3, attached: 2, size: 3, migrates: true},
		shape{replicas: 3, attached: 1, size: 3, migrates: true},
		shape{replicas: 2, attached: 2, size: 3, migrates: true},
		shape{replicas: 1, attached: 1, size: 2, migrates: true},
	)
}

func TestStrongKeyIsLinearizable(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	competed, succeeded, operations := 0, 0, 0
	total := runHistories(t, testenv.Reduce(5000, 100), strongClusters(), func(r *run) {
		h := r.runStrongClients()
		if !h.isLinearizable() {
			r.t.Error("the history is not linearizable")
		}
		if r.hasCompeted.Load() {
			competed++
		}
		for _, o := range h.ops {
			operations++
			if o.hasResult() {
				succeeded++
			}
		}
	})
	t.Logf("coordinators competed in %d of %d histories; %d of %d operations succeeded", competed, total, succeeded, operations)
	if total >= 100 && (competed < total/2 || succeeded < operations/2) {
		t.Error("the histories are too calm or too hostile")
	}
}

func (r *run) runStrongClients() *history {
	h := &history{run: r}
	if r.intN(2) == 0 {
		h.runBatch(r.pickReplica(), "s")
	}
	mix := pick(r, "sindcrrt", "iiddrr", "nnddr", "iisrr", "ittr", "nidr", "iir")
	var setup sync.Once
	r.withFaults(3+r.intN(2), func() {
		setup.Do(h.startTopologyChanges)
		home := r.pickReplica().node
		for range 4 {
			time.Sleep(r.delay(pick(r, time.Millisecond, 20*time.Millisecond)))
			if r.intN(5) == 0 {
				home = r.pickReplica().node
			}
			kinds := ""
			for range pick(r, 1, 1, 1, 2) {
				kinds += string(mix[r.intN(len(mix))])
			}
			h.runBatch(home.process.Load(), kinds)
		}
	})
	time.Sleep(time.Second) // Abandoned rounds end
	for range 2 {
		if o := h.runBatch(r.pickReplica(), "r")[0]; !o.hasResult() {
			r.t.Errorf("a read fails after the faults have ended: %v", o.result.Err)
		}
	}
	return h
}

// startTopologyChanges migrates the key if the cluster allows it, and may flush it or start other epochs.
func (h *history) startTopologyChanges() {
	r := h.run
	r.repeat(3, 60*time.Millisecond, func() { // A purge of another key raises a minimum ballot
		promise := r.pickReplica().disk.current().record.Promise
		_ = r.pickReplica().local.RaiseMinBallot(r.bucket, promise) // The node may crash
	})
	changes := pick(r, "", "f", "f", "ff", "p", "pf")
	r.faults.Go(func() {
		r.pause(40 * time.Millisecond)
		r.migrate()
		for _, change := range changes {
			switch {
			case !r.pause(120 * time.Millisecond):
			case change == 'f':
				h.flush()
			default:
				r.startEpoch()
			}
		}
	})
}

// history holds the operations on a strong key as their clients see them.
type history struct {
	run *run

	mu  sync.Mutex
	ops []*operation
	// finished has a bit for each operation that has a result.
	finished uint64
	// lastCAS is the last CAS unique that a client has seen.
	lastCAS uint64
}

type operation struct {
	op      kv.Op
	isFlush bool
	// after holds the operations that must precede this one if they have a result.
	after  uint64
	result kv.Result
}

func (o *operation) hasResult() bool {
	return o.result.Err == nil && o.result.Status != kv.Unanswered
}

// start adds an operation. Each write sets or adds its own bit, so a value shows the writes that have produced it.
func (h *history) start(kind rune) (position int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	position = len(h.ops)
	own := uint64(1) << position
	op := kv.Op{Key: h.run.key, Value: strconv.AppendUint(nil, own, 10), NoRedirect: true}
	switch kind {
	case 's':
		op.Kind = kv.Set
	case 'c':
		op.Kind = kv.Set
		op.Compare = true
		op.CAS = h.lastCAS
	case 'n':
		op.Kind = kv.Add
	case 'i':
		op.Kind = kv.Increment
		op.Delta = own
		op.Initial = own
		op.Vivify = true
	case 'd':
		op.Kind = kv.Delete
	case 't':
		op.Kind = kv.Touch
		op.Expiry = 1<<42 + int64(position)
	}
	h.ops = append(h.ops, &operation{op: op, isFlush: kind == 'f', after: h.finished})
	return position
}

func (h *history) finish(position int, res kv.Result) *operation {
	h.mu.Lock()
	defer h.mu.Unlock()
	o := h.ops[position]
	o.result = res
	if o.hasResult() {
		h.finished |= 1 << position
		h.lastCAS = max(h.lastCAS, res.Item.CAS)
	}
	return o
}

func (h *history) runBatch(p *process, kinds string) (done []*operation) {
	var positions []int
	var ops []kv.Op
	for _, kind := range kinds {
		position := h.start(kind)
		h.mu.Lock()
		for _, earlier := range positions {
			h.ops[position].after |= 1 << earlier
		}
		ops = append(ops, h.ops[position].op)
		h.mu.Unlock()
		positions = append(positions, position)
	}
	h.run.logf("node %d starts %q as %v", p.id, kinds, positions)
	for i, res := range p.do(ops...) {
		h.run.logf("%d ends: %s", positions[i], formatResult(&res))
		done = append(done, h.finish(positions[i], res))
	}
	return done
}

func formatResult(res *kv.Result) string {
	if res.Err != nil {
		return fmt.Sprintf("in doubt: %t: %v", res.Status == kv.InDoubt, res.Err)
	}
	return fmt.Sprintf("status %d, value %q, number %d, TTL %d", res.Status, res.Item.Value, res.Number, res.Item.Expiry%(1<<42))
}

func (h *history) flush() {
	position := h.start('f')
	top := topologytest.Seal(h.run.newest.Load().Flush(), nil)
	h.run.publish(top, top.IsFenced)
	h.run.logf("the flush %d ends", position)
	h.finish(position, kv.Result{Status: kv.OK})
}

// unknownCAS is the CAS unique of a write whose client got no result.
const unknownCAS = 1

// isLinearizable tries every order of the operations, with package command as the specification.
func (h *history) isLinearizable() bool {
	type state struct {
		open   uint64
		value  string
		expiry int64
		cas    uint64
	}
	var all uint64
	for i, o := range h.ops {
		mayWrite := o.result.Status != kv.Failed && o.op.Kind != kv.Get
		if o.hasResult() || mayWrite {
			all |= 1 << i
		}
	}
	failed := map[state]bool{}
	var canOrder func(open uint64, item kv.Item) bool
	canOrder = func(open uint64, item kv.Item) bool {
		s := state{open: open, value: string(item.Value), expiry: item.Expiry, cas: item.CAS}
		if open&h.finished == 0 || failed[s] {
			return open&h.finished == 0
		}
		for i, o := range h.ops {
			isNext := open&(1<<i) != 0 && o.after&open&h.finished == 0
			if !isNext {
				continue
			}
			if next, ok := o.apply(item); ok && canOrder(open&^(1<<i), next) {
				return true
			}
			if next, ok := o.applyAsMatch(item); ok && canOrder(open&^(1<<i), next) {
				return true
			}
		}
		failed[s] = true
		return false
	}
	return canOrder(all, kv.Item{})
}

// apply returns the item after the operation, and whether the operation's result is possible.
func (o *operation) apply(item kv.Item) (kv.Item, bool) {
	if o.isFlush {
		return kv.Item{}, true
	}
	env := command.Env{CAS: unknownCAS, MaxValueLen: 1 << 10}
	if o.hasResult() {
		env.CAS = o.result.Item.CAS
	}
	var want kv.Result
	env.ApplyInPlace(&item, &o.op, &want, nil)
	got := &o.result
	switch {
	case !o.hasResult():
		return item, true
	case got.Status != want.Status:
		return item, false
	case got.Status == kv.OK && o.op.Kind == kv.Get:
		hasSameCAS := item.CAS == unknownCAS || item.CAS == got.Item.CAS
		return item, hasSameCAS && string(got.Item.Value) == string(item.Value) && got.Item.Expiry == item.Expiry
	case got.Status == kv.OK && o.op.Kind == kv.Increment:
		return item, got.Number == want.Number
	}
	return item, true
}

// applyAsMatch is apply for a compare-and-swap that may expect the unknown CAS unique of the item.
func (o *operation) applyAsMatch(item kv.Item) (kv.Item, bool) {
	if !o.op.Compare || item.CAS != unknownCAS || o.op.CAS == 0 {
		return item, false
	}
	item.CAS = o.op.CAS
	return o.apply(item)
}
