package sim

import (
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/node"
	"unkai/internal/query/bulkdelete"
)

// This file checks clears. A clear removes all keys with a prefix, either by a flush, which is one topology change,
// or by listing and deleting them (package bulkdelete). An acknowledged clear must remove the writes that were
// acknowledged before it started, and keep those that start after it has ended.

// The namespaces whose keys are cleared. A key consists of one of them, a group, a dot and a number.
// The other clients' checks show that no key outside them is affected.
const (
	strongClearPrefix   = "page:"
	eventualClearPrefix = "feed:"
	clearGroups         = 6
	keysPerClearGroup   = 20
)

// span is the duration of an operation on the clock of clearHistory. An operation that has not been
// acknowledged may take effect at any later time.
type span struct{ start, end int }

const notAcknowledged = math.MaxInt

type clearOp struct {
	span
	prefix string
}

// clearHistory records writes and clears. Simulation.mu guards it.
type clearHistory struct {
	clock  int
	writes map[string][]*span // By key; a write's value is its index
	clears []*clearOp
	lostAt map[string]int // When a fault last destroyed the only copy of an always-writable key
}

// checkValue returns an error if a read that started at the given time must not return value.
func (c *clearHistory) checkValue(key string, value []byte, readAt int) error {
	i, err := strconv.Atoi(string(value))
	if err != nil || i >= len(c.writes[key]) {
		return fmt.Errorf("%s has the value %q, which was never written", key, value)
	}
	for _, op := range c.clears {
		if strings.HasPrefix(key, op.prefix) && c.writes[key][i].end < op.start && op.end < readAt {
			return fmt.Errorf("%s has the value %q from before %s was cleared", key, value, op.prefix)
		}
	}
	return nil
}

// mustExist reports whether a key has an acknowledged write that no clear can have removed.
func (c *clearHistory) mustExist(key string, readAt int) bool {
	return slices.ContainsFunc(c.writes[key], func(w *span) bool {
		return w.end < readAt && w.start > c.lostAt[key] && !slices.ContainsFunc(c.clears, func(op *clearOp) bool { return strings.HasPrefix(key, op.prefix) && op.end > w.start })
	})
}

// atNextTick advances the clock of the history, and calls update while it holds the lock.
func (sim *Simulation) atNextTick(update func(now int)) {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	sim.clears.clock++
	update(sim.clears.clock)
}

func (sim *Simulation) createClearNamespaces() {
	sim.clears.writes = map[string][]*span{}
	sim.clears.lostAt = map[string]int{}
	sim.createNamespace(api.NamespaceRequest{Prefix: strongClearPrefix, MaxBytes: new(int64(1 << 30))})
	sim.createNamespace(api.NamespaceRequest{Prefix: eventualClearPrefix, R: 1, W: sim.cfg.EventualW})
}

func (sim *Simulation) startClearClients(ctx context.Context, clients *sync.WaitGroup) {
	stream := uint64(3000)
	startClient := func(pause time.Duration, step func(*rand.Rand, *node.Node, chan struct{})) {
		stream++
		r := rand.New(rand.NewPCG(sim.cfg.Seed, stream))
		clients.Go(func() {
			for ctx.Err() == nil {
				time.Sleep(time.Duration(r.Int64N(int64(2 * pause))))
				if n, stopped := sim.hosts[r.IntN(len(sim.hosts))].runningNode(); n != nil {
					step(r, n, stopped)
				}
			}
		})
	}
	for _, namespace := range []string{strongClearPrefix, eventualClearPrefix} {
		startClient(30*time.Millisecond, func(r *rand.Rand, n *node.Node, stopped chan struct{}) {
			key := fmt.Sprintf("%s%d.%d", namespace, r.IntN(clearGroups), r.IntN(keysPerClearGroup))
			if namespace == strongClearPrefix { // A partitioned node may serve outdated always-writable keys.
				sim.readClearedKey(n, stopped, key)
			}
			sim.writeClearedKey(n, stopped, key)
		})
		startClient(2*time.Second, func(r *rand.Rand, n *node.Node, stopped chan struct{}) {
			prefix := namespace
			if r.IntN(5) > 0 {
				prefix += strconv.Itoa(r.IntN(clearGroups))
			}
			sim.clearPrefix(n, stopped, prefix, []string{"flush", "delete"}[r.IntN(2)])
		})
	}
}

func (sim *Simulation) writeClearedKey(n *node.Node, stopped chan struct{}, key string) {
	w, op := &span{end: notAcknowledged}, kv.Op{Kind: kv.Set, Key: []byte(key)}
	sim.atNextTick(func(now int) {
		w.start, op.Value = now, []byte(strconv.Itoa(len(sim.clears.writes[key])))
		sim.clears.writes[key] = append(sim.clears.writes[key], w)
	})
	res := executeOps(n, stopped, []kv.Op{op})[0]
	sim.logf("set %s to %s at node %v: %v", key, op.Value, n.ID(), res.Err)
	if res.Status == kv.OK {
		sim.atNextTick(func(now int) { w.end = now })
	}
}

// readClearedKey reads a key and checks the result against the history.
func (sim *Simulation) readClearedKey(n *node.Node, stopped chan struct{}, key string) kv.Result {
	var readAt int
	sim.atNextTick(func(now int) { readAt = now })
	res := executeOps(n, stopped, []kv.Op{{Key: []byte(key), Siblings: true}})[0]
	sim.mu.Lock()
	defer sim.mu.Unlock()
	switch {
	case res.Status == kv.OK:
		for _, it := range append(res.Siblings, res.Item) {
			if err := sim.clears.checkValue(key, it.Value, readAt); err != nil {
				sim.errs = append(sim.errs, err)
			}
		}
	case res.Status == kv.Miss && sim.clears.mustExist(key, readAt):
		sim.errs = append(sim.errs, fmt.Errorf("%s is missing, although it was written after the last clear", key))
	}
	return res
}

func (sim *Simulation) clearPrefix(n *node.Node, stopped chan struct{}, prefix, method string) {
	deleter := n.Deleter()
	if deleter == nil {
		return
	}
	op := &clearOp{prefix: prefix}
	sim.atNextTick(func(now int) {
		op.span = span{now, notAcknowledged}
		sim.clears.clears = append(sim.clears.clears, op)
	})
	done := make(chan error, 1)
	sim.nodeGoroutines.Go(func() {
		if method == "flush" {
			done <- deleter.Flush(context.Background(),
				bulkdelete.FlushRequest{Scope: topology.FlushScope{Prefix: []byte(prefix)}})
		} else {
			done <- deleter.Delete(context.Background(), []byte(prefix), func(bulkdelete.Progress) {})
		}
	})
	err := errCrashed
	select {
	case err = <-done:
	case <-stopped:
	}
	sim.logf("CLEAR %s by %s at node %v: %v", prefix, method, n.ID(), err)
	if err == nil {
		sim.atNextTick(func(now int) { op.end = now })
		sim.countAction(method + " " + strings.TrimRight(prefix, "0123456789"))
	}
}

// checkClears reads the keys of the cleared namespaces after convergence. Listings, the listings that
// backups use, index queries and the namespaces' counts must agree with those reads.
func (sim *Simulation) checkClears() {
	for _, h := range sim.hosts {
		if n, stopped := h.runningNode(); n != nil {
			sim.checkClearedNamespace(n, stopped, strongClearPrefix)
			sim.checkClearedNamespace(n, stopped, eventualClearPrefix)
		}
	}
}

func (sim *Simulation) checkClearedNamespace(n *node.Node, stopped chan struct{}, prefix string) {
	var want []string
	for _, key := range slices.Sorted(maps.Keys(sim.clears.writes)) {
		if !strings.HasPrefix(key, prefix) {
			continue
		}
		sim.awaitSuccess(func() error {
			res := sim.readClearedKey(n, stopped, key)
			if res.Status == kv.OK {
				want = append(want, key)
			}
			return res.Err
		})
	}
	for _, q := range []kv.List{{KeysOnly: true}, {Values: true, Siblings: true, Kept: true}, {Where: []string{".>=0"}}} {
		q.Prefixes = [][]byte{[]byte(prefix)}
		sim.awaitSuccess(func() error {
			found, err := listAllPages(context.Background(), n, stopped, q)
			if got := slices.Sorted(maps.Keys(found)); err == nil && !slices.Equal(got, want) {
				sim.fail(fmt.Errorf("the listing %+v has %q, but reads find %q", q, got, want))
			}
			return err
		})
	}
	sim.awaitSuccess(func() error {
		list, err := n.Operator().Namespaces(context.Background())
		if err == nil && !slices.ContainsFunc(list.Namespaces, func(ns api.Namespace) bool { return ns.Prefix == prefix && ns.Keys == int64(len(want)) }) {
			return fmt.Errorf("%s has %d keys, but the counts are %+v", prefix, len(want), list.Namespaces)
		}
		return err
	})
}

// awaitSuccess retries step for a minute, and then fails the run. It does not retry in a run that has
// already failed, because a minute for each key would add up to hours.
func (sim *Simulation) awaitSuccess(step func() error) {
	for start := time.Now(); ; time.Sleep(997 * time.Millisecond) {
		err := step()
		if err == nil {
			return
		}
		sim.mu.Lock()
		hasFailed := len(sim.errs) > 0
		sim.mu.Unlock()
		if hasFailed || time.Since(start) > time.Minute {
			sim.fail(err)
			return
		}
	}
}
