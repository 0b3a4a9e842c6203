package manager_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/managertest"
)

// lossyCluster is a set of managers on a network that delays and drops messages.
type lossyCluster struct {
	t        *testing.T
	mu       sync.Mutex
	rng      *rand.Rand
	loss     float64
	isolated map[kv.NodeID]bool
	all      map[kv.NodeID]*manager.Manager
	files    map[kv.NodeID][2]*memFile
	chain    map[kv.Epoch]string // every topology that any node has installed
}

func newLossyCluster(t *testing.T, seed uint64, nodes int) *lossyCluster {
	c := &lossyCluster{
		t: t, rng: rand.New(rand.NewPCG(seed, 1)), isolated: map[kv.NodeID]bool{}, all: map[kv.NodeID]*manager.Manager{},
		files: map[kv.NodeID][2]*memFile{}, chain: map[kv.Epoch]string{},
	}
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	var ids []kv.NodeID
	for id := kv.NodeID(2); id <= kv.NodeID(nodes); id++ {
		var err error
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
		ids = append(ids, id)
	}
	top, err := top.Attach(ids...)
	if err != nil {
		t.Fatal(err)
	}
	for id := kv.NodeID(1); id <= kv.NodeID(nodes); id++ {
		c.files[id] = [2]*memFile{{}, {}}
		c.startNode(id, top)
	}
	return c
}

func (c *lossyCluster) startNode(id kv.NodeID, first topology.Topology) {
	m, err := managertest.Open(manager.Config{
		Self: id, TopologyFile: c.files[id][0], PaxosFile: c.files[id][1], Call: c.connect(id), Now: now,
		Log: slog.New(slog.DiscardHandler), OnTopologyChange: func() { c.checkAgreement(id) }, Timeout: time.Second,
		Rand: func() uint64 {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.rng.Uint64()
		},
	}, func() (topology.Topology, error) { return first, nil })
	if err != nil {
		c.t.Fatal(err)
	}
	c.mu.Lock()
	c.all[id] = m
	c.mu.Unlock()
}

// checkAgreement checks that a node's topology matches what other nodes installed for that epoch.
func (c *lossyCluster) checkAgreement(id kv.NodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.all[id]
	if m == nil {
		return
	}
	top := m.Topology()
	text := fmt.Sprint(top.Nodes, top.Managers, top.FlushEpoch)
	if prev, ok := c.chain[top.Epoch]; ok && prev != text {
		c.t.Errorf("epoch %d was decided twice:\n%s\n%s", top.Epoch, prev, text)
	}
	c.chain[top.Epoch] = text
}

func (c *lossyCluster) setIsolated(id kv.NodeID, isolated bool) {
	c.mu.Lock()
	c.isolated[id] = isolated
	c.mu.Unlock()
}

var errLost = errors.New("lost")

func (c *lossyCluster) connect(from kv.NodeID) manager.CallFunc {
	return func(ctx context.Context, to kv.NodeID, req []byte) ([]byte, error) {
		c.mu.Lock()
		requestDelay, responseDelay := c.rng.IntN(20), c.rng.IntN(20)
		requestLost, responseLost := c.rng.Float64() < c.loss, c.rng.Float64() < c.loss
		cut := c.isolated[to] || c.isolated[from]
		m := c.all[to]
		c.mu.Unlock()
		time.Sleep(time.Duration(requestDelay) * time.Millisecond)
		if cut || requestLost || m == nil {
			<-ctx.Done()
			return nil, errLost
		}
		resp := m.Serve(from, req)
		time.Sleep(time.Duration(responseDelay) * time.Millisecond)
		if responseLost {
			<-ctx.Done()
			return nil, errLost
		}
		return resp, nil
	}
}

func (c *lossyCluster) close() {
	c.mu.Lock()
	all := c.all
	c.all = map[kv.NodeID]*manager.Manager{}
	c.mu.Unlock()
	for _, m := range all {
		if err := m.Close(); err != nil {
			c.t.Error(err)
		}
	}
}

// Five nodes propose concurrently over a lossy network. Every acknowledged change is committed, no
// failed change is, and all nodes agree on every epoch.
func TestDuellingProposers(t *testing.T) {
	all := 0
	for seed := range uint64(10) {
		synctest.Test(t, func(t *testing.T) {
			c := newLossyCluster(t, seed, 5)
			defer c.close()
			c.loss = 0.05
			var mu sync.Mutex
			var done, inDoubt []kv.NodeID
			var wg sync.WaitGroup
			for id := kv.NodeID(1); id <= 5; id++ {
				wg.Go(func() {
					for i := range 4 {
						joins := 100*id + kv.NodeID(i)
						ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
						_, err := c.all[id].ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
							return t.Join(topology.Node{ID: joins, Weight: 1})
						})
						cancel()
						mu.Lock()
						switch {
						case err == nil:
							done = append(done, joins)
						case errors.Is(err, manager.ErrInDoubt):
							inDoubt = append(inDoubt, joins)
						}
						mu.Unlock()
					}
				})
			}
			wg.Wait()
			c.mu.Lock()
			c.loss = 0
			c.mu.Unlock()
			time.Sleep(time.Minute)
			last := kv.NodeID(1)
			for id, m := range c.all {
				if m.Topology().Epoch > c.all[last].Topology().Epoch {
					last = id
				}
			}
			for id, m := range c.all {
				if err := m.FetchTopology(t.Context(), last); id != last && err != nil {
					t.Error(err)
				}
				if m.Topology().Epoch != c.all[last].Topology().Epoch {
					t.Errorf("node %d is in epoch %d", id, m.Topology().Epoch)
				}
			}
			var joined []kv.NodeID
			for _, n := range c.all[last].Topology().Nodes {
				if n.ID >= 100 {
					joined = append(joined, n.ID)
				}
			}
			for _, id := range done {
				if !slices.Contains(joined, id) {
					t.Errorf("seed %d: the acknowledged join of node %d is missing", seed, id)
				}
			}
			for _, id := range joined {
				if !slices.Contains(done, id) && !slices.Contains(inDoubt, id) {
					t.Errorf("seed %d: the failed join of node %d was committed", seed, id)
				}
			}
			all += len(done)
			if len(done) < 10 { // proposers must make progress despite contention
				t.Errorf("seed %d: only %d of 20 changes were decided, %d in doubt", seed, len(done), len(inDoubt))
			}
		})
	}
	if all < 150 {
		t.Errorf("only %d of 200 changes were decided", all)
	}
}

func joinNode(t *testing.T, m *manager.Manager, id kv.NodeID, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	_, err := m.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		return t.Join(topology.Node{ID: id, Weight: 1})
	})
	return err
}

// A change fails without a majority of the managers. It succeeds with one, also after a full
// restart.
func TestMajorityDecides(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLossyCluster(t, 1, 3)
		defer c.close()
		c.setIsolated(2, true)
		c.setIsolated(3, true)
		before := c.all[1].Topology().Epoch
		err := joinNode(t, c.all[1], 50, 5*time.Second)
		if err == nil || errors.Is(err, manager.ErrInDoubt) {
			t.Errorf("alone: %v", err)
		}
		if e := c.all[1].Topology().Epoch; e != before {
			t.Errorf("epoch %d after %d", e, before)
		}
		c.setIsolated(2, false)
		if err := joinNode(t, c.all[1], 50, 5*time.Second); err != nil {
			t.Errorf("two of three: %v", err)
		}
		c.setIsolated(3, false)
		c.close()
		for id := kv.NodeID(1); id <= 3; id++ {
			c.startNode(id, topology.Topology{})
		}
		if err := joinNode(t, c.all[3], 51, 5*time.Second); err != nil {
			t.Errorf("after a restart, at a node that missed a change: %v", err)
		}
		top := c.all[3].Topology()
		for _, id := range []kv.NodeID{50, 51} {
			if _, ok := top.Node(id); !ok {
				t.Errorf("node %d is missing", id)
			}
		}
	})
}

// Changing the set of managers is an ordinary topology change.
func TestManagersChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLossyCluster(t, 1, 4)
		defer c.close()
		dead := c.all[1].Topology().Managers[0]
		c.setIsolated(dead, true)
		other := c.all[1].Topology().Managers[1]
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		top, err := c.all[other].ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) { return t.ElectManagers(dead), nil })
		if err != nil {
			t.Fatal(err)
		}
		if slices.Contains(top.Managers, dead) || len(top.Managers) != 3 {
			t.Errorf("managers %v", top.Managers)
		}
		// A second manager may fail once the others have received the change.
		time.Sleep(time.Second)
		c.setIsolated(other, true)
		for _, id := range top.Managers {
			if id == other {
				continue
			}
			if err := joinNode(t, c.all[id], 60, 10*time.Second); err != nil {
				t.Error(err)
			}
			break
		}
	})
}

func TestAbandonedProposalIsFinished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLossyCluster(t, 3, 3)
		defer c.close()
		c.loss = 0.6
		for i := range kv.NodeID(30) {
			_ = joinNode(t, c.all[1+i%3], 200+i, 300*time.Millisecond) // most of them fail halfway
		}
		c.mu.Lock()
		c.loss = 0
		c.mu.Unlock()
		time.Sleep(10 * time.Second)
		for range 3 { // finishing a proposal may leave it pending on another node
			for _, m := range c.all {
				if m.HasPendingProposal() {
					if err := m.FinishProposal(t.Context()); err != nil {
						t.Error(err)
					}
				}
			}
			time.Sleep(time.Second) // wait for the accepts and announcements in flight
		}
		for id, m := range c.all {
			if m.HasPendingProposal() {
				t.Errorf("node %d still has a pending proposal", id)
			}
		}
	})
}

func FuzzServe(f *testing.F) {
	f.Add([]byte(`{"do":"prepare","epoch":2,"ballot":{"counter":1,"node":1}}`))
	f.Add([]byte(`{"do":"accept","epoch":2,"ballot":{"counter":1,"node":1},"value":"AQID"}`))
	f.Add([]byte(`{"do":"tell","news":{"steps":["AgEA","AgEAAAAA"]}}`))
	f.Add([]byte(`{"do":"tell","news":{"whole":"eyJlcG9jaCI6OSwibm9kZXMiOltdfQ=="}}`))
	f.Add([]byte(`{"do":"tell","news":{"steps":[]},"pass":[1,2]}`))
	f.Add([]byte(`{"do":"fetch"}`))
	cfg := testConfig(&memFile{})
	cfg.Call = failCall
	m, err := managertest.Open(cfg, initialTopology)
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		m.Serve(7, b)
		if top := m.Topology(); top == nil || top.Route(0) == nil {
			t.Error("the topology is corrupt")
		}
	})
}

// Close may race with a change. A closed manager commits nothing.
func TestChangeDuringClose(t *testing.T) {
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			c := newLossyCluster(t, seed, 3)
			defer c.close()
			var wg sync.WaitGroup
			wg.Go(func() { _ = joinNode(t, c.all[1], 50, 5*time.Second) }) // may finish before Close
			if seed%2 == 0 {
				runtime.Gosched()
			}
			if err := c.all[1].Close(); err != nil {
				t.Error(err)
			}
			wg.Wait()
			if err := joinNode(t, c.all[1], 51, 5*time.Second); err == nil {
				t.Error("a closed manager has changed the topology")
			}
		})
	}
}
