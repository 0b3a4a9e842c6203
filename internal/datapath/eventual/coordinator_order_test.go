package eventual

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
)

// Nodes learn of a new home zone at different times, and writes replicate with a delay. A read at
// either coordinator must still return the other's last write.
func TestReadsAreFreshWhileTheHomeChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newCluster(t, 3, 1, 1), []byte("key")
		b := c.top.Space().Bucket(c.top.Space().Hash(key))
		route := c.top.Route(b)
		previous, home := c.nodes[route.Members[0]-1], c.nodes[route.Members[2]-1]
		c.top.Nodes[home.id-1].Zone = "home"
		next, err := c.top.UpdateNamespace([]byte("k"), topology.NamespaceUpdate{Home: new("home")}, now())
		if err == nil {
			err = next.Seal()
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range c.nodes {
			n.latency = 30 * time.Millisecond
			n.OnBucketEqual(b, route.Epoch, n.Timestamp(), true)
		}
		checkFresh := func(value string, writer, reader *node) (writeTime time.Duration) {
			t.Helper()
			start := time.Now()
			writer.Do(&kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: key, Value: []byte(value)}}})
			writeTime = time.Since(start)
			get := kv.Batch{Ops: []kv.Op{{Key: key}}}
			if reader.Do(&get); string(get.Results[0].Item.Value) != value {
				t.Errorf("read %q after a write of %q", get.Results[0].Item.Value, value)
			}
			time.Sleep(time.Second)
			return writeTime
		}
		useNext := func(n *node) {
			n.cfg.Topology = func() *topology.View { return &next.View }
			n.observeOrder(&next.View)
		}
		useNext(home)
		checkFresh("at the new coordinator", home, previous)
		checkFresh("at the previous coordinator", previous, home)

		useNext(previous)
		time.Sleep(orderTransition)
		for _, n := range []*node{previous, home} {
			if n.endTransitionIfDue(); n.NeedsComparison(b) != (n == home) {
				t.Errorf("node %v: NeedsComparison is %t", n.id, n != home)
			}
			n.OnBucketEqual(b, route.Epoch, n.Timestamp(), true)
		}
		if d := checkFresh("after the transition", home, previous); d != 0 {
			t.Errorf("a write in the home zone took %v", d)
		}
		checkFresh("from a router with the old topology", previous, home)
	})
}

// An operation skips the fetch only with R=1, at a replica that has all writes. For a local key, that is any replica
// whose store works. Otherwise it is the first fast coordinator of a verified bucket, outside a transition.
func TestOperationSkipsFetchOnlyIfLocalRecordSuffices(t *testing.T) {
	nothing := func(*scenario) {}
	for name, tc := range map[string]struct {
		position                 int
		before, afterComparison  func(*scenario)
		wantShared, wantLocalKey bool
	}{
		"first replica":  {0, nothing, nothing, true, true},
		"second replica": {1, nothing, nothing, false, true},
		"failover":       {1, func(s *scenario) { s.setState(0, nodestate.Down) }, nothing, true, true},
		"home zone":      {2, func(s *scenario) { s.install(s.withHome(2)) }, nothing, true, true},
		"stand-in":       {3, func(s *scenario) { s.play(3, down, down, down) }, nothing, false, false},
		"slow and alone": {0, func(s *scenario) {
			s.play(0, down, down)
			s.setState(0, nodestate.Slow)
		}, nothing, false, true},
		"R=2": {0, func(s *scenario) {
			s.install(s.withSettings(topology.NamespaceUpdate{R: 2}))
		}, nothing, false, false},
		"disruption": {0, nothing, func(s *scenario) { s.self.watch.disruptions.Add(1) }, false, true},
		"slow node": {0, nothing, func(s *scenario) {
			s.self.cfg.SlowDisruptions = func() uint32 { return 1 }
		}, false, true},
		"missed write": {0, nothing, (*scenario).missWrite, false, false},
		"new epoch":    {0, nothing, func(s *scenario) { s.install(s.withNewEpoch()) }, false, true},
		"transition":   {0, nothing, func(s *scenario) { s.top = s.withHome(0) }, false, true},
	} {
		for isLocal, want := range map[bool]bool{false: tc.wantShared, true: tc.wantLocalKey} {
			runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
				s.install(s.withSettings(topology.NamespaceUpdate{Local: &isLocal}))
				s.play(tc.position)
				tc.before(s)
				s.trust()
				tc.afterComparison(s)
				before := s.self.Stats().PeerReads
				if res, _ := s.run(kv.Op{}); res.Err != nil || (s.self.Stats().PeerReads == before) != want {
					t.Errorf("%s, local: %t: got %+v; want no fetch: %t", name, isLocal, res, want)
				}
			})
		}
	}
}

// A transition starts only if a newer topology may have changed the coordinators of always-writable keys.
func TestWhichChangesStartTransition(t *testing.T) {
	n := newCluster(t, 3, 1, 1).nodes[0]
	type settings struct {
		isStrong, isLocal  bool
		prefix, home, zone string
	}
	newView := func(epoch kv.Epoch, s settings) *topology.View {
		ns := topology.Namespace{Prefix: []byte("k" + s.prefix), R: 1, W: map[bool]int{false: 1, true: 3}[s.isStrong]}
		ns.Home, ns.Local = s.home, s.isLocal
		top := &topology.View{Epoch: epoch}
		top.N, top.Namespaces, top.Nodes = 3, []topology.Namespace{ns}, []topology.Node{{ID: 1, Zone: s.zone}}
		top.Namespaces = append(top.Namespaces, topology.Namespace{Prefix: []byte("z"), R: 1, W: 1})
		return top
	}
	for _, tc := range []struct {
		from, to settings
		want     bool
	}{
		{settings{}, settings{prefix: "a", zone: "a"}, false},
		{settings{}, settings{home: "a"}, true},
		{settings{}, settings{isLocal: true}, true},
		{settings{home: "a"}, settings{home: "a"}, false},
		{settings{home: "a"}, settings{home: "b"}, true},
		{settings{home: "a"}, settings{home: "a", zone: "a"}, true},
		{settings{isLocal: true}, settings{isLocal: true, zone: "a"}, true},
		{settings{isStrong: true}, settings{isStrong: true, home: "a"}, false},
	} {
		for epoch := kv.Epoch(4); epoch <= 6; epoch++ {
			n.order.current.Store(newCoordinatorOrder(newView(5, tc.from)))
			n.order.inTransition.Store(false)
			order := n.observeOrder(newView(epoch, tc.to))
			if got := n.order.inTransition.Load(); got != (tc.want && epoch > 5) || order.epoch != max(epoch, 5) {
				t.Errorf("%+v in epoch %d: got %t and the order of epoch %d", tc, epoch, got, order.epoch)
			}
		}
	}
}

// A node needs its own comparison only if that lets it skip the fetches of a home zone's keys.
func TestNeedsComparison(t *testing.T) {
	for name, tc := range map[string]struct {
		update  topology.NamespaceUpdate
		prepare func(*scenario)
		want    bool
	}{
		"home coordinator": {prepare: func(*scenario) {}, want: true},
		"other replica":    {prepare: func(s *scenario) { s.play(1) }},
		"verified bucket":  {prepare: (*scenario).trust},
		"transition":       {prepare: func(s *scenario) { s.self.order.inTransition.Store(true) }},
		"no home":          {topology.NamespaceUpdate{Home: new("")}, func(s *scenario) { s.play(0) }, false},
		"local keys":       {topology.NamespaceUpdate{Local: new(true)}, func(*scenario) {}, false},
		"R=2":              {topology.NamespaceUpdate{R: 2}, func(*scenario) {}, false},
	} {
		runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
			s.install(s.withHome(2))
			s.install(s.withSettings(tc.update))
			s.play(2)
			if tc.prepare(s); s.self.NeedsComparison(s.bucket) != tc.want {
				t.Errorf("%s: got %t", name, !tc.want)
			}
		})
	}
}
