package recovery

import (
	"bytes"
	"reflect"
	"slices"
	"testing"

	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/store/datadir"
)

// A restoring node has its own handshake ID and fences no node.
func TestRestoringNodeStaysApartFromCluster(t *testing.T) {
	cluster := newTopology(t, afterRestore)
	single := topology.New(clusterID, numBuckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	restore := edited(requestOf(3, 1), func(r *disaster.Request) { r.Restored = true })
	for name, c := range map[string]struct {
		top               *topology.Topology
		pending           *disaster.Request
		hasFlag, isMemory bool
		join              []string
		want              bool
	}{
		"no flag":                   {top: cluster},
		"flag":                      {top: cluster, hasFlag: true, want: true},
		"no cluster":                {hasFlag: true},
		"pending restore":           {top: cluster, pending: restore, want: true},
		"pending recovery":          {top: cluster, pending: requestOf(3, 1), hasFlag: true},
		"memory store":              {top: cluster, hasFlag: true, isMemory: true, want: true},
		"single disk store":         {top: &single, hasFlag: true, want: true},
		"single memory store":       {top: &single, hasFlag: true, isMemory: true},
		"single memory store, seed": {top: &single, hasFlag: true, isMemory: true, join: []string{"seed"}, want: true},
	} {
		n := newNode(t, 1, c.top, state{Request: c.pending})
		n.cfg.Restored, n.cfg.Join, n.status.IsMemory = c.hasFlag, c.join, c.isMemory
		n.restart()
		if n.IsRestoring() != c.want || n.Pending() != c.pending {
			t.Errorf("%s: restoring is %t, and the request is %v", name, n.IsRestoring(), n.Pending())
		}
		var wantID uint64
		var member, awaited peer.Lineage
		switch {
		case c.want:
			wantID = c.top.RestoreID()
		case c.top == cluster:
			wantID, member = cluster.Recovery.ID, peer.Lineage{Fenced: []uint64{clusterID}}
			awaited = peer.Lineage{Fenced: member.Fenced, Alias: cluster.RestoreID()}
		case c.top != nil:
			wantID = clusterID
		}
		if n.HandshakeID() != wantID {
			t.Errorf("%s: the handshake ID is %d, want %d", name, n.HandshakeID(), wantID)
		}
		if !reflect.DeepEqual(n.Lineage(2, false), member) || !reflect.DeepEqual(n.Lineage(3, false), awaited) {
			t.Errorf("%s: the lineage is %+v, and %+v for an awaited node", name, n.Lineage(2, false),
				n.Lineage(3, false))
		}
	}
}

// A handshake with another cluster ID stops a node only if it shows what has happened to the node's own cluster.
func TestOnMismatch(t *testing.T) {
	top := newTopology(t)
	fencing := &peer.Mismatch{Node: 2, Cluster: 99, Fenced: []uint64{clusterID}, IsMember: true}
	stranger := edited(fencing, func(m *peer.Mismatch) { m.IsMember = false })
	awaiting := edited(fencing, func(m *peer.Mismatch) { m.Alias = top.RestoreID() })
	unrelated := &peer.Mismatch{Node: 2, Cluster: 99, IsMember: true}
	running := &peer.Mismatch{Node: 2, Cluster: clusterID, IsMember: true}
	req := edited(requestOf(1, 1, 2), func(r *disaster.Request) { r.Restored = true })
	committed := &peer.Mismatch{Node: 2, Cluster: req.ID}
	merged := state{Request: req, Outcome: &outcome{Request: req}}
	restore, breakJournal := (*testNode).restartRestored, (*testNode).breakJournal
	move := func(n *testNode) { n.cfg.Address = func() string { return "elsewhere" } }
	for name, c := range map[string]struct {
		mismatch *peer.Mismatch
		state    state
		setups   []func(*testNode)
		want     string
	}{
		"fenced":                  {mismatch: fencing, want: isFenced},
		"fenced at a new address": {fencing, state{}, []func(*testNode){move}, isFenced},
		"fenced with --restored":  {fencing, state{}, []func(*testNode){restore}, isFenced},
		"fenced by a survivor":    {mismatch: fencing, state: merged, want: isFenced},
		"fenced, journal fails":   {fencing, state{}, []func(*testNode){breakJournal}, fails},
		"no topology": {
			fencing, state{}, []func(*testNode){func(n *testNode) { n.members.top = nil }}, "",
		},
		"a copy of the cluster":     {mismatch: stranger},
		"this node is a copy":       {fencing, state{}, []func(*testNode){move, restore}, ""},
		"another cluster":           {mismatch: unrelated},
		"a lost node":               {mismatch: fencing, state: state{Request: requestOf(1, 1, 3)}},
		"committed":                 {mismatch: committed, state: merged, want: restarts},
		"committed, journal fails":  {committed, merged, []func(*testNode){breakJournal}, fails},
		"running cluster":           {mismatch: running},
		"running, --restored":       {running, state{}, []func(*testNode){restore}, restarts},
		"running, during a restore": {mismatch: running, state: state{Request: req}},
		"awaited":                   {mismatch: awaiting, want: restartsRestored},
		"awaited during a recovery": {mismatch: awaiting, state: state{Request: req}, want: isFenced},
	} {
		c.state.Condition, c.state.Corrupt = disaster.Damaged, topology.BucketSet{1}
		n := newNode(t, 1, top, c.state)
		for _, setup := range c.setups {
			setup(n)
		}
		for range 2 { // The second handshake finds the node interrupted.
			n.OnMismatch(*c.mismatch)
		}
		want := c.state
		want.Committed = c.mismatch == committed && c.want == restarts
		if c.want == isFenced {
			want = state{Condition: want.Condition, Corrupt: want.Corrupt, Fenced: true}
		}
		if n.interruptions() != c.want || !reflect.DeepEqual(n.journal(), want) {
			t.Errorf("%s: got %q and %+v, want %q and %+v", name, n.interruptions(), n.journal(), c.want, want)
		}
	}
}

// An inventory has the directory's topology, ballots and announcements. It is never based on an unreadable file.
func TestDescribeDirectory(t *testing.T) {
	top := newTopology(t)
	n := newNode(t, 1, top, state{Condition: disaster.Outdated, Corrupt: topology.BucketSet{2}}).saveTopology()
	n.members.book = map[kv.NodeID]datadir.Address{1: {AnnouncedAt: 10}, 2: {AnnouncedAt: 20}}
	inv, err := n.describeDirectory()
	must(t, err)
	hasJournal := inv.Condition == disaster.Outdated && slices.Equal(inv.Corrupt, topology.BucketSet{2})
	if !hasJournal || !bytes.Equal(inv.Topology, top.Encode()) || inv.AliveAt != 10 || inv.SeenAt[2] != 20 {
		t.Errorf("got %+v", inv)
	}
	inv, err = newNode(t, 1, nil, state{}).saveTopology().describeDirectory()
	if err != nil || inv.Condition != disaster.Empty || inv.Topology != nil {
		t.Errorf("without a topology: got %+v, %v", inv, err)
	}
	corruptFile(t, sharedDir.TopologyFile())
	_, err = n.describeDirectory()
	checkError(t, err, "corrupt")
}
