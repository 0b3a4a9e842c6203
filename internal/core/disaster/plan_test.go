package disaster_test

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/core/purge"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
)

const buckets = 16

// newCluster returns a topology in which nodes 1 to n have finished the given steps of their migrations.
func newCluster(t *testing.T, n, steps int) *topology.Topology {
	top := topology.New(7, buckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	var ids []kv.NodeID
	var all []kv.Bucket
	var err error
	for id := kv.NodeID(2); int(id) <= n && err == nil; id++ {
		top, err = top.Join(topology.Node{ID: id, Weight: 1})
		ids = append(ids, id)
	}
	if err == nil {
		top, err = top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: ids}, nil, 1)
	}
	for b := range kv.Bucket(buckets) {
		all = append(all, b)
	}
	for range steps {
		top = top.AdvanceMigrations(all, all, buckets, nil)
	}
	if err != nil || top.Seal() != nil {
		t.Fatal(err, top.Seal())
	}
	return &top
}

func newRequest(inventories []disaster.Inventory) *disaster.Request {
	req := &disaster.Request{Number: 1, ID: 99, Survivors: map[kv.NodeID]string{}}
	for _, inv := range inventories {
		req.Survivors[inv.Node] = ""
	}
	return req
}

// Any survivors of any stage of a migration get a topology in which they can serve and decide.
func TestAnySurvivorsCanServe(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		n := 2 + rng.IntN(7)
		top := newCluster(t, n, rng.IntN(4))
		var inventories []disaster.Inventory
		for _, i := range rng.Perm(n)[:1+rng.IntN(n)] {
			inventories = append(inventories, disaster.Inventory{Node: kv.NodeID(i + 1), Condition: disaster.Condition(max(0, rng.IntN(7)-3)), Topology: top.Encode()})
		}
		req := newRequest(inventories)
		plan, err := disaster.NewPlan(req, inventories)
		if err != nil {
			t.Fatal(err)
		}
		if h := plan.Next.Health(req.Includes); h.CountUnavailable() > 0 || h.ManagersAlive != h.Managers {
			t.Fatalf("the survivors %v have the health %+v", req.SurvivorIDs(), h)
		}
		for _, node := range plan.Next.Nodes {
			if node.Seat <= top.MaxSeat || !req.Includes(node.ID) {
				t.Fatalf("the recovered topology has %+v", node)
			}
		}
		for b := range kv.Bucket(buckets) {
			intact := 0
			for _, inv := range inventories {
				if inv.Condition == disaster.Intact && slices.Contains(top.Route(b).CurrentReplicas(), inv.Node) {
					intact++
				}
			}
			loss := plan.Next.DataLoss
			mayBeReplaced := len(inventories) == 1 && !slices.Equal(top.Managers, req.SurvivorIDs())
			isCovered := intact >= top.Route(b).Prepare.Current.Required && !mayBeReplaced
			if isExact := !loss.Suspect.Has(b) && !loss.Lost.Has(b); isExact != isCovered {
				t.Fatalf("bucket %d has %d intact replicas, but exact is %v", b, intact, isExact)
			}
		}
		slices.Reverse(inventories)
		if again, err := disaster.NewPlan(req, inventories); err != nil || !bytes.Equal(again.Next.Encode(), plan.Next.Encode()) {
			t.Fatalf("the plan depends on the order of the inventories; error %v", err)
		}
	}
}

func TestNewestTopologyMayBeOnlyAccepted(t *testing.T) {
	base := newCluster(t, 3, 3)
	inventories := []disaster.Inventory{{Node: 1, Topology: base.Encode()}}
	for i, accepted := range []paxos.Ballot{{Counter: 1}, {Counter: 2}, {}} { // The last one is decided
		next, err := base.SetThrottle(int64(i + 1))
		if err != nil || next.Seal() != nil {
			t.Fatal(err)
		}
		inventories = append(inventories, disaster.Inventory{Node: kv.NodeID(3 - i), Topology: next.Encode(), Accepted: accepted})
		if top, err := disaster.NewestTopology(inventories); err != nil || top.Throttle != next.Throttle {
			t.Errorf("the topology with ballot %v was not chosen; error %v", accepted, err)
		}
	}
}

func TestMissingRecordProvesDelete(t *testing.T) {
	outdated := disaster.Copy{Condition: disaster.Outdated, SeenLaterBy: []kv.NodeID{2}}
	purgedUpTo := func(ballot kv.Ballot, epoch kv.Epoch) disaster.Copy {
		return disaster.Copy{Node: 2, Condition: disaster.Outdated, SeenLaterBy: []kv.NodeID{2}, MinBallot: ballot,
			WitnessUpTo: epoch}
	}
	for name, c := range map[string]struct {
		holder, other disaster.Copy
		quorum        int
		want          bool
	}{
		"purged later":               {holder: outdated, other: purgedUpTo(60, 5), want: true},
		"the holder lost its WAL":    {holder: disaster.Copy{Condition: disaster.Damaged, SeenLaterBy: []kv.NodeID{2}}, other: purgedUpTo(60, 5)},
		"the holder never ran again": {holder: disaster.Copy{Condition: disaster.Outdated}, other: purgedUpTo(60, 5)},
		"absent from a quorum":       {holder: outdated, quorum: 1, want: true},
		"the holder missed purges": {holder: disaster.Copy{Condition: disaster.Damaged, HasMissedPurges: true},
			other: purgedUpTo(60, 5), want: true},
		"the holder is intact":       {quorum: 1},
		"absent after a loss":        {holder: outdated},
		"purged by a quorum":         {other: disaster.Copy{Summary: disaster.Summary{Bounds: purge.Bounds{MinBallot: 60}}, WitnessUpTo: 5}, quorum: 1, want: true},
		"purged before the write":    {holder: outdated, other: purgedUpTo(40, 5)},
		"purged at an equal ballot":  {holder: purgedUpTo(60, 5), other: purgedUpTo(60, 5), want: true},
		"written after the snapshot": {holder: outdated, other: purgedUpTo(60, 4)},
		"the other store is damaged": {holder: outdated, other: purgedUpTo(60, 0)},
	} {
		b := disaster.Bucket{Copies: []disaster.Copy{c.other, c.holder}, Quorum: c.quorum}
		if newest, verdict := b.ResolveStrong([]register.State{{}, {Accepted: 50, Epoch: 5}}); newest != 1 || verdict.Survives() == c.want {
			t.Errorf("%s: copy %d is the newest, and the verdict is %v", name, newest, verdict)
		}
	}
}
