package router_test

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/router"
)

// blockingCoordinator blocks until release is closed.
type blockingCoordinator struct{ started, release chan struct{} }

func (s blockingCoordinator) Do(b *kv.Batch) {
	s.started <- struct{}{}
	<-s.release
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, kv.Result{Status: kv.OK})
	}
}

func newBatch(n int) *kv.Batch {
	b := new(kv.Batch)
	for range n {
		b.Add().Key = []byte("k")
	}
	return b
}

func checkRejected(t *testing.T, b *kv.Batch, reason string) {
	t.Helper()
	if len(b.Results) != len(b.Ops) {
		t.Fatalf("got %d results, want %d", len(b.Results), len(b.Ops))
	}
	for _, r := range b.Results {
		if r.Status != kv.Failed || !strings.Contains(r.Err.Error(), reason) {
			t.Errorf("status %d, %v; want an error containing %q", r.Status, r.Err, reason)
		}
	}
}

func TestOverloadIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		if err := top.Seal(); err != nil {
			t.Fatal(err)
		}
		s := blockingCoordinator{make(chan struct{}), make(chan struct{})}
		rt := router.New(router.Config{Local: s, Self: 1, Topology: func() *topology.View { return &top.View }})
		long := newBatch(1000) // A batch that runs alone may exceed the limit
		go rt.Do(long)
		<-s.started
		b := newBatch(30)
		rt.Do(b)
		checkRejected(t, b, "overloaded")
		if st := rt.Stats(); st.Rejected != 30 || st.Running != 1000 {
			t.Errorf("%+v", st)
		}
		close(s.release)
		if synctest.Wait(); long.Results[999].Status != kv.OK {
			t.Errorf("%+v", long.Results[999])
		}
	})
}

// Writes that wait for an eviction must not cause that eviction to be rejected.
func TestOverloadAdmitsBackgroundOperations(t *testing.T) {
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	s := blockingCoordinator{make(chan struct{}, 2), make(chan struct{})}
	rt := router.New(router.Config{Local: s, Self: 1, Topology: func() *topology.View { return &top.View }})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(s.release)
	wg.Go(func() { rt.Do(newBatch(1000)) })
	<-s.started
	eviction, returned := newBatch(1), make(chan struct{})
	eviction.Ops[0].Background = true
	wg.Go(func() { rt.Do(eviction); close(returned) })
	select {
	case <-s.started:
	case <-returned:
		t.Errorf("the operation did not run: %v", eviction.Results[0].Err)
	}
	if st := rt.Stats(); st.Rejected != 0 || st.Running != 1000 {
		t.Errorf("%+v", st)
	}
}
