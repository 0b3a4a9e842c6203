package recovery

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
	"unkai/internal/test/peertest"
)

// Each row changes one fact about a healthy node, and states how its report changes.
func TestReportDescribesNode(t *testing.T) {
	top, req, inv := newTopology(t, afterRestore), requestOf(4, 1), new(disaster.Inventory)
	pending := func(r *report) { r.Request, r.Number = req, 4 }
	restoring := func(r *report) { r.Restoring, r.CanCancel = true, false }
	for name, c := range map[string]struct {
		state  state
		status StoreStatus
		setup  func(*testNode)
		change func(*report)
	}{
		"healthy": {change: func(*report) {}},
		"damaged": {
			state:  state{Corrupt: topology.BucketSet{1}},
			status: StoreStatus{Condition: disaster.Damaged, Reason: "why", Corrupt: topology.BucketSet{2}},
			change: func(r *report) {
				r.Preview.Condition, r.Preview.Corrupt, r.Reason = disaster.Damaged, topology.BucketSet{3}, "why"
			},
		},
		"memory": {
			status: StoreStatus{IsMemory: true}, change: func(r *report) { r.IsMemory, r.CanCancel = true, false },
		},
		"starting": {status: StoreStatus{IsUnchecked: true}, change: func(r *report) { r.Starting = true }},
		"recovering": {
			state: state{Request: req, Inventory: inv}, status: StoreStatus{IsUnchecked: true}, change: pending,
		},
		"damaged after its inventory": {
			state: state{Request: req, Inventory: inv}, status: StoreStatus{Reason: "why"},
			change: func(r *report) { pending(r); r.Reason, r.NeedsNewRequest = "why", true },
		},
		"cancelled": {state: state{Cancelled: req}, change: func(r *report) { r.Number = 4 }},
		"restoring": {
			state: state{WasUnchanged: true}, status: StoreStatus{IsUnchecked: true},
			setup: (*testNode).restartRestored, change: restoring,
		},
		"restoring unchanged files": {
			setup:  func(n *testNode) { n.cfg.Unchanged = true; n.restartRestored() },
			change: func(r *report) { restoring(r); r.Unchanged = true },
		},
		"restored unchanged files": {state: state{WasUnchanged: true}, change: func(r *report) { r.Unchanged = true }},
		"quarantined": {
			setup:  func(n *testNode) { n.members.isQuarantined = true },
			change: func(r *report) { r.Quarantined = true },
		},
		"connected": {
			setup: func(n *testNode) { n.addPeers(1, 3) }, change: func(r *report) { r.Reachable = []kv.NodeID{3} },
		},
		"relayed announcement": {
			setup: func(n *testNode) {
				n.members.unheard, n.members.book[3] = 3, datadir.Address{AnnouncedAt: 10}
				n.restart()
				n.members.book[3] = datadir.Address{Peer: peerAddress(3)}
			},
			change: func(r *report) { r.HeardAt[3] = 10 },
		},
		"not a member yet": {
			setup: func(n *testNode) { n.members.top = nil }, change: func(r *report) { r.Number = 0 },
		},
	} {
		n := newNode(t, 1, top, c.state).saveTopology()
		want := report{
			Preview: disaster.Inventory{Node: 1, SeenAt: map[kv.NodeID]int64{1: 0, 2: 0, 3: 0}},
			Address: peerAddress(1), Number: 2, CanCancel: true, HeardAt: map[kv.NodeID]int64{},
			Book: n.members.Addresses(), Contacts: []string{"sender"},
		}
		c.change(&want)
		n.status = c.status
		if c.setup != nil {
			c.setup(n)
		}
		got, err := n.handleSurvey(2, "sender")
		must(t, err)
		got.Preview.Topology = nil
		if !reflect.DeepEqual(*got, want) {
			t.Errorf("%s:\ngot  %+v\nwant %+v", name, *got, want)
		}
	}
}

// A survey dials each address that a report reveals once, and keeps the reports of the members.
func TestSurveyFollowsAddresses(t *testing.T) {
	move := func(n *testNode, id kv.NodeID, addr string) {
		delete(n.network.listeners, peerAddress(id))
		n.network.listeners[addr], n.peers[id].report.Address = fetchedReport{id: id}, addr
	}
	for name, c := range map[string]struct {
		setup func(*testNode)
		want  string // The nodes with a report, those with a failure, and the dialed addresses
	}{
		"known addresses": {func(*testNode) {}, "[1 2 3] [] address2,address3"},
		"down":            {func(n *testNode) { move(n, 3, "unknown") }, "[1 2] [] address2,address3"},
		"old release":     {func(n *testNode) { n.peers[3].report = nil }, "[1 2] [3] address2,address3"},
		"not connected":   {func(n *testNode) { n.network.failingCalls.Store(5) }, "[1 2 3] [] address2,address3"},
		"no response":     {func(n *testNode) { n.peers[3].link.LoseReply = true }, "[1 2] [3] address2,address3"},
		"seeds": {func(n *testNode) {
			n.cfg.Join = []string{peerAddress(1), peerAddress(4)}
			n.addPeers(4)
		}, "[1 2 3] [] address2,address3,address4"},
		"contact": {func(n *testNode) {
			move(n, 3, "new")
			n.peers[2].report.Contacts = []string{"new"}
		}, "[1 2 3] [] address2,address3,new"},
		"host name": {func(n *testNode) {
			move(n, 3, "host")
			n.peers[2].report.Book = map[kv.NodeID]datadir.Address{1: {Peer: "old"}, 3: {HostPort: "host"}}
		}, "[1 2 3] [] address2,address3,host"},
	} {
		runInBubble(t, name, func(t *testing.T) {
			n := newNode(t, 1, newTopology(t), state{}).saveTopology().addPeers(2, 3)
			c.setup(n)
			start := time.Now()
			s, err := n.runSurvey(t.Context())
			must(t, err)
			got := fmt.Sprintf("%d %d %s",
				slices.Sorted(maps.Keys(s.reports)), slices.Sorted(maps.Keys(s.failures)), n.network.takeDialed())
			if took := time.Since(start); got != c.want || (took >= surveyTimeout) != n.peers[3].link.LoseReply {
				t.Errorf("got %s after %v, want %s", got, took, c.want)
			}
		})
	}
}

func TestSurveyFails(t *testing.T) {
	top := newTopology(t)
	_, err := newNode(t, 4, top, state{}).saveTopology().addPeers(2).runSurvey(t.Context())
	checkError(t, err, "not a member; run the command at the node with the peer address address2")
	n := newNode(t, 1, top, state{})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = n.runSurvey(ctx)
	checkError(t, err, "context canceled")
	corruptFile(t, sharedDir.TopologyFile())
	_, err = n.runSurvey(t.Context())
	checkError(t, err, "corrupt")
}

// A plan waits for a node that has not checked its store, but not beyond its own timeout or the caller's.
func TestSurveyWaitsForStartingNode(t *testing.T) {
	for name, c := range map[string]struct {
		startup, timeout, want time.Duration
		wantErr                string
	}{
		"starts":         {time.Second, time.Hour, time.Second, ""},
		"hangs":          {time.Hour, 2 * time.Hour, startTimeout, "still opening its store"},
		"caller gave up": {time.Hour, time.Second + pollInterval/2, time.Second, "still opening its store"},
	} {
		runInBubble(t, name, func(t *testing.T) {
			n, start := newNode(t, 1, newTopology(t), state{}).saveTopology(), time.Now()
			n.cfg.StoreStatus = func() StoreStatus { return StoreStatus{IsUnchecked: time.Since(start) < c.startup} }
			ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
			defer cancel()
			_, err := n.surveyStartedNodes(ctx)
			checkError(t, err, c.wantErr)
			if took := time.Since(start); took < c.want || took > c.want+pollInterval {
				t.Errorf("the survey took %v, want %v", took, c.want)
			}
		})
	}
}

// Each row has the report of node 2, and states how the request differs from that of two healthy nodes.
func TestNewRequest(t *testing.T) {
	top := newTopology(t)
	old := edited(requestOf(3, 2), func(r *disaster.Request) { r.Outdated = []kv.NodeID{1} })
	const seenAt = 10 // When node 1 last saw node 2
	current, stale := disaster.Inventory{AliveAt: seenAt}, disaster.Inventory{AliveAt: seenAt - 1}
	for name, c := range map[string]struct {
		report report
		change func(*disaster.Request)
	}{
		"healthy":     {report{Preview: stale, CanCancel: true}, func(*disaster.Request) {}},
		"old release": {report{Preview: current}, func(r *disaster.Request) { r.Cancellable = false }},
		"quarantined": {report{Preview: current, CanCancel: true, Quarantined: true}, func(*disaster.Request) {}},
		"outdated": {
			report{Preview: stale, CanCancel: true, Quarantined: true},
			func(r *disaster.Request) { r.Outdated = []kv.NodeID{2} },
		},
		"restoring": {report{CanCancel: true, Restoring: true}, func(r *disaster.Request) { r.Restored = true }},
		"restoring unchanged files": {
			report{Preview: current, CanCancel: true, Restoring: true, Unchanged: true},
			func(r *disaster.Request) { r.Restored, r.Unchanged = true, true },
		},
		"restoring a volume snapshot": {
			report{Preview: stale, CanCancel: true, Restoring: true, Unchanged: true},
			func(r *disaster.Request) { r.Restored = true },
		},
		"restored unchanged files": {
			report{Preview: stale, CanCancel: true, Unchanged: true}, func(r *disaster.Request) { r.Unchanged = true },
		},
		"unfinished request": {
			report{Preview: stale, CanCancel: true, Quarantined: true, Request: old, Number: 3},
			func(r *disaster.Request) {
				r.Number, r.Cancellable, r.Replaces, r.Outdated = 4, false, []uint64{old.ID}, []kv.NodeID{1, 2}
			},
		},
	} {
		c.report.Address = peerAddress(2)
		s := &survey{top: top, reports: map[kv.NodeID]*report{2: &c.report, 1: {
			Address: peerAddress(1), CanCancel: true, Unchanged: true,
			Book: map[kv.NodeID]datadir.Address{2: {AnnouncedAt: seenAt}},
		}}}
		want := requestOf(1, 1, 2)
		want.ID, want.StartedAt, want.Cancellable = 1001, 5, true
		c.change(want)
		n := newNode(t, 1, top, state{})
		for range 50 { // The order of the reports is random, and must not matter.
			if got := n.newRequest(s); !reflect.DeepEqual(got, want) {
				t.Fatalf("%s: got %+v, want %+v", name, got, want)
			}
		}
	}
}

func TestLatestRequestIgnoresOrderOfReports(t *testing.T) {
	s := survey{reports: map[kv.NodeID]*report{1: {}}}
	for id := 2; id < 8; id++ {
		s.reports[kv.NodeID(id)] = &report{Request: requestOf(id % 5)}
	}
	for range 50 {
		if got := s.latestRequest(); got.Number != 4 {
			t.Fatalf("got %+v", got)
		}
	}
}

// A node announces its address to the reachable members, which pass it on in their reports.
func TestAnnouncedAddressBecomesContact(t *testing.T) {
	top := newTopology(t)
	n, other := newNode(t, 1, top, state{}), newNode(t, 2, top, state{})
	n.network.Nodes[2] = &peertest.Node{Serve: other.cfg.RPC.Serve}
	n.AnnounceAddress(t.Context())
	r, err := surveyMethod.Call(t.Context(), other.saveTopology().cfg.RPC, 2, peerAddress(2))
	must(t, err)
	if !slices.Equal(r.Contacts, []string{peerAddress(1), peerAddress(2)}) {
		t.Errorf("the contacts are %q", r.Contacts)
	}
}

func TestContactsAreBoundedAndSafeForConcurrentUse(t *testing.T) {
	var c contacts
	var wg sync.WaitGroup
	wg.Go(func() { c.get(1) })
	wg.Go(func() { c.list() })
	for id := range kv.NodeID(maxContacts) {
		c.add(id, "address")
	}
	wg.Wait()
	full := len(c.list())
	c.add(maxContacts, "last")
	if full != maxContacts || len(c.list()) > maxContacts || c.get(maxContacts) != "last" {
		t.Errorf("%d contacts became %d", full, len(c.list()))
	}
}
