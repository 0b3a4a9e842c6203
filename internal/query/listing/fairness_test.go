package listing_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/topologytest"
)

// newThrottledCluster returns a cluster in which a page of a listing takes its whole time limit. Only the key k7
// matches id=7. The index of the field "unbuilt" is never built.
func newThrottledCluster(t *testing.T, nodes int) *modelCluster {
	const keys = 3000
	w := &modelCluster{t: t, Cluster: nodetest.New(t, nodes, 256)}
	w.addIndexes("id")
	for _, n := range w.Nodes {
		for i := range keys {
			w.Accept(t, n, fmt.Sprint("k", i), fmt.Sprintf(`{"id":%d}`, i), 1<<20)
		}
		n.Throttle = saturatedThrottle{}
	}
	w.SetTopology(t, *topologytest.Seal(w.Topology.Load().AddIndex(nil, "unbuilt")))
	return w
}

// listRepeatedly starts clients on every node that request the same page until stop is called. stop returns the
// errors that they have seen.
func (w *modelCluster) listRepeatedly(clients int, q kv.List) (stop func() []error) {
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	var mu sync.Mutex
	var errs []error
	for i := range clients * len(w.Nodes) {
		running.Go(func() {
			for ctx.Err() == nil {
				if _, err := w.Nodes[i%len(w.Nodes)].Lister.ListPage(w.t.Context(), &q); err != nil {
					mu.Lock()
					errs = append(errs, err)
					mu.Unlock()
				}
			}
		})
	}
	return func() []error {
		cancel()
		running.Wait()
		return errs
	}
}

// A lookup waits neither for the pages on its own node, nor for the scans on the replicas.
func TestScansDoNotDelayIndexLookups(t *testing.T) {
	for name, tc := range map[string]struct {
		nodes int
		scan  kv.List
	}{
		"listing":     {1, kv.List{}},
		"broad query": {1, kv.List{Where: []string{"id>=0"}, Limit: 50, Prefixes: [][]byte{[]byte("k299")}}},
		"new index":   {1, kv.List{Where: []string{"unbuilt=1"}}},
		"replicas":    {3, kv.List{}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newThrottledCluster(t, tc.nodes)
				defer w.listRepeatedly(8, tc.scan)()
				for range 8 {
					time.Sleep(370 * time.Millisecond)
					start := time.Now()
					page, err := w.Nodes[0].Lister.ListPage(t.Context(), &kv.List{Where: []string{"id=7"}})
					if waited := time.Since(start); err != nil || len(page.Keys) != 1 || !page.Done || waited > 0 {
						t.Fatalf("the lookup found %d keys after %v, with error %v", len(page.Keys), waited, err)
					}
				}
			})
		})
	}
}

// A page ends early while another waits, so more clients than slots all make progress.
func TestListingsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThrottledCluster(t, 1)
		stop := w.listRepeatedly(16, kv.List{})
		synctest.Wait()
		found := 0
		for q := (kv.List{Last: 1 << 60}); ; {
			page, err := w.Nodes[0].Lister.ListPage(t.Context(), &q)
			if err != nil {
				t.Errorf("after %d keys: %v", found, err)
			}
			found += len(page.Keys)
			if q.First = page.Next; page.Done || err != nil {
				break
			}
		}
		if errs := stop(); len(errs) > 0 {
			t.Errorf("%d pages failed, the first with: %v", len(errs), errs[0])
		}
		alone, err := w.Nodes[0].Lister.ListPage(t.Context(), &kv.List{Last: 1 << 60})
		if err != nil || !alone.Done || len(alone.Keys) != found {
			t.Errorf("found %d keys beside other clients, and %d in one page alone (%v)", found, len(alone.Keys), err)
		}
	})
}
