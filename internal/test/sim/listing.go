package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/node"
)

// listInterval is the mean time between listings.
const listInterval = 500 * time.Millisecond

// runListClient lists or queries keys until ctx ends. The history records each listing as a read of
// every key in use, by client 999.
func (sim *Simulation) runListClient(ctx context.Context) {
	r, last := rand.New(rand.NewPCG(sim.cfg.Seed, 999)), "7"
	for waitForTurn(ctx, r, listInterval) {
		h := sim.hosts[r.IntN(len(sim.hosts))]
		n, stopped := h.runningNode()
		if n == nil {
			continue
		}
		keys, flushedAt := sim.keys.currentKeys(), sim.lastFlush()
		finishers := make([]func(kv.Result), len(keys))
		q, kind := kv.List{Values: true, Limit: 1 + r.IntN(30)}, "list"
		matches := func([]byte) bool { return true }
		startOp := func(key []byte) func(kv.Result) { return sim.result.History.StartOp(999, kv.Op{Key: key}) }
		if sim.cfg.Find && r.IntN(4) > 0 {
			q.Where, kind = randomQuery(r, last), "query"
			conditions, err := terms.ParseConditions(q.Where)
			if err != nil {
				panic(err) // randomQuery produced the conditions
			}
			matches = conditions[0].Matches
			startOp = func(key []byte) func(kv.Result) { return sim.result.History.StartQuery(999, key, matches) }
		}
		for i, key := range keys {
			finishers[i] = startOp(key)
		}
		found, err := listAllPages(ctx, n, stopped, q)
		if err == nil {
			sim.countAction(kind)
		} else if errors.Is(err, errDuplicateKey) {
			sim.fail(fmt.Errorf("a %s: %w", kind, err))
		}
		for _, key := range keys { // Not in map order, to stay deterministic
			it, ok := found[string(key)]
			if ok {
				last = string(it.Value)
			}
			if ok && !matches(it.Value) {
				sim.fail(fmt.Errorf("query %q returned %s with value %q", q.Where, key, it.Value))
			}
		}
		for i, key := range keys {
			res := kv.Result{Status: kv.Miss}
			if it, ok := found[string(key)]; ok {
				res = kv.Result{Status: kv.OK, Item: it}
			}
			if err != nil {
				res = kv.Result{Status: kv.Failed, Err: err}
			}
			finishers[i](res)
			sim.recordResult(999, h, &kv.Op{Key: key}, res, flushedAt)
		}
	}
}

// randomQuery returns a query for the last value found, or for a range of numbers. The field "." is the
// whole value.
func randomQuery(r *rand.Rand, last string) []string {
	if _, err := strconv.Atoi(last); err == nil && r.IntN(2) == 0 {
		return []string{".=" + last}
	}
	return []string{fmt.Sprint(".>=", r.IntN(1500))}
}

// createIndex indexes all keys by their values.
func (sim *Simulation) createIndex() {
	ctx, cancel := context.WithTimeout(context.Background(), settleTimeout)
	defer cancel()
	n, _ := sim.hosts[0].runningNode()
	if _, err := n.Operator().ChangeIndexes(ctx, api.IndexRequest{Action: "add", Field: "."}); err != nil {
		sim.fail(fmt.Errorf("add an index: %w", err))
	}
	sim.awaitSettled("after creating an index")
}

var errDuplicateKey = errors.New("a key is listed twice")

// listAllPages returns the items of all pages of q.
func listAllPages(ctx context.Context, n *node.Node, stopped chan struct{}, q kv.List) (map[string]kv.Item, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	found := map[string]kv.Item{}
	go func() {
		for {
			p, err := n.ListPage(ctx, &q)
			for i := range p.Keys {
				key := string(p.Keys[i].Key)
				if _, duplicate := found[key]; duplicate {
					err = fmt.Errorf("%w: %s", errDuplicateKey, key)
				}
				found[key] = p.Keys[i].Item
			}
			if err != nil || p.Done {
				done <- err
				return
			}
			q.First = p.Next
		}
	}()
	select {
	case err := <-done:
		return found, err
	case <-stopped:
		return nil, errCrashed
	}
}
