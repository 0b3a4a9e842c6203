package hostile_test

import (
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/store"
	"unkai/internal/test/testenv"
)

func eventualClusters() []*cluster {
	writesOne, writesTwo := topology.Namespace{R: 1, W: 1}, topology.Namespace{R: 1, W: 2}
	return newClusters(2,
		shape{replicas: 3, attached: 3, size: 3, namespace: writesOne},
		shape{replicas: 3, attached: 3, size: 3, namespace: writesTwo},
		shape{replicas: 3, attached: 4, size: 4, namespace: writesOne},
		shape{replicas: 3, attached: 5, size: 5, namespace: writesTwo},
		shape{replicas: 2, attached: 3, size: 3, namespace: writesOne},
		shape{replicas: 3, attached: 3, size: 4, migrates: true, namespace: writesOne},
		shape{replicas: 3, attached: 3, size: 4, migrates: true, namespace: writesTwo},
		shape{replicas: 3, attached: 4, size: 4, migrates: true, detaches: true, namespace: writesOne},
	)
}

// Each history has one of four workloads, with its own guarantee. In all of them, the replicas must converge.
func TestAlwaysWritableKeyLosesNoWrite(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	acknowledged, changes, purged := 0, 0, 0
	total := runHistories(t, testenv.Reduce(2000, 50), eventualClusters(), func(r *run) {
		c := &cart{run: r}
		pick(r, c.testTokens, c.testOverwrites, c.testCounter, c.testCounterResets)()
		if r.hasWatermark() {
			purged++
		}
		for _, change := range c.changes {
			changes++
			if change.isAcknowledged {
				acknowledged++
			}
		}
	})
	t.Logf("%d of %d changes in %d histories were acknowledged", acknowledged, changes, total)
	t.Logf("a watermark has advanced in %d histories", purged)
	if total >= 1000 && purged < total/50 {
		t.Error("too few watermarks advance")
	}
	if total >= 50 && acknowledged < changes/2 {
		t.Error("the histories are too hostile")
	}
}

// cart records the changes to an always-writable key.
type cart struct {
	run *run

	mu         sync.Mutex
	clock      int // Ticks when a change starts or ends
	changes    []*change
	increments int // How many have started
}

type change struct {
	// ended is 0 if the change has no effect, and never if it may still take effect.
	started, ended int
	isAcknowledged bool
	written        string
	deleted        []string
}

const never = math.MaxInt

func (c *cart) do(home *node, op kv.Op) kv.Result {
	res, _ := c.route(home, op)
	return res
}

// route runs an operation at a node, or at the next ones if that node leaves it to a replica, as a router does. It
// also returns the node that has responded.
func (c *cart) route(home *node, op kv.Op) (res kv.Result, at *node) {
	r := c.run
	op.Key = r.key
	for i := range r.nodes {
		at = r.nodes[(int(home.id)-1+i)%len(r.nodes)]
		res = at.process.Load().do(op)[0]
		r.logf("node %d: %v %q: %s, siblings %d", at.id, op.Kind, op.Value, formatResult(&res), len(res.Siblings))
		if !errors.Is(res.Err, coordinator.ErrNotReplica) {
			break
		}
	}
	return res, at
}

func (c *cart) change(home *node, op kv.Op, ch *change) {
	c.mu.Lock()
	c.clock++
	ch.started = c.clock
	c.changes = append(c.changes, ch)
	c.mu.Unlock()

	res, at := c.route(home, op)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clock++
	switch {
	case res.Status == kv.InDoubt, res.Status == kv.OK && at.isLazy: // No node may have fsynced it
		ch.ended = never
	case res.Status == kv.OK:
		ch.ended = c.clock
		ch.isAcknowledged = true
	}
}

func (c *cart) newValue() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clock++
	return "v" + strconv.Itoa(c.clock)
}

// read returns all siblings, and the CAS unique that covers them.
func (c *cart) read(home *node) (values []string, res kv.Result) {
	res = c.do(home, kv.Op{Siblings: true})
	if res.Status == kv.OK {
		values = append(values, string(res.Item.Value))
	}
	for _, sibling := range res.Siblings {
		values = append(values, string(sibling.Value))
	}
	return values, res
}

// runClients runs an action several times in each client, and returns the key's values once they have converged.
func (c *cart) runClients(action func(home *node)) []string {
	r := c.run
	var setup sync.Once
	hasLongPartition := r.migration != nil && r.intN(2) == 0
	if hasLongPartition {
		r.cutOffLeavingReplica()
	}
	if r.intN(2) == 0 {
		r.slowTask.Store(int32(pick(r, dropTask, handoffTask, sweepTask)))
	}
	r.withFaults(3, func() {
		setup.Do(c.startBackgroundWork)
		if hasLongPartition {
			defer r.awaitMigration()
		}
		for range 4 {
			time.Sleep(r.delay(pick(r, time.Millisecond, 20*time.Millisecond, 200*time.Millisecond)))
			home := pick(r, r.nodes...)
			action(home)
			if r.intN(4) == 0 {
				c.do(home, kv.Op{Kind: kv.Touch, Expiry: 1<<42 + int64(r.intN(1000))})
			}
		}
	})
	r.reconnect()
	if c.hasTombstone() {
		r.runPurgeRounds()
	}
	r.removeDrainedNode()
	r.cutPowerOfLazyNodes()
	r.slowTask.Store(0)
	return c.converge()
}

func (c *cart) startBackgroundWork() {
	r := c.run
	r.repeat(1, 60*time.Millisecond, func() {
		if r.isDue(handoffTask) {
			pick(r, r.nodes...).process.Load().handOffHints()
		}
	})
	r.repeat(1, 40*time.Millisecond, func() {
		p := r.pickReplica()
		p.eventual.AdvanceWatermarks(p.ctx, p)
	})
	r.faults.Go(func() {
		r.pause(100 * time.Millisecond)
		r.migrate()
		if r.intN(3) == 0 && r.pause(200*time.Millisecond) {
			r.startEpoch()
		}
	})
}

// handOffHints skips a node that is known to have none, because the search takes most of a history's time.
func (p *process) handOffHints() {
	if p.eventual.Hints().HasHints(p.run.bucket) || p.hintDisk.hasRecord() {
		p.eventual.HandOffHints(p.ctx)
	}
}

// converge lets handoff and repair run, and checks that all replicas then store and return the same values.
func (c *cart) converge() []string {
	r := c.run
	const maxPasses = 30
	for pass := 0; pass == 0 || !c.hasConverged(); pass++ {
		if pass == maxPasses {
			r.t.Error("the replicas have not converged")
			break
		}
		for _, n := range r.members() {
			n.process.Load().handOffHints()
		}
		for _, id := range c.listJoiningWithNewWrites() { // The migration has stopped, so the test sends these writes
			if err := r.node(id).process.Load().eventual.EnsureReplicated([][]byte{r.key}); err != nil {
				r.logf("node %d has not sent its writes: %v", id, err) // The next pass retries
			}
		}
		r.requestRepair()
		time.Sleep(500 * time.Millisecond)
	}
	replicas := r.newest.Load().Route(r.bucket).CurrentReplicas()
	values, first := c.read(r.node(replicas[0]))
	for _, id := range replicas {
		others, res := c.read(r.node(id))
		if res.Err != nil || !slices.Equal(values, others) || res.Item.CAS != first.Item.CAS {
			r.t.Errorf("node %d returns %q and %v, but the first replica returns %q", id, others, res.Err, values)
		}
	}
	return values
}

// hasConverged reports whether no hint is left, and all replicas have the same live versions, which
// include the writes of joining members.
func (c *cart) hasConverged() bool {
	r := c.run
	route := r.newest.Load().Route(r.bucket)
	for _, n := range r.members() {
		p := n.process.Load()
		hasFormerCopy := !slices.Contains(route.Members, n.id) && p.disk.hasRecord()
		if hasFormerCopy || p.hintDisk.hasRecord() {
			return false
		}
	}
	replicas := route.CurrentReplicas()
	first := c.storedRecord(replicas[0])
	for _, id := range replicas {
		if !slices.Equal(liveDots(first), liveDots(c.storedRecord(id))) {
			return false
		}
	}
	return len(c.listJoiningWithNewWrites()) == 0
}

// listJoiningWithNewWrites returns the joining members with a write that no replica has. With W = 1, a joining
// member can acknowledge a write alone. Repair ignores it until it has become a replica.
func (c *cart) listJoiningWithNewWrites() (ids []kv.NodeID) {
	route := c.run.newest.Load().Route(c.run.bucket)
	replicas := route.CurrentReplicas()
	var known causal.Record
	for _, id := range replicas {
		known = causal.Merge(known, c.storedRecord(id))
	}
	for _, id := range route.Members[len(replicas):] {
		merged := causal.Merge(known, c.storedRecord(id))
		if !slices.Equal(liveDots(known), liveDots(merged)) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (c *cart) storedRecord(id kv.NodeID) causal.Record {
	stored := c.run.node(id).process.Load().disk.current().record
	record, err := store.DecodeCausal(&stored)
	c.run.check(err)
	return record
}

func (c *cart) hasTombstone() bool {
	return slices.ContainsFunc(c.run.nodes, func(n *node) bool {
		return slices.ContainsFunc(c.storedRecord(n.id).Versions, func(v causal.Version) bool { return v.Tombstone })
	})
}

func liveDots(record causal.Record) (dots []causal.Dot) {
	for _, v := range record.Versions {
		if !v.Tombstone {
			dots = append(dots, v.Dot)
		}
	}
	return dots
}

// testTokens checks that a write replaces only what its client has seen. Each client adds a token to the union of the
// siblings, or to the one value that a plain read has returned.
func (c *cart) testTokens() {
	union := func(values []string) []string {
		return slices.Compact(slices.Sorted(strings.FieldsSeq(strings.Join(values, " "))))
	}
	final := union(c.runClients(func(home *node) {
		token := c.newValue()
		var values []string
		var res kv.Result
		if c.run.intN(3) == 0 {
			res = c.do(home, kv.Op{})
			values = []string{string(res.Item.Value)}
		} else {
			values, res = c.read(home)
		}
		op := kv.Op{Kind: kv.Add, Value: []byte(strings.Join(append(union(values), token), " "))}
		if res.Status == kv.OK {
			op.Kind = kv.Set
			op.Compare = true
			op.CAS = res.Item.CAS
		}
		c.change(home, op, &change{written: token})
	}))
	for _, ch := range c.changes {
		if isPresent := slices.Contains(final, ch.written); ch.isAcknowledged && !isPresent {
			c.run.t.Errorf("the acknowledged token %s is missing from %q", ch.written, final)
		} else if ch.ended == 0 && isPresent {
			c.run.t.Errorf("the refused token %s is in %q", ch.written, final)
		}
	}
}

// testOverwrites checks that a deleted value never returns, and that only a later change removes a value.
func (c *cart) testOverwrites() {
	final := c.runClients(func(home *node) {
		if c.run.intN(2) == 0 {
			value := c.newValue()
			c.change(home, kv.Op{Kind: kv.Set, Value: []byte(value)}, &change{written: value})
		} else if values, res := c.read(home); res.Status == kv.OK {
			c.change(home, kv.Op{Kind: kv.Delete, Compare: true, CAS: res.Item.CAS}, &change{deleted: values})
		}
	})
	for _, ch := range c.changes {
		if !ch.isAcknowledged {
			continue
		}
		for _, value := range ch.deleted {
			if slices.Contains(final, value) {
				c.run.t.Errorf("the deleted value %s is in %q", value, final)
			}
		}
		mayReplace := func(other *change) bool {
			mayCover := other.written != "" || slices.Contains(other.deleted, ch.written)
			return other != ch && other.ended > ch.started && mayCover
		}
		if ch.written != "" && !slices.Contains(final, ch.written) && !slices.ContainsFunc(c.changes, mayReplace) {
			c.run.t.Errorf("the last written value %s is missing from %q", ch.written, final)
		}
	}
}

// testCounter checks that increments add up. Each adds its own power of two, so the sum shows which have counted.
func (c *cart) testCounter() { c.checkCounter(c.runClients(c.increment)) }

// testCounterResets checks that a delete or a reset removes exactly the increments that its client has read.
func (c *cart) testCounterResets() {
	c.checkCounter(c.runClients(func(home *node) {
		if c.run.intN(3) > 0 {
			c.increment(home)
		} else if values, res := c.read(home); res.Status == kv.OK {
			op := pick(c.run, kv.Op{Kind: kv.Delete}, kv.Op{Kind: kv.Set, Value: []byte("0")})
			op.Compare, op.CAS = true, res.Item.CAS
			c.change(home, op, &change{deleted: values})
		}
	}))
}

func (c *cart) increment(home *node) {
	c.mu.Lock()
	delta := uint64(1) << c.increments
	c.increments++
	c.mu.Unlock()
	c.do(home, kv.Op{Kind: kv.Add, Value: []byte("0")})
	c.change(home, kv.Op{Kind: kv.Increment, Delta: delta}, &change{written: strconv.FormatUint(delta, 10)})
}

// unionOfBits returns the increments that any of the values contains.
func (c *cart) unionOfBits(values ...string) (union uint64) {
	for _, value := range values {
		n, err := strconv.ParseUint(strings.TrimSpace(value), 10, 64)
		c.run.check(err)
		union |= n
	}
	return union
}

func (c *cart) checkCounter(final []string) {
	if len(final) > 1 {
		c.run.t.Errorf("the counter has the siblings %q", final)
	}
	var acknowledged, mayCount, removed, mayBeRemoved uint64
	for _, ch := range c.changes {
		added := c.unionOfBits(strings.Fields(ch.written)...)
		if ch.ended != 0 {
			mayCount |= added
			mayBeRemoved |= c.unionOfBits(ch.deleted...)
		}
		if ch.isAcknowledged {
			acknowledged |= added
			removed |= c.unionOfBits(ch.deleted...)
		}
	}
	sum, required, allowed := c.unionOfBits(final...), acknowledged&^mayBeRemoved, mayCount&^removed
	if required&^sum != 0 || sum&^allowed != 0 {
		c.run.t.Errorf("the counter is %b, want at least %b and at most %b", sum, required, allowed)
	}
}
