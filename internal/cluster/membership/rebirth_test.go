package membership

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/topology"
)

// judging is a member, and the only manager, of a cluster of some nodes.
func judging(t *testing.T, nodes unkai.NodeID) *Membership {
	t.Helper()
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	for id := unkai.NodeID(2); id <= nodes; id++ {
		var err error
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	own, err := manager.Open(manager.Config{
		Self: 1, TopologyFile: slow{}, PaxosFile: slow{}, Now: func() int64 { return time.Now().UnixMilli() },
		Log: slog.New(slog.DiscardHandler), OnTopologyChange: func() {}, Timeout: time.Second, Network: alone{},
	}, func() (topology.Topology, error) { return top, nil })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = own.Close() })
	m := &Membership{rebirths: rebirths{turn: make(chan struct{}, 1)}}
	m.manager.Store(own)
	return m
}

func (m *Membership) incarnation(id unkai.NodeID) unkai.Incarnation {
	n, _ := m.Topology().Node(id)
	return n.Incarnation
}

// Those who have lost what they held at the same time are reborn by one topology, or a few.
func TestRebirthsThatComeTogetherAreOneChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := judging(t, 40)
		before := m.Topology().Epoch
		var all sync.WaitGroup
		for id := unkai.NodeID(11); id <= 26; id++ {
			all.Go(func() {
				top, err := m.admit(&joinQuestion{Node: topology.Node{ID: id, Weight: 1}, Rejoin: true, LostIncarnation: 1})
				if err != nil {
					t.Error(err)
				} else if n, _ := top.Node(id); n.Incarnation != 2 {
					t.Errorf("%v has incarnation %d", id, n.Incarnation)
				}
			})
		}
		all.Wait()
		if e := m.Topology().Epoch; e > before+2 || len(m.rebirths.waiting) > 0 {
			t.Errorf("it took %d topologies, %d wait", e-before, len(m.rebirths.waiting))
		}
		for id := unkai.NodeID(1); id <= 40; id++ {
			if got, lost := m.incarnation(id), id >= 11 && id <= 26; lost != (got == 2) {
				t.Errorf("%v has incarnation %d", id, got)
			}
		}
	})
}

// A wish that comes late, or twice, ends no incarnation under which the node may serve.
func TestAnOldWishIsNotFulfilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := judging(t, 40)
		wish := func(lost unkai.Incarnation) error {
			_, err := m.bear(t.Context(), 7, lost, 0)
			return err
		}
		if err := wish(1); err != nil || m.incarnation(7) != 2 {
			t.Fatal(err, m.incarnation(7))
		}
		if err := wish(1); !errors.Is(err, errEnded) || m.incarnation(7) != 2 {
			t.Errorf("a wish that comes again: %v, incarnation %d", err, m.incarnation(7))
		}
		// Nor do others take it along.
		late := &rebirth{ctx: t.Context(), id: 7, lost: 1}
		defer m.rebirths.add(late)()
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		defer m.rebirths.add(&rebirth{ctx: gone, id: 9, lost: 1})()
		if _, err := m.bear(t.Context(), 8, 1, 0); err != nil {
			t.Fatal(err)
		}
		if late.fulfilled || m.incarnation(7) != 2 || m.incarnation(8) != 2 || m.incarnation(9) != 1 {
			t.Errorf("fulfilled %v: incarnations %d, %d, %d", late.fulfilled, m.incarnation(7), m.incarnation(8), m.incarnation(9))
		}
		// It is started again, and has lost what it held since; and it asks twice.
		var all sync.WaitGroup
		for range 2 {
			all.Go(func() {
				if err := wish(2); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if i := m.incarnation(7); i != 3 {
			t.Errorf("incarnation %d", i)
		}
	})
}

// Who was removed while it was away hears that, and asks no more.
func TestWhoWasRemovedIsNotReborn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := judging(t, 4)
		for _, lost := range []unkai.Incarnation{0, 1} {
			if _, err := m.bear(t.Context(), 5, lost, 0); !errors.Is(err, topology.ErrRemoved) {
				t.Errorf("lost %d: %v", lost, err)
			}
		}
	})
}

// Who does not know what it has lost may have been let in by another manager when its turn comes here.
func TestAWishThatWasFulfilledElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := judging(t, 40)
		late := make(chan error, 1)
		go func() {
			_, err := m.admit(&joinQuestion{Node: topology.Node{ID: 7, Weight: 1}, Rejoin: true})
			late <- err
		}()
		synctest.Wait() // it waits for others
		if _, err := m.ChangeTopology(t.Context(), func(t *topology.Topology) (topology.Topology, error) { return t.StartNewIncarnation(7) }); err != nil {
			t.Fatal(err)
		}
		if err := <-late; !errors.Is(err, errEnded) || m.incarnation(7) != 2 {
			t.Errorf("%v, incarnation %d", err, m.incarnation(7))
		}
	})
}

// A node that was started without its disk asks for a new incarnation. When it has been started again
// with it before that was decided, it goes on as the one that it was.
func TestAWishEndsWithItsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := joined(t, 40)
		m.cfg.IsReady = func() bool { return true }
		wish := func(run uint64) chan error {
			done := make(chan error, 1)
			go func() {
				_, err := m.admit(&joinQuestion{Node: topology.Node{ID: 7, Weight: 1}, Rejoin: true, LostIncarnation: 1, BootID: run})
				done <- err
			}()
			synctest.Wait() // it waits for others
			return done
		}
		late := wish(5)
		if err := m.heard(7, &heartbeat{BootID: 6}); err != nil {
			t.Fatal(err)
		}
		if err := <-late; err == nil || m.incarnation(7) != 1 {
			t.Errorf("%v, incarnation %d", err, m.incarnation(7))
		}
		asks := wish(6)
		if err := m.heard(7, &heartbeat{BootID: 6}); err != nil {
			t.Fatal(err)
		}
		if err := <-asks; err != nil || m.incarnation(7) != 2 {
			t.Errorf("%v, incarnation %d", err, m.incarnation(7))
		}
	})
}
