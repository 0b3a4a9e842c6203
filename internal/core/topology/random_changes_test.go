package topology

import (
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// randomCluster applies random changes to a topology and tracks which seats hold copies.
type randomCluster struct {
	*rapid.T
	top    Topology
	lastID kv.NodeID
	// copies lists, by bucket, the seats that were in its set and have not deleted their copy.
	copies []map[kv.Seat]bool
	// lagging is the topology of a node that misses some changes.
	lagging *Topology
	// noDataLost is true if no data was lost before or during the current job.
	noDataLost bool
	// frequentLoss makes data loss the most common event.
	frequentLoss bool
}

// After any sequence of changes, no bucket waits forever, no seat rejoins a set before deleting its
// old copy, and no set changes within an epoch. Once the changes stop, the job finishes.
func TestRandomChangesKeepInvariants(t *testing.T) {
	testenv.SkipIfShort(t)
	testenv.SetRapidChecks(t, testenv.BySize(400, 2000, 6000)) // rare sequences need many cases
	rapid.Check(t, checkRandomChanges)
}

func checkRandomChanges(t *rapid.T) {
	n := rapid.IntRange(1, 4).Draw(t, "n")
	w := rapid.IntRange(n/2+1, n).Draw(t, "w")
	h := &randomCluster{T: t, top: New(1, 16, n, rapid.IntRange(n-w+1, n).Draw(t, "r"), w, Node{ID: 1, Weight: 1}), lastID: 1, noDataLost: true, frequentLoss: rapid.Bool().Draw(t, "bad")}
	for range h.top.Buckets {
		h.copies = append(h.copies, map[kv.Seat]bool{1: true})
	}
	h.applyAndCheck(h.top)
	h.applyIfOK(h.top.RaiseFeatureLevel(MaxFeatureLevel))
	for range rapid.IntRange(1, 4).Draw(t, "more") {
		h.joinNode()
	}
	h.startJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{2}})
	h.quiesce()
	for range rapid.IntRange(1, 60).Draw(t, "steps") {
		h.step()
	}
	h.quiesce()
}

// drawChance returns true about once in p+1 calls.
func (h *randomCluster) drawChance(p int) bool { return rapid.IntRange(0, p).Draw(h.T, "some") == 0 }

func (h *randomCluster) drawNode() kv.NodeID {
	return rapid.SampledFrom(h.top.Nodes).Draw(h.T, "node").ID
}

// drawNodes usually picks two nodes, so that a bucket can get more than one new replica.
func (h *randomCluster) drawNodes() []kv.NodeID {
	a, b := h.drawNode(), h.drawNode()
	if a == b {
		return []kv.NodeID{a}
	}
	return []kv.NodeID{a, b}
}

// drawVictim picks a node to lose its data. With frequentLoss it prefers a source of a queued
// bucket, so that buckets lose their quorums one by one.
func (h *randomCluster) drawVictim() kv.NodeID {
	for b := range h.top.ReplicaSets {
		s := &h.top.ReplicaSets[b]
		from := slices.DeleteFunc(subtractSeats(s.Replicas, s.Queued), h.top.isRetired)
		if h.frequentLoss && len(s.Queued) > 0 && len(subtractSeats(s.Replicas, s.Queued)) > 1 && len(from) > 0 {
			n, _ := h.top.NodeBySeat(from[0])
			return n.ID
		}
	}
	return h.drawNode()
}

func (h *randomCluster) joinNode() {
	h.lastID++
	next, err := h.top.Join(Node{ID: h.lastID, Weight: 1 + int(h.lastID)%2, ManualAttach: h.drawChance(2)})
	h.applyIfOK(next, err)
}

func (h *randomCluster) startJob(c Change) {
	before := h.top
	var dead []kv.NodeID
	if c.GiveUpLost = (c.Kind == KindDetach || c.Kind == KindRebalance) && h.drawChance(3); c.GiveUpLost {
		dead = c.Nodes
	}
	next, err := h.top.StartJob(c, h.bucketSize, 1, dead...)
	if err == nil {
		next.Job.Auto = h.drawChance(1)
	}
	if h.applyIfOK(next, err); err == nil {
		h.noDataLost = h.top.CountLost() == 0 && h.top.CountUnderReplicated() == 0 && before.Job == nil
		h.Logf("%+v: %+v", c, h.top.Job)
	}
}

func (h *randomCluster) bucketSize(b kv.Bucket) int64 { return 100 + int64(b) }

// step applies one random event.
func (h *randomCluster) step() {
	top := &h.top
	action := rapid.IntRange(0, 15).Draw(h.T, "what")
	if h.frequentLoss && action > 6 && action < 13 {
		action = 6
	}
	switch action {
	case 0:
		if len(top.Nodes) < 7 {
			h.joinNode()
		}
	case 1:
		h.startJob(Change{Kind: KindAttach, Nodes: h.drawNodes()})
	case 2:
		h.startJob(Change{Kind: KindDetach, Nodes: h.drawNodes()})
	case 3:
		h.startJob(Change{Kind: KindReplace, Nodes: []kv.NodeID{h.drawNode(), h.drawNode()}})
	case 4:
		h.startJob(Change{Kind: KindWeigh, Nodes: []kv.NodeID{h.drawNode()}, Weight: rapid.IntRange(1, 3).Draw(h.T, "weight")})
	case 5:
		if h.drawChance(1) {
			h.startJob(Change{Kind: KindRebalance})
		} else {
			h.startJob(Change{Kind: KindReplicas, Replicas: rapid.IntRange(1, 5).Draw(h.T, "replicas")})
		}
	case 6:
		if h.frequentLoss || h.drawChance(2) {
			lost := []kv.NodeID{h.drawVictim()}
			if h.drawChance(2) { // Several nodes lose their data at once.
				lost = h.drawNodes()
			}
			next, err := top.StartNewIncarnation(lost...)
			h.noDataLost = false
			h.applyIfOK(next, err)
		}
	case 7:
		if h.drawChance(2) && top.Job != nil && top.Job.Auto {
			h.applyIfOK(top.AbandonJob(top.AwaitedNodes()))
		} else if top.AutoReplacedNode() != 0 && h.drawChance(1) {
			h.applyIfOK(top.CancelAutoReplace())
		} else if h.drawChance(2) {
			h.applyIfOK(top.CancelJob())
		}
	case 8:
		h.applyIfOK(top.PauseJob(1))
	case 9:
		h.applyIfOK(top.ResumeJob(2))
	case 10:
		if h.drawChance(1) {
			h.applyAndCheck(top.Flush())
		} else {
			h.changeNamespace()
		}
	case 11:
		var list []EpochRenewal
		for b := range top.ReplicaSets {
			if h.drawChance(5) {
				list = append(list, EpochRenewal{kv.Bucket(b), top.Route(kv.Bucket(b)).Epoch})
			}
		}
		if next, ok := top.RenewEpochs(list); ok {
			h.applyAndCheck(next)
		}
	case 12:
		h.confirmDeletes(func() bool { return h.drawChance(1) })
	case 13:
		h.advanceJob()
	default:
		var dead []kv.NodeID
		for _, n := range top.Nodes {
			if h.drawChance(3) {
				dead = append(dead, n.ID)
			}
		}
		h.advanceMigrations(func() bool { return h.drawChance(1) }, rapid.IntRange(0, top.Buckets).Draw(h.T, "room"), dead...)
	}
}

func (h *randomCluster) changeNamespace() {
	if h.top.ChangingNamespace() != nil {
		if h.drawChance(2) {
			h.applyIfOK(h.top.CancelModeChange())
		} else {
			h.applyIfOK(h.top.CommitModeChange(keyCounts(&h.top, 0)))
		}
		return
	}
	prefix := rapid.SampledFrom([]string{"a", "ab", "\xff", "c<"}).Draw(h.T, "prefix")
	if h.drawChance(2) {
		h.applyIfOK(h.top.RemoveNamespace([]byte(prefix), 1))
		return
	}
	n := rapid.IntRange(1, h.top.N)
	h.applyIfOK(h.top.SetNamespace([]byte(prefix), n.Draw(h.T, "r"), n.Draw(h.T, "w"), 1))
}

// applyIfOK applies next unless the change was rejected.
func (h *randomCluster) applyIfOK(next Topology, err error) {
	if err == nil {
		h.applyAndCheck(next)
	}
}

// advanceMigrations does the leader's work on migrating and queued buckets while some nodes are
// dead.
func (h *randomCluster) advanceMigrations(isReady func() bool, limit int, dead ...kv.NodeID) {
	var seats []kv.Seat
	for _, n := range h.top.Nodes {
		seats = append(seats, n.Seat)
	}
	var copied, released []kv.Bucket
	for b := range kv.Bucket(h.top.Buckets) {
		if h.top.IsCopied(b, seats) && h.top.CanJoiningSetServe(b, seats) && isReady() {
			copied = append(copied, b)
		}
		if h.top.CanRelease(b, seats) && isReady() {
			released = append(released, b)
		}
	}
	if len(copied)+len(released)+len(h.top.StartableBuckets(limit, dead...)) > 0 {
		before := h.top
		h.applyAndCheck(h.top.AdvanceMigrations(copied, released, limit, h.bucketSize, dead...))
		for b := range h.top.ReplicaSets {
			if s := &h.top.ReplicaSets[b]; isJoining(s) && !isJoining(&before.ReplicaSets[b]) && !h.canFinishMigration(s, dead) {
				h.Fatalf("bucket %d started migrating while %v are dead: %+v", b, dead, s)
			}
		}
		if n := countSets(h.top, isJoining) - h.countStuck(&before, dead); n > max(countSets(before, isJoining), limit) {
			h.Fatalf("got %d migrating buckets, want at most %d", n, limit)
		}
	}
}

// canFinishMigration reports whether a migration can finish without the dead nodes. The live
// current replicas must hold all accepted writes, and the joining set needs its quorums and all new
// replicas.
func (h *randomCluster) canFinishMigration(s *ReplicaSet, dead []kv.NodeID) bool {
	countUp := func(set []kv.Seat) (n int) {
		for _, seat := range set {
			if m, ok := h.top.NodeBySeat(seat); ok && !slices.Contains(dead, m.ID) {
				n++
			}
		}
		return n
	}
	_, write := h.top.quorumSizes(len(s.Replicas))
	r, w := h.top.quorumSizes(len(s.Joining))
	added := subtractSeats(s.Joining, s.Replicas)
	return len(s.Replicas)-countUp(s.Replicas) < write && countUp(s.Joining) >= max(r, w) && countUp(added) == len(added)
}

// countStuck counts the migrations that the dead nodes block. They do not count toward the limit.
func (h *randomCluster) countStuck(top *Topology, dead []kv.NodeID) (n int) {
	for b := range top.ReplicaSets {
		if s := &top.ReplicaSets[b]; isJoining(s) && !h.canFinishMigration(s, dead) {
			n++
		}
	}
	return n
}

func (h *randomCluster) confirmDeletes(isReady func() bool) {
	deleted := map[kv.Seat][]kv.Bucket{}
	for _, n := range h.top.Nodes {
		for _, b := range h.top.PendingDeletes(n.Seat) {
			if isReady() {
				deleted[n.Seat] = append(deleted[n.Seat], b)
				delete(h.copies[b], n.Seat)
			}
		}
	}
	if len(deleted) > 0 {
		h.applyAndCheck(h.top.ConfirmDeletes(deleted))
	}
}

func (h *randomCluster) advanceJob() {
	if next, ok := h.top.AdvanceJob(h.bucketSize, 2); ok {
		h.applyAndCheck(next)
	} else if next, ok := h.top.RemoveDrained(); ok && h.top.Job == nil {
		h.applyAndCheck(next)
	}
}

// quiesce stops injecting changes and checks that the job finishes.
func (h *randomCluster) quiesce() {
	if next, err := h.top.ResumeJob(2); err == nil {
		h.applyAndCheck(next)
	}
	always := func() bool { return true }
	for _, cancel := range []bool{false, true} {
		for range 60 {
			h.advanceMigrations(always, 3)
			if h.top.CountMigrating() == 0 {
				h.confirmDeletes(always)
				h.advanceJob()
			}
		}
		switch {
		case h.top.Job == nil:
			if h.top.CountMigrating() > 0 && h.top.CountLost() == 0 {
				h.Fatalf("%d buckets are migrating without a job", h.top.CountMigrating())
			}
			return
		case cancel && h.canFormQuorums():
			h.Fatalf("job %+v was cancelled and does not end: %+v", h.top.Job, h.top.ReplicaSets)
		case cancel:
			return
		case h.top.CountLost() == 0 && h.canFormQuorums():
			h.Fatalf("job %+v does not end: %+v, %+v", h.top.Job, h.top.Nodes, h.top.ReplicaSets)
		}
		h.applyIfOK(h.top.CancelJob())
	}
}

// canFormQuorums reports whether no set has permanently lost its quorums.
func (h *randomCluster) canFormQuorums() bool {
	return !slices.ContainsFunc(h.top.ReplicaSets, func(s ReplicaSet) bool {
		return !h.top.canFormQuorum(s.Replicas) || len(s.Leaving) > 0 && !h.top.canFormQuorum(s.Leaving)
	})
}

// applyAndCheck makes next the current topology and checks the invariants.
func (h *randomCluster) applyAndCheck(next Topology) {
	before := h.top
	h.top = next
	if err := h.top.Seal(); err != nil {
		h.Fatal(err)
	}
	h.checkEncodings(&before)
	top := &h.top
	h.checkMinWriteReplicas()
	for b := range top.ReplicaSets {
		if err := h.checkBucket(&before, b); err != nil {
			h.Fatalf("bucket %d: %v: %+v, and then %+v of %+v", b, err, before.ReplicaSets[b], top.ReplicaSets[b], top.Nodes)
		}
	}
	if before.Job != nil && (top.Job == nil || top.Job.ID != before.Job.ID) {
		if j := top.JobHistory[len(top.JobHistory)-1]; h.noDataLost && j.Outcome == JobDone && j.Planned != j.Migrated {
			h.Fatalf("job %+v: planned %+v, moved %+v", j.Change, j.Planned, j.Migrated)
		}
	}
}

// checkMinWriteReplicas checks that a namespace's W applies to a full replica set, and never makes a smaller set
// unwritable.
func (h *randomCluster) checkMinWriteReplicas() {
	for i := range h.top.Namespaces {
		ns, route := &h.top.Namespaces[i], h.top.Route(0)
		required := max(route.Write.Current.Required, h.top.MinWriteReplicas(Place{Namespace: ns, Route: route}))
		want := route.Write.Current.Required
		if len(route.CurrentReplicas()) >= h.top.N {
			want = max(want, ns.W)
		}
		if required != want {
			h.Fatalf("namespace %+v requires %d of the replicas %v, want %d", ns, required, route.CurrentReplicas(),
				want)
		}
	}
}

func (h *randomCluster) checkBucket(before *Topology, b int) error {
	top := &h.top
	prev, cur, copies := &before.ReplicaSets[b], &top.ReplicaSets[b], h.copies[b]
	members := slices.Concat(cur.Replicas, cur.Joining, cur.Leaving)
	// Check only the new replicas.
	added := subtractSeats(slices.Concat(cur.Joining, cur.Queued), cur.Replicas)
	for _, seat := range added {
		switch n, ok := top.NodeBySeat(seat); {
		case !ok:
			return errors.New("migration target is a retired seat")
		case n.State != Attached:
			return errors.New("migration target is not attached")
		}
	}
	for _, seat := range subtractSeats(cur.Joining, slices.Concat(prev.Joining, prev.Replicas, prev.Leaving)) {
		if copies[seat] {
			return errors.New("a seat joined before deleting its old copy")
		}
	}
	for _, seat := range members {
		copies[seat] = true
	}
	for seat := range copies {
		if !top.isRetired(seat) && !slices.Contains(members, seat) && !slices.Contains(cur.PendingDelete, seat) {
			return errors.New("an old copy is missing from PendingDelete")
		}
	}
	r := top.Route(kv.Bucket(b))
	same := hasSameMembers(prev.Replicas, cur.Replicas) && slices.Equal(prev.Joining, cur.Joining) && slices.Equal(prev.Leaving, cur.Leaving)
	switch {
	case before.routes != nil && r.Epoch < before.Route(kv.Bucket(b)).Epoch:
		return errors.New("route epoch decreased")
	case cur.Epoch < prev.Epoch || !same && cur.Epoch != top.Epoch:
		return errors.New("replica set changed without a new epoch")
	case len(cur.Queued) > 0 && (top.Job == nil || top.Job.Outcome != JobRunning):
		return errors.New("queued without a running job")
	case len(cur.Joining) > 0 && (top.Job == nil || top.Job.Outcome != JobRunning):
		return errors.New("joining set without a running job")
	case len(prev.Queued) > 0 && len(cur.Queued) == 0 && !h.isDequeueJustified(prev, cur):
		return errors.New("left the queue without migrating")
	case len(cur.Joining) > 0 && len(prev.Joining) == 0 && top.isQuorumLost(cur.Replicas, top.isRetired):
		return errors.New("started migrating after losing its quorum")
	case len(cur.Queued) > 0 && (r.Migrating || len(r.Members) != len(cur.Replicas)):
		return errors.New("both queued and migrating")
	case len(cur.Joining) > 0 && len(prev.Joining) == 0 && slices.ContainsFunc(cur.Joining, func(s kv.Seat) bool { return slices.Contains(cur.PendingDelete, s) }):
		return errors.New("migration target has a pending delete")
	}
	return nil
}

// isDequeueJustified reports whether a bucket had a reason to leave the queue: it started or
// finished migrating, its job ended, it lost its quorum, or a target seat was retired and the job
// will retry.
func (h *randomCluster) isDequeueJustified(prev, cur *ReplicaSet) bool {
	j := h.top.Job
	switch {
	case slices.Equal(prev.Queued, cur.Joining), slices.Equal(prev.Queued, cur.Replicas), j == nil, j.Outcome != JobRunning:
		return true
	}
	return h.top.isQuorumLost(cur.Replicas, h.top.isRetired) || j.HasDeferred && slices.ContainsFunc(prev.Queued, h.top.isRetired)
}
