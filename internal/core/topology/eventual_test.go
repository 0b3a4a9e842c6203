package topology

import (
	"bytes"
	"slices"
	"testing"

	"unkai/internal/core/kv"
)

// Each query about consistency modes agrees with the modes of the keys.
func TestModeQueriesMatchTheKeys(t *testing.T) {
	local := eventualNamespace
	local.Local = true
	for _, list := range namespaceTables(strongNamespace, local) {
		top := clusterOf(3, "123")
		top.Namespaces = list
		top = *sealed(t, top)
		check := func(name string, key []byte, got, want bool) {
			if got != want {
				t.Errorf("%+v: %s(%q) = %t", list, name, key, got)
			}
		}
		modesOf := func(prefix []byte) (strong, eventual bool) {
			for _, key := range sampleKeys {
				if bytes.HasPrefix(key, prefix) {
					isLocal := longestMatch(list, key).Local
					strong, eventual = strong || !isLocal, eventual || isLocal
				}
			}
			return strong, eventual
		}
		for _, key := range sampleKeys {
			isLocal, place := longestMatch(list, key).Local, top.Locate(&kv.Op{Key: key})
			check("IsEventual", key, top.IsEventual(key), isLocal)
			check("Place.IsEventual", key, place.IsEventual, isLocal)
			check("Place.IsLocal", key, place.IsLocal(), isLocal)
			strong, eventual := top.ModesOfPrefix(key)
			wantStrong, wantEventual := modesOf(key)
			check("strong in ModesOfPrefix", key, strong, wantStrong)
			check("eventual in ModesOfPrefix", key, eventual, wantEventual)
		}
		strong, eventual := modesOf(nil)
		check("HasEventualKeys", nil, top.HasEventualKeys(), eventual)
		check("MayHaveEventualRecords", nil, top.MayHaveEventualRecords(), eventual)
		check("HasMixedModes", nil, top.HasMixedModes(), strong && eventual)
		for unreadable, isMost := range map[int]bool{8: false, 9: true} {
			h := Health{Reads: Tolerance{WithoutQuorum: allBuckets(unreadable)}}
			check("LacksMostQuorums", nil, top.LacksMostQuorums(&h), strong && isMost)
		}
		want := [3]int{3, 2, 2} // A strong namespace uses the cluster's quorums.
		if longestMatch(list, nil).Local {
			want = [3]int{3, 1, 1}
		}
		if n, r, w := top.Quorum(); [3]int{n, r, w} != want {
			t.Errorf("%+v: got the quorum %d:%d:%d, want %v", list, n, r, w, want)
		}
	}
}

func TestPendingModeChangeMayHaveEventualRecords(t *testing.T) {
	top := clusterOf(3, "123")
	if top = mustSeal(t)(top.SetNamespace([]byte("a"), 1, 1, 1)); !top.MayHaveEventualRecords() {
		t.Error("the nodes would open no hint store before the commit")
	}
}

// A namespace's W applies if it exceeds the route's, and the replica set is complete.
func TestMinWriteReplicas(t *testing.T) {
	for _, test := range []struct {
		set       string
		namespace *Namespace
		want      int
	}{
		{"123", nil, 0},
		{"123", &eventualNamespace, 0},
		{"123", &followingNamespace, 0},
		{"123", &strongNamespace, 3},
		{"12", &strongNamespace, 0},
	} {
		top := sealed(t, clusterOf(3, test.set))
		if got := top.MinWriteReplicas(Place{Route: top.Route(0), Namespace: test.namespace}); got != test.want {
			t.Errorf("%s, %+v: got %d, want %d", test.set, test.namespace, got, test.want)
		}
	}
}

// A dead node stays a member after it is drained if it may hold the only copy of a write.
func TestDrainedNodeStaysForItsWrites(t *testing.T) {
	jobFor := func(id kv.NodeID, givesUp bool, outcome JobOutcome) *Job {
		return &Job{Kind: KindDetach, Nodes: nodeList{id}, GiveUpLost: givesUp, Outcome: outcome}
	}
	for _, test := range []struct {
		name  string
		state NodeState // Of node 4
		set   string
		job   *Job
		// The last three results apply to a cluster with always-writable keys.
		isDrained, isKept, awaitsHandoff, isRetired bool
	}{
		{"attached", Attached, "123", nil, false, true, false, false},
		{"a replica", Leaving, "124", nil, false, true, false, false},
		{"in a leaving set", Leaving, "123 leaving 124", nil, false, true, false, false},
		{"drained", Leaving, "123 deleting 4", nil, true, true, true, true},
		{"during its job", Leaving, "123", jobFor(4, false, JobRunning), true, true, false, false},
		{"given up", Leaving, "123", jobFor(4, true, JobRunning), true, false, false, false},
		{"given up by a cancelled job", Leaving, "123", jobFor(4, true, JobCancelled), true, true, false, false},
		{"another node is given up", Leaving, "123", jobFor(3, true, JobRunning), true, true, false, true},
	} {
		for _, isEventual := range []bool{false, true} {
			top := clusterOf(4, test.set)
			top.Nodes[3].State, top.Job = test.state, test.job
			want := [4]bool{test.isDrained, !test.isDrained, false, false}
			if isEventual {
				top.Namespaces = []Namespace{withPrefix("a", eventualNamespace)}
				want = [4]bool{test.isDrained, test.isKept, test.awaitsHandoff, test.isRetired}
			}
			top = *sealed(t, top)
			_, isRemoved := top.RemoveDrained(4)
			got := [4]bool{top.IsDrained(4), !isRemoved, len(top.HandoffPending()) > 0, len(top.RetiredNodes()) > 0}
			if got != want || !top.IsDrained(5) {
				t.Errorf("%s, always-writable: %t: got %v, want %v", test.name, isEventual, got, want)
			}
		}
	}
}

// The fallbacks are the first usable nodes in an order that depends only on the bucket.
func TestFallbacksFollowOneOrderPerBucket(t *testing.T) {
	top := clusterOf(7, "1 joining 2")
	top.Nodes[2].State, top.Nodes[5].State = Recognised, Leaving
	top = *sealed(t, top)
	candidates := nodeList{4, 5, 6, 7}
	firstChoices := map[kv.NodeID]bool{}
	for _, b := range allBuckets(top.Buckets) {
		order := top.Fallbacks(b, len(top.Nodes), func(kv.NodeID) bool { return true })
		if !slices.Equal(slices.Sorted(slices.Values(order)), candidates) {
			t.Fatalf("bucket %d: got %v, want an order of %v", b, order, candidates)
		}
		firstChoices[order[0]] = true
		for _, down := range subsetsOf(candidates...) {
			isDown := func(id kv.NodeID) bool { return slices.Contains(down, id) }
			usable := slices.DeleteFunc(slices.Clone(order), isDown)
			for limit := range 4 {
				got := top.Fallbacks(b, limit, func(id kv.NodeID) bool { return !isDown(id) })
				if want := usable[:min(limit, len(usable))]; !slices.Equal(got, want) {
					t.Fatalf("bucket %d without %v: got %v, want %v", b, down, got, want)
				}
			}
		}
	}
	if len(firstChoices) < 3 {
		t.Errorf("only the nodes %v receive the hints of all buckets", firstChoices)
	}
}
