package manager_test

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
	"unkai/internal/test/managertest"
)

// filteredCluster delivers only the requests and responses that its rule allows.
type filteredCluster struct {
	paxosFiles map[kv.NodeID]*slowFile
	all        map[kv.NodeID]*manager.Manager
	rule       atomic.Pointer[func(from, to kv.NodeID, do string) (deliverRequest, deliverResponse bool)]
}

// setRule may be called while requests are in flight.
func (c *filteredCluster) setRule(rule func(from, to kv.NodeID, do string) (deliverRequest, deliverResponse bool)) {
	c.rule.Store(&rule)
}

func (c *filteredCluster) connect(from kv.NodeID) manager.CallFunc {
	return func(ctx context.Context, to kv.NodeID, req []byte) ([]byte, error) {
		var head struct {
			Do string `json:"do"`
		}
		if err := json.Unmarshal(req, &head); err != nil {
			return nil, err
		}
		deliverRequest, deliverResponse := (*c.rule.Load())(from, to, head.Do)
		time.Sleep(time.Millisecond)
		var a []byte
		if deliverRequest {
			a = c.all[to].Serve(from, req)
		}
		if !deliverRequest || !deliverResponse {
			<-ctx.Done()
			return nil, errLost
		}
		return a, nil
	}
}

// newFilteredCluster starts the given number of attached nodes. The topology has many buckets,
// because its size limits the history of deltas.
func newFilteredCluster(t *testing.T, nodes kv.NodeID) (*filteredCluster, topology.Topology) {
	t.Helper()
	top := topology.New(1, 1024, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	var others []kv.NodeID
	var err error
	for id := kv.NodeID(2); id <= nodes; id++ {
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
		others = append(others, id)
	}
	if top, err = top.Attach(others...); err != nil {
		t.Fatal(err)
	}
	net := &filteredCluster{all: map[kv.NodeID]*manager.Manager{}, paxosFiles: map[kv.NodeID]*slowFile{}}
	for id := kv.NodeID(1); id <= nodes; id++ {
		net.paxosFiles[id] = &slowFile{}
		m, err := managertest.Open(manager.Config{
			Self: id, TopologyFile: &memFile{}, PaxosFile: net.paxosFiles[id], Call: net.connect(id), Now: now,
			Log: slog.New(slog.DiscardHandler), OnTopologyChange: func() {}, Timeout: time.Second,
		}, func() (topology.Topology, error) { return top, nil })
		if err != nil {
			t.Fatal(err)
		}
		net.all[id] = m
		t.Cleanup(func() {
			if err := m.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	return net, top
}

// A node never proposes two values at one ballot, even if it is not a manager. Otherwise two
// topologies could be chosen for one epoch.
func TestBallotIsNotReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, top := newFilteredCluster(t, 4)
		ms := top.Managers
		var x kv.NodeID
		for id := kv.NodeID(1); id <= 4; id++ {
			if !slices.Contains(ms, id) {
				x = id
			}
		}
		if len(ms) != 3 || x == 0 {
			t.Fatalf("managers %v", ms)
		}
		change := func(at, node kv.NodeID) error {
			ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
			defer cancel()
			_, err := net.all[at].ChangeTopology(ctx, func(b *topology.Topology) (topology.Topology, error) {
				return b.Join(topology.Node{ID: node, Weight: 1})
			})
			return err
		}
		// 1: only the first manager accepts, and its response is lost.
		net.setRule(func(_, to kv.NodeID, do string) (bool, bool) {
			return do == "prepare" || to == ms[0], do == "prepare"
		})
		t.Log("first change:", change(x, 50))
		// 2: the other managers choose another value, and all announcements are lost.
		net.setRule(func(_, to kv.NodeID, do string) (bool, bool) {
			ok := to != ms[0] && do != "tell"
			return ok, ok
		})
		if err := change(x, 60); err != nil {
			t.Fatal("second change: ", err)
		}
		// 3: the first manager finishes what it has accepted, with the second.
		net.setRule(func(from, to kv.NodeID, do string) (bool, bool) {
			ok := to == ms[1] && from != x && do != "tell"
			return ok, ok
		})
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		t.Log("finish:", net.all[ms[0]].FinishProposal(ctx))
		a, b := net.all[x].Topology(), net.all[ms[0]].Topology()
		_, a50 := a.Node(50)
		_, b50 := b.Node(50)
		if a.Epoch == b.Epoch && a50 != b50 {
			t.Errorf("epoch %d was decided twice: at %v with node 50: %v, at %v: %v", a.Epoch, x, a50, ms[0], b50)
		}
		time.Sleep(5 * time.Second)
	})
}

// A node must not mistake a flush that it missed for its own, because its own flush must also
// remove the items stored since.
func TestMissedFlushIsNotMistakenForOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, _ := newFilteredCluster(t, 3)
		net.setRule(func(_, to kv.NodeID, _ string) (bool, bool) { return to != 2, to != 2 })
		if err := net.all[1].Flush(topology.FlushScope{}, 0); err != nil {
			t.Fatal(err)
		}
		first := net.all[1].Topology().FlushEpoch
		if epoch := net.all[2].Topology().Epoch; epoch >= first {
			t.Fatalf("node 2 already knows epoch %d", epoch)
		}
		net.setRule(func(kv.NodeID, kv.NodeID, string) (bool, bool) { return true, true })
		if err := net.all[2].Flush(topology.FlushScope{}, 0); err != nil {
			t.Fatal(err)
		}
		if second := net.all[2].Topology().FlushEpoch; second <= first {
			t.Errorf("flushed in epoch %d, and then in %d", first, second)
		}
		time.Sleep(5 * time.Second)
	})
}

// A manager does not report a topology that may not be durable.
func TestUncertainTopologyIsNotServed(t *testing.T) {
	file := &memFile{}
	first := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	m, err := managertest.Open(manager.Config{
		Self: 1, TopologyFile: file, PaxosFile: &memFile{}, Call: failCall, Now: now,
		Log: slog.New(slog.DiscardHandler), OnTopologyChange: func() {}, Timeout: time.Second,
	}, func() (topology.Topology, error) { return first, nil })
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	}()
	file.failWith(datadir.ErrSaveInDoubt)
	if err := m.Flush(topology.FlushScope{}, 0); !errors.Is(err, manager.ErrInDoubt) {
		t.Errorf("got %v, want ErrInDoubt", err)
	}
	fetch := func() string { return string(m.Serve(2, []byte(`{"do":"fetch"}`))) }
	if got := fetch(); !strings.Contains(got, "error") || strings.Contains(got, "whole") {
		t.Errorf("served an uncertain topology: %s", got)
	}
	file.failWith(nil)
	if got := fetch(); strings.Contains(got, "error") || !strings.Contains(got, "whole") {
		t.Errorf("after the disk recovered: %s", got)
	}
}

func failCall(context.Context, kv.NodeID, []byte) ([]byte, error) {
	return nil, errLost
}
