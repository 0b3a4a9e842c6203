package eventual

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
)

// While all keys are strong, WatchPeers wakes up rarely. It assumes a failover when that ends.
func TestWatchIsIdleWithoutEventualKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		n, allStrong := c.nodes[0], topology.New(42, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		var top atomic.Pointer[topology.Topology]
		var wakeups atomic.Int32
		top.Store(c.top)
		n.cfg.Topology = func() *topology.View {
			wakeups.Add(1)
			return &top.Load().View
		}
		go n.WatchPeers(t.Context())
		observe := func(current *topology.Topology) (int32, uint32) {
			top.Store(current)
			wakeups.Store(0)
			before := n.disruptionCount()
			synctest.Sleep(10 * time.Second)
			return wakeups.Load(), n.disruptionCount() - before
		}
		observe(c.top) // The first observation of the nodes is a disruption
		if woke, disruptions := observe(&allStrong); woke != 10 || disruptions != 0 {
			t.Errorf("strong keys: got %d wakeups and %d disruptions, want 10 and 0", woke, disruptions)
		}
		if woke, disruptions := observe(c.top); woke != 200 || disruptions != 1 {
			t.Errorf("always-writable keys: got %d wakeups and %d disruptions, want 200 and 1", woke, disruptions)
		}
	})
}

// WatchPeers invalidates the comparisons once after each event that may hide a failover, and after no other.
func TestWatchCountsDisruptions(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		var pause atomic.Int64
		view, rezoned := s.self.cfg.Topology, s.withHome(1)
		s.self.cfg.Topology = func() *topology.View {
			time.Sleep(time.Duration(pause.Swap(0)))
			return view()
		}
		go s.self.WatchPeers(t.Context())
		time.Sleep(time.Second + watchInterval/2)
		for _, step := range []struct {
			name     string
			event    func()
			duration time.Duration
			want     uint32
		}{
			{"nothing", func() {}, time.Second, 0},
			{"short pause", func() { pause.Store(int64(pauseThreshold)) }, time.Second, 0},
			{"long pause", func() { pause.Store(int64(pauseThreshold + watchInterval)) }, time.Second, 1},
			{"node down", func() { s.setState(1, nodestate.Down) }, time.Second, 1},
			{"node up", func() { s.setState(1, nodestate.Healthy) }, time.Second, 1},
			{"start of a transition", func() { s.self.ownTop.Store(rezoned) }, orderTransition, 0},
			{"its end", func() {}, watchInterval, 1},
			{"nothing", func() {}, 2 * orderTransition, 0},
		} {
			before := s.self.disruptionCount()
			step.event()
			time.Sleep(step.duration)
			if got := s.self.disruptionCount() - before; got != step.want {
				t.Errorf("%s: got %d disruptions, want %d", step.name, got, step.want)
			}
		}
		if s.self.order.inTransition.Load() {
			t.Error("the transition has not ended")
		}
	})
}

// The timeout follows the farthest reachable node.
func TestWatchMeasuresDistance(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		strong := *s.top // The watch then wakes up rarely
		strong.Namespaces = nil
		s.top = &strong
		s.self.cfg.RoundTrip = func(id kv.NodeID) time.Duration {
			return map[kv.NodeID]time.Duration{s.at[1].id: 10 * ms, s.at[2].id: 30 * ms}[id]
		}
		go s.self.WatchPeers(t.Context())
		for i, step := range []struct {
			state     nodestate.State
			roundTrip time.Duration
		}{{nodestate.Down, 10 * ms}, {nodestate.Healthy, 30 * ms}, {nodestate.Slow, 30 * ms}} {
			s.setState(2, step.state)
			time.Sleep(2 * idleWatchInterval)
			timeout := s.self.peerTimeout()
			if timeout != peerGrace+step.roundTrip {
				t.Errorf("step %d: the timeout is %v", i, timeout)
			}
		}
	})
}
