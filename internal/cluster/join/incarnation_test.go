package join

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

func TestConcurrentRejoinsAreBatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSoleManager(t, 40)
		before := m.Topology().Epoch
		var wg sync.WaitGroup
		for id := kv.NodeID(11); id <= 26; id++ {
			wg.Go(func() {
				req := &Request{Node: topology.Node{ID: id, Weight: 1}, Rejoin: true, LostIncarnation: 1}
				top, err := m.admitter.admitNode(req)
				if err != nil {
					t.Error(err)
				} else if n, _ := top.Node(id); n.Incarnation != 2 {
					t.Errorf("%v has incarnation %d", id, n.Incarnation)
				}
			})
		}
		wg.Wait()
		if e := m.Topology().Epoch; e > before+2 || len(m.admitter.rejoins.list()) > 0 {
			t.Errorf("it took %d topologies, %d wait", e-before, len(m.admitter.rejoins.list()))
		}
		for id := kv.NodeID(1); id <= 40; id++ {
			if got, lost := m.incarnation(id), id >= 11 && id <= 26; lost != (got == 2) {
				t.Errorf("%v has incarnation %d", id, got)
			}
		}
	})
}

// A late or duplicate request must not end an incarnation under which the node may be serving.
func TestOutdatedRejoinIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSoleManager(t, 40)
		rejoin := func(lost kv.Incarnation) error {
			_, err := m.admitter.StartIncarnation(t.Context(), 7, lost, 0)
			return err
		}
		if err := rejoin(1); err != nil || m.incarnation(7) != 2 {
			t.Fatal(err, m.incarnation(7))
		}
		if err := rejoin(1); !errors.Is(err, errIncarnationEnded) || m.incarnation(7) != 2 {
			t.Errorf("duplicate request: %v, incarnation %d", err, m.incarnation(7))
		}
		// Another node's batch does not include it either.
		late := &rejoinRequest{ctx: t.Context(), id: 7, lost: 1}
		defer m.admitter.rejoins.add(late)()
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		defer m.admitter.rejoins.add(&rejoinRequest{ctx: canceled, id: 9, lost: 1})()
		if _, err := m.admitter.StartIncarnation(t.Context(), 8, 1, 0); err != nil {
			t.Fatal(err)
		}
		if late.fulfilled || m.incarnation(7) != 2 || m.incarnation(8) != 2 || m.incarnation(9) != 1 {
			t.Errorf("fulfilled %v: incarnations %d, %d, %d", late.fulfilled, m.incarnation(7), m.incarnation(8), m.incarnation(9))
		}
		// The node loses its data again and sends the request twice.
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() {
				if err := rejoin(2); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if i := m.incarnation(7); i != 3 {
			t.Errorf("incarnation %d", i)
		}
	})
}

// A removed node gets ErrRemoved, which stops its retries.
func TestRemovedNodeCannotRejoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSoleManager(t, 4)
		for _, lost := range []kv.Incarnation{0, 1} {
			if _, err := m.admitter.StartIncarnation(t.Context(), 5, lost, 0); !errors.Is(err, topology.ErrRemoved) {
				t.Errorf("lost %d: %v", lost, err)
			}
		}
	})
}

// A request that names no incarnation may be fulfilled by another manager while it waits here.
func TestRejoinFulfilledByAnotherManager(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSoleManager(t, 40)
		late := make(chan error, 1)
		go func() {
			_, err := m.admitter.admitNode(&Request{Node: topology.Node{ID: 7, Weight: 1}, Rejoin: true})
			late <- err
		}()
		synctest.Wait() // the request waits for a batch
		if _, err := m.ChangeTopology(t.Context(), func(t *topology.Topology) (topology.Topology, error) { return t.StartNewIncarnation(7) }); err != nil {
			t.Fatal(err)
		}
		if err := <-late; !errors.Is(err, errIncarnationEnded) || m.incarnation(7) != 2 {
			t.Errorf("%v, incarnation %d", err, m.incarnation(7))
		}
	})
}
