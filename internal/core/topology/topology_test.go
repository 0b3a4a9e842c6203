package topology_test

import (
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/topologytest"
)

func newSingleNode(t *testing.T, n, r, w int) topology.Topology {
	t.Helper()
	top := topology.New(1, 16, n, r, w, topology.Node{ID: 10, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	return top
}

// growCluster joins and attaches the nodes and completes their migrations.
func growCluster(t *testing.T, top topology.Topology, ids ...kv.NodeID) topology.Topology {
	t.Helper()
	for _, id := range ids {
		var err error
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	top, err := top.Attach(ids...)
	if err != nil {
		t.Fatal(err)
	}
	top = top.AdvanceMigrations(allBuckets(top), nil, 1<<16, nil)
	top = top.AdvanceMigrations(nil, allBuckets(top), 1<<16, nil)
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	return top
}

func allBuckets(top topology.Topology) (b []kv.Bucket) {
	for i := range top.Buckets {
		b = append(b, kv.Bucket(i))
	}
	return b
}

func TestQuorumGrowsWithTheCluster(t *testing.T) {
	top := newSingleNode(t, 5, 3, 3)
	for i, want := range [][3]int{{1, 1, 1}, {2, 2, 2}, {3, 2, 2}, {4, 3, 3}, {5, 3, 3}, {5, 3, 3}} {
		if i > 0 {
			top = growCluster(t, top, kv.NodeID(10+i))
		}
		n, r, w := top.Quorum()
		if got := [3]int{n, r, w}; got != want {
			t.Errorf("%d nodes: %v, want %v", i+1, got, want)
		}
		if r+w <= n || 2*w <= n {
			t.Errorf("%d nodes: %d:%d:%d is not strong", i+1, n, r, w)
		}
		route := top.Route(3)
		if len(route.Members) != n || route.Write.Current.Required != w || route.Prepare.Current.Required != n-w+1 || route.Joining {
			t.Errorf("%d nodes: %+v", i+1, route)
		}
	}
}

func TestCheckQuorum(t *testing.T) {
	for n := -1; n <= 17; n++ {
		for r := -1; r <= 18; r++ {
			for w := -1; w <= 18; w++ {
				want := n >= 1 && n <= 16 && r >= 1 && w >= 1 && r <= n && w <= n
				if got := topology.CheckQuorum(n, r, w) == nil; got != want {
					t.Errorf("%d:%d:%d: %v", n, r, w, got)
				}
			}
		}
	}
}

func TestFlushHidesEarlierEpochs(t *testing.T) {
	top := newSingleNode(t, 3, 2, 2)
	if top.IsFlushed(nil, top.Epoch) {
		t.Error("a new cluster's first epoch is flushed")
	}
	later := *topologytest.Seal(top.FlushKeys(topology.FlushScope{}, 99))
	next := later.Flush()
	if err := next.Seal(); err != nil {
		t.Fatal(err)
	}
	if next.Epoch != 3 || next.FlushAt != 0 || !next.IsFlushed(nil, 2) || next.IsFlushed(nil, 3) {
		t.Errorf("%+v", next)
	}
	if e := next.Route(0).Epoch; e != 3 {
		t.Errorf("after the flush calls carry epoch %d", e)
	}
}

func TestNewIncarnationHasNewSeatAndNoBuckets(t *testing.T) {
	top := growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12)
	next, err := top.StartNewIncarnation(11)
	if err != nil {
		t.Fatal(err)
	}
	if err := next.Seal(); err != nil {
		t.Fatal(err)
	}
	n, _ := next.Node(11)
	if n.Seat != 4 || n.Incarnation != 2 || n.State != topology.Recognised || next.Epoch != top.Epoch+1 {
		t.Errorf("%+v", n)
	}
	if old, _ := top.Node(11); old.Seat != 2 {
		t.Error("the older topology was changed")
	}
	for b := range next.Buckets {
		r := next.Route(kv.Bucket(b))
		if !slices.Contains(r.Members, 0) || slices.Contains(r.Members, 11) {
			t.Fatalf("bucket %d: %+v", b, r)
		}
	}
	reattached, err := next.Attach(11)
	if err != nil {
		t.Fatal(err)
	}
	if reattached.CountMigrating() != reattached.Buckets {
		t.Errorf("got %d buckets migrating to the new incarnation, want all", reattached.CountMigrating())
	}
	next.MaxSeat = ^kv.Seat(0)
	if _, err := next.StartNewIncarnation(11); err == nil {
		t.Error("a seat was reused")
	}
}

// During a migration, a value needs quorums of both sets unless it predates the migration.
func TestAttachUsesJointQuorums(t *testing.T) {
	top := newSingleNode(t, 3, 2, 2)
	top = growCluster(t, top, 11, 12)
	top, err := top.Join(topology.Node{ID: 13, Weight: 1})
	if err != nil {
		t.Fatal(err)
	}
	if n, _ := top.Node(13); n.State != topology.Recognised || top.CountMigrating() != 0 {
		t.Fatalf("a node that joined is %v, %d buckets move", n.State, top.CountMigrating())
	}
	top, err = top.Attach(13)
	if err != nil {
		t.Fatal(err)
	}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	if _, err := top.Attach(13); !errors.Is(err, topology.ErrMigrating) {
		t.Errorf("a second change at once: %v", err)
	}
	moved := -1
	for b := range top.ReplicaSets {
		if len(top.ReplicaSets[b].Joining) > 0 {
			moved = b
		}
	}
	if moved < 0 {
		t.Fatal("nothing moves to the new node")
	}
	r := top.Route(kv.Bucket(moved))
	n13, _ := top.Node(13)
	if !r.Joining || len(r.Members) != 4 || r.Members[3] != 13 || r.Epoch != top.Epoch {
		t.Fatalf("%+v", r)
	}
	old := top.Epoch - 1
	if !r.IsChosen(old, 0b0011) || r.IsChosen(old, 0b1001) {
		t.Error("an old value must need a quorum of the current set")
	}
	stays := r.Write.Joining.Members & 0b0111
	if r.IsChosen(top.Epoch, 0b0111&^stays|stays&-stays) && stays.Count() < 2 {
		t.Error("a new value was chosen without the joining set")
	}
	if !r.IsChosen(top.Epoch, 0b1111) {
		t.Error("a value on all members is not chosen")
	}
	seats := top.ReplicaSets[moved].Replicas
	if top.IsCopied(kv.Bucket(moved), seats[:1]) || !top.IsCopied(kv.Bucket(moved), seats[1:]) || top.IsCopied(kv.Bucket(moved), []kv.Seat{n13.Seat, seats[0]}) {
		t.Error("IsCopied must require 2 of the 3 current replicas")
	}
	joining := top.ReplicaSets[moved].Joining
	next := top.AdvanceMigrations([]kv.Bucket{kv.Bucket(moved)}, nil, 1<<16, nil)
	if err := next.Seal(); err != nil {
		t.Fatal(err)
	}
	s, r := next.ReplicaSets[moved], next.Route(kv.Bucket(moved))
	if !reflect.DeepEqual(s.Replicas, joining) || s.Joining != nil || !reflect.DeepEqual(s.Leaving, seats) || s.Epoch != next.Epoch || r.Joining || !r.Migrating {
		t.Errorf("after the switch: %+v, %+v", s, r)
	}
	if n := r.Read.Current.Members.Count(); n != len(joining) || r.Members[0] == 0 || r.Write.Joining.Required != 2 || next.CountMigrating() != 1+top.CountMigrating()-1 {
		t.Errorf("reads do not use the new set: %+v", r)
	}
	// One uninformed old replica is not a quorum, but two are.
	if !next.CanRelease(kv.Bucket(moved), seats[1:]) || next.CanRelease(kv.Bucket(moved), seats[:1]) {
		t.Error("CanRelease must require 2 of the 3 old replicas")
	}
	last := next.AdvanceMigrations(nil, []kv.Bucket{kv.Bucket(moved)}, 1<<16, nil)
	if err := last.Seal(); err != nil {
		t.Fatal(err)
	}
	if r := last.Route(kv.Bucket(moved)); r.Migrating || len(r.Members) != 3 || last.CountMigrating() != top.CountMigrating()-1 {
		t.Errorf("after the release: %+v", r)
	}
}

func TestManagers(t *testing.T) {
	top := newSingleNode(t, 3, 2, 2)
	for nodes, want := range map[int]int{2: 1, 3: 3, 4: 3, 5: 5, 8: 5} {
		ids := []kv.NodeID{}
		for i := 1; i < nodes; i++ {
			ids = append(ids, kv.NodeID(10+i))
		}
		if got := len(growCluster(t, top, ids...).Managers); got != want {
			t.Errorf("%d nodes have %d managers", nodes, got)
		}
	}
	four := growCluster(t, top, 11, 12, 13)
	dead := four.Managers[1]
	next := four.ElectManagers(dead)
	if len(next.Managers) != 3 || slices.Contains(next.Managers, dead) {
		t.Errorf("dead manager %v: got managers %v, previously %v", dead, next.Managers, four.Managers)
	}
	if again := next.ElectManagers(); !slices.Equal(again.Managers, next.Managers) {
		t.Error("managers change without a reason")
	}
	if kept := next.ElectManagers(10, 11, 12, 13); len(kept.Managers) != 3 {
		t.Errorf("all nodes are dead: got managers %v, want 3", kept.Managers)
	}
}

func TestManagersSpreadOverZones(t *testing.T) {
	top := newSingleNode(t, 3, 2, 2)
	for i, zone := range []string{"a", "a", "a", "b", "c"} {
		var err error
		if top, err = top.Join(topology.Node{ID: kv.NodeID(10 + i), Weight: 1, Zone: zone}); err != nil {
			t.Fatal(err)
		}
	}
	top, err := top.Attach(11, 13, 14)
	if err != nil {
		t.Fatal(err)
	}
	if want := []kv.NodeID{10, 13, 14}; !slices.Equal(top.Managers, want) {
		t.Errorf("managers %v, want one of each zone: %v", top.Managers, want)
	}
}

func TestJSONRoundTrip(t *testing.T) {
	top := growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12)
	b, err := json.Marshal(top)
	if err != nil {
		t.Fatal(err)
	}
	var decoded topology.Topology
	if err := json.Unmarshal(b, &decoded); err != nil {
		t.Fatal(err)
	}
	if err := decoded.Seal(); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(top, decoded) {
		t.Errorf("%+v\n%+v", top, decoded)
	}
}

func TestSealRejectsInvalidTopology(t *testing.T) {
	for name, corrupt := range map[string]func(*topology.Topology){
		"epoch":    func(t *topology.Topology) { t.Epoch = 0 },
		"buckets":  func(t *topology.Topology) { t.Buckets = 17 },
		"nodes":    func(t *topology.Topology) { t.Nodes = nil },
		"order":    func(t *topology.Topology) { t.Nodes[0], t.Nodes[1] = t.Nodes[1], t.Nodes[0] },
		"seat":     func(t *topology.Topology) { t.Nodes[0].Seat = 9 },
		"heavy":    func(t *topology.Topology) { t.Nodes[0].Weight = 1001 },
		"weight":   func(t *topology.Topology) { t.Nodes[0].Weight = 0 },
		"managers": func(t *topology.Topology) { t.Managers = []kv.NodeID{99} },
		"sets":     func(t *topology.Topology) { t.ReplicaSets = t.ReplicaSets[1:] },
		"replicas": func(t *topology.Topology) { t.ReplicaSets[3].Replicas = nil },
		"twice":    func(t *topology.Topology) { t.ReplicaSets[3].Replicas = []kv.Seat{1, 1} },
		"flushed":  func(t *topology.Topology) { t.FlushEpoch = 99 },
		"quorum":   func(t *topology.Topology) { t.R = 1 },
	} {
		top := growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12)
		corrupt(&top)
		if top.Seal() == nil {
			t.Errorf("a topology with wrong %s was sealed", name)
		}
	}
}
