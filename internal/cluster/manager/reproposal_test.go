package manager_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// If another manager finds and re-proposes a change, the original proposer still reports success.
func TestReproposedChangeSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, top := newFilteredCluster(t, 4)
		ms := top.Managers
		x := kv.NodeID(1)
		for slices.Contains(ms, x) {
			x++
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		// Only the first manager accepts, and its response is lost.
		net.setRule(func(_, to kv.NodeID, do string) (bool, bool) {
			return do == "prepare" || to == ms[0], do == "prepare"
		})
		changed := make(chan error, 1)
		go func() {
			_, err := net.all[x].ChangeTopology(ctx, func(b *topology.Topology) (topology.Topology, error) {
				if _, ok := b.Node(50); ok {
					return topology.Topology{}, errors.New("the change was attributed to another proposer")
				}
				return b.Join(topology.Node{ID: 50, Weight: 1})
			})
			changed <- err
		}()
		time.Sleep(100 * time.Millisecond)
		if !net.all[ms[0]].HasPendingProposal() {
			t.Fatal("the first manager has not accepted")
		}
		// The second manager finds the value and proposes it again, but only its own acceptor
		// accepts.
		net.setRule(func(from, to kv.NodeID, do string) (bool, bool) {
			ok := from == ms[1] && to == ms[0] && do == "prepare"
			return ok, ok
		})
		short, end := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer end()
		_ = net.all[ms[1]].FinishProposal(short) // cannot reach a quorum
		if !net.all[ms[1]].HasPendingProposal() {
			t.Fatal("the second manager has not accepted")
		}
		net.setRule(func(from, to kv.NodeID, do string) (bool, bool) {
			ok := from == x && to != ms[0] && do != "tell"
			return ok, ok
		})
		if err := <-changed; err != nil {
			t.Errorf("the committed change was reported as failed: %v", err)
		}
		if _, ok := net.all[x].Topology().Node(50); !ok {
			t.Error("the change was not decided")
		}
		time.Sleep(5 * time.Second)
	})
}

// A node that re-proposes another node's flush must not claim it after a retry. That flush was
// chosen earlier, so it does not remove the items stored since.
func TestReproposedFlushIsNotMistakenForOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, _ := newFilteredCluster(t, 3)
		// Nodes 1 and 3 accept the first flush, but only node 1 learns that it was chosen.
		net.setRule(func(from, to kv.NodeID, do string) (bool, bool) {
			ok := from == 1 && to == 3 && do != "tell"
			return ok, ok
		})
		if err := net.all[1].Flush(topology.FlushScope{}, 0); err != nil {
			t.Fatal(err)
		}
		first := net.all[1].Topology().FlushEpoch
		// Node 2 finds that flush at node 3, and its first accept request is lost.
		var accepts atomic.Int32
		net.setRule(func(from, to kv.NodeID, do string) (bool, bool) {
			ok := from == 2 && to == 3 && (do != "accept" || accepts.Add(1) > 1)
			return ok, ok
		})
		if err := net.all[2].Flush(topology.FlushScope{}, 0); err != nil {
			t.Fatal(err)
		}
		if second := net.all[2].Topology().FlushEpoch; second <= first {
			t.Errorf("second flush has epoch %d, want more than %d", second, first)
		}
		time.Sleep(5 * time.Second)
	})
}

// slowFile delays each save.
type slowFile struct {
	memFile
	delay atomic.Int64
}

func (f *slowFile) Save(b []byte) error {
	if d := f.delay.Load(); d > 0 {
		time.Sleep(time.Duration(d))
	}
	return f.memFile.Save(b)
}

// A manager finds the proposal that only it has accepted, even if the other managers respond before
// its own promise is durable.
func TestSlowManagerFinishesOwnProposal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, _ := newFilteredCluster(t, 3)
		net.setRule(func(_, _ kv.NodeID, do string) (bool, bool) { return do == "prepare", do == "prepare" })
		m := net.all[1]
		short, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		_, err := m.ChangeTopology(short, func(b *topology.Topology) (topology.Topology, error) {
			return b.Join(topology.Node{ID: 50, Weight: 1})
		})
		if !errors.Is(err, manager.ErrInDoubt) || !m.HasPendingProposal() {
			t.Fatalf("got %v, want a pending proposal", err)
		}
		net.setRule(func(_, to kv.NodeID, _ string) (bool, bool) { return to != 50, true })
		net.paxosFiles[1].delay.Store(int64(100 * time.Millisecond))
		if err := m.FinishProposal(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, ok := m.Topology().Node(50); !ok || m.HasPendingProposal() {
			t.Error("the proposal was not committed")
		}
		time.Sleep(5 * time.Second)
	})
}
