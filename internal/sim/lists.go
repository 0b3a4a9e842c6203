package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/terms"
	"unkai/internal/node"
)

// listEvery is how often keys are listed, on average.
const listEvery = 500 * time.Millisecond

// lister lists keys, now and then. Each list is judged as a read of every key that is used then.
func (w *World) lister(ctx context.Context) {
	r, last := rand.New(rand.NewPCG(w.cfg.Seed, 999)), "7"
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Duration(r.ExpFloat64() * float64(listEvery))):
		}
		h := w.hosts[r.IntN(len(w.hosts))]
		n, gone := h.running()
		if n == nil {
			continue
		}
		keys, since := w.keys.now(), w.flushed()
		ends := make([]func(unkai.Result), len(keys))
		q, what := unkai.List{Values: true, Limit: 1 + r.IntN(30)}, "list"
		fulfils := func([]byte) bool { return true }
		begin := func(key []byte) func(unkai.Result) { return w.result.History.StartOp(999, unkai.Op{Key: key}) }
		if w.cfg.Find && r.IntN(4) > 0 {
			q.Where, what = question(r, last), "question"
			conditions, err := terms.ParseConditions(q.Where)
			if err != nil {
				panic(err) // they are made here
			}
			fulfils = conditions[0].Matches
			begin = func(key []byte) func(unkai.Result) { return w.result.History.StartQuery(999, key, fulfils) }
		}
		for i, key := range keys {
			ends[i] = begin(key)
		}
		found, err := list(ctx, n, gone, q)
		if err == nil {
			w.did(what)
		} else if errors.Is(err, errTwice) {
			w.fail(fmt.Errorf("a %s: %w", what, err))
		}
		for _, key := range keys { // in their order, so that a seed has the same run again
			it, ok := found[string(key)]
			if ok {
				last = string(it.Value)
			}
			if ok && !fulfils(it.Value) {
				w.fail(fmt.Errorf("query %q returned %s with value %q", q.Where, key, it.Value))
			}
		}
		for i, key := range keys {
			res := unkai.Result{Status: unkai.Miss}
			if it, ok := found[string(key)]; ok {
				res = unkai.Result{Status: unkai.OK, Item: it}
			}
			if err != nil {
				res = unkai.Result{Status: unkai.Failed, Err: err}
			}
			ends[i](res)
			w.count(999, h, &unkai.Op{Key: key}, res, since)
		}
	}
}

// question asks for numbers: some, or the one that was found last.
func question(r *rand.Rand, last string) []string {
	if _, err := strconv.Atoi(last); err == nil && r.IntN(2) == 0 {
		return []string{".=" + last}
	}
	return []string{fmt.Sprint(".>=", r.IntN(1500))}
}

// beginIndex has all keys be found by their values.
func (w *World) beginIndex() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	n, _ := w.hosts[0].running()
	if _, err := n.Operator().ChangeIndexes(ctx, api.IndexRequest{Action: "add", Field: "."}); err != nil {
		w.fail(fmt.Errorf("add an index: %w", err))
	}
	w.settle("with an index")
}

var errTwice = errors.New("a key is listed twice")

// list gives all keys that are asked for with what they hold.
func list(ctx context.Context, n *node.Node, gone chan struct{}, q unkai.List) (map[string]unkai.Item, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	found := map[string]unkai.Item{}
	go func() {
		for {
			p, err := n.ListPage(ctx, &q)
			for i := range p.Keys {
				key := string(p.Keys[i].Key)
				if _, twice := found[key]; twice {
					err = fmt.Errorf("%w: %s", errTwice, key)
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
	case <-gone:
		return nil, errCrashed
	}
}
