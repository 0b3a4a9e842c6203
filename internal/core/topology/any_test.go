package topology

import (
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"unkai"
	"unkai/internal/testenv"
)

// history is a cluster to which anything happens, and what its nodes hold.
type history struct {
	*rapid.T
	top  Topology
	last unkai.NodeID
	// holds are the seats that were in a set since they have last forgotten its bucket.
	holds []map[unkai.Seat]bool
	// far is a topology that somebody has who does not hear of every change.
	far *Topology
	// calm is that no node has lost anything since the job began, and nothing was lost before.
	calm bool
	// bad is that nodes lose what they hold again and again, and little else happens.
	bad bool
}

// Whatever happens, and in whatever order: nothing waits for a turn, or for somebody, that
// never comes; nobody joins a set who has not forgotten its last time in it; and what a set
// is does not change within an epoch. When nothing more happens, the job ends.
func TestAnythingHappens(t *testing.T) {
	testenv.SetRapidChecks(t, testenv.ByTier(400, 6000)) // rare sequences need many cases
	rapid.Check(t, anything)
}

func anything(t *rapid.T) {
	n := rapid.IntRange(1, 4).Draw(t, "n")
	w := rapid.IntRange(n/2+1, n).Draw(t, "w")
	h := &history{T: t, top: New(1, 16, n, rapid.IntRange(n-w+1, n).Draw(t, "r"), w, Node{ID: 1, Weight: 1}), last: 1, calm: true, bad: rapid.Bool().Draw(t, "bad")}
	for range h.top.Buckets {
		h.holds = append(h.holds, map[unkai.Seat]bool{1: true})
	}
	h.becomes(h.top)
	h.may(h.top.RaiseFeatureLevel(MaxFeatureLevel))
	for range rapid.IntRange(1, 4).Draw(t, "more") {
		h.join()
	}
	h.begin(Change{Kind: KindAttach, Nodes: []unkai.NodeID{2}})
	h.rest()
	for range rapid.IntRange(1, 60).Draw(t, "steps") {
		h.step()
	}
	h.rest()
}

// some is true once in a while.
func (h *history) some(p int) bool { return rapid.IntRange(0, p).Draw(h.T, "some") == 0 }

func (h *history) node() unkai.NodeID {
	return rapid.SampledFrom(h.top.Nodes).Draw(h.T, "node").ID
}

// nodes are some, often two: then a bucket may get more than one new replica.
func (h *history) nodes() []unkai.NodeID {
	a, b := h.node(), h.node()
	if a == b {
		return []unkai.NodeID{a}
	}
	return []unkai.NodeID{a, b}
}

// victim loses what it holds: in bad times somebody whom a bucket that is due comes from,
// and one bucket after the other loses its quorum so.
func (h *history) victim() unkai.NodeID {
	for b := range h.top.ReplicaSets {
		s := &h.top.ReplicaSets[b]
		from := slices.DeleteFunc(without(s.Replicas, s.Queued), h.top.passed)
		if h.bad && len(s.Queued) > 0 && len(without(s.Replicas, s.Queued)) > 1 && len(from) > 0 {
			n, _ := h.top.NodeBySeat(from[0])
			return n.ID
		}
	}
	return h.node()
}

func (h *history) join() {
	h.last++
	next, err := h.top.Join(Node{ID: h.last, Weight: 1 + int(h.last)%2, ManualAttach: h.some(2)})
	h.may(next, err)
}

func (h *history) begin(c Change) {
	before := h.top
	var gone []unkai.NodeID
	if c.GiveUpLost = (c.Kind == KindDetach || c.Kind == KindRebalance) && h.some(3); c.GiveUpLost {
		gone = c.Nodes
	}
	next, err := h.top.StartJob(c, h.size, 1, gone...)
	if err == nil {
		next.Job.Auto = h.some(1)
	}
	if h.may(next, err); err == nil {
		h.calm = h.top.CountLost() == 0 && h.top.CountUnderReplicated() == 0 && before.Job == nil
		h.Logf("%+v: %+v", c, h.top.Job)
	}
}

func (h *history) size(b unkai.Bucket) int64 { return 100 + int64(b) }

// step is one thing that happens.
func (h *history) step() {
	top := &h.top
	what := rapid.IntRange(0, 15).Draw(h.T, "what")
	if h.bad && what > 6 && what < 13 {
		what = 6
	}
	switch what {
	case 0:
		if len(top.Nodes) < 7 {
			h.join()
		}
	case 1:
		h.begin(Change{Kind: KindAttach, Nodes: h.nodes()})
	case 2:
		h.begin(Change{Kind: KindDetach, Nodes: h.nodes()})
	case 3:
		h.begin(Change{Kind: KindReplace, Nodes: []unkai.NodeID{h.node(), h.node()}})
	case 4:
		h.begin(Change{Kind: KindWeigh, Nodes: []unkai.NodeID{h.node()}, Weight: rapid.IntRange(1, 3).Draw(h.T, "weight")})
	case 5:
		if h.some(1) {
			h.begin(Change{Kind: KindRebalance})
		} else {
			h.begin(Change{Kind: KindReplicas, Replicas: rapid.IntRange(1, 5).Draw(h.T, "replicas")})
		}
	case 6:
		if h.bad || h.some(2) {
			lost := []unkai.NodeID{h.victim()}
			if h.some(2) { // several have lost it together
				lost = h.nodes()
			}
			next, err := top.StartNewIncarnation(lost...)
			h.calm = false
			h.may(next, err)
		}
	case 7:
		if h.some(2) && top.Job != nil && top.Job.Auto {
			h.may(top.AbandonJob(top.AwaitedNodes()))
		} else if top.AutoReplacedNode() != 0 && h.some(1) {
			h.may(top.CancelAutoReplace())
		} else if h.some(2) {
			h.may(top.CancelJob())
		}
	case 8:
		h.may(top.PauseJob(1))
	case 9:
		h.may(top.ResumeJob(2))
	case 10:
		if h.some(1) {
			h.becomes(top.Flush())
		} else {
			h.name()
		}
	case 11:
		var list []EpochRenewal
		for b := range top.ReplicaSets {
			if h.some(5) {
				list = append(list, EpochRenewal{unkai.Bucket(b), top.Route(unkai.Bucket(b)).Epoch})
			}
		}
		if next, ok := top.RenewEpochs(list); ok {
			h.becomes(next)
		}
	case 12:
		h.forget(func() bool { return h.some(1) })
	case 13:
		h.advance()
	default:
		var gone []unkai.NodeID
		for _, n := range top.Nodes {
			if h.some(3) {
				gone = append(gone, n.ID)
			}
		}
		h.proceed(func() bool { return h.some(1) }, rapid.IntRange(0, top.Buckets).Draw(h.T, "room"), gone...)
	}
}

// name changes the namespaces.
func (h *history) name() {
	if h.top.ChangingNamespace() != nil {
		if h.some(2) {
			h.may(h.top.CancelModeChange())
		} else {
			h.may(h.top.CommitModeChange(counted(&h.top, 0)))
		}
		return
	}
	prefix := rapid.SampledFrom([]string{"a", "ab", "\xff", "c<"}).Draw(h.T, "prefix")
	if h.some(2) {
		h.may(h.top.RemoveNamespace([]byte(prefix), 1))
		return
	}
	n := rapid.IntRange(1, h.top.N)
	h.may(h.top.SetNamespace([]byte(prefix), n.Draw(h.T, "r"), n.Draw(h.T, "w"), 1))
}

// may is what becomes of what may be refused.
func (h *history) may(next Topology, err error) {
	if err == nil {
		h.becomes(next)
	}
}

// proceed is what a steward does with what is on its way, and with what is due while some
// are gone.
func (h *history) proceed(now func() bool, room int, gone ...unkai.NodeID) {
	var seats []unkai.Seat
	for _, n := range h.top.Nodes {
		seats = append(seats, n.Seat)
	}
	var arrived, heard []unkai.Bucket
	for b := range unkai.Bucket(h.top.Buckets) {
		if h.top.IsCopied(b, seats) && h.top.CanJoiningSetServe(b, seats) && now() {
			arrived = append(arrived, b)
		}
		if h.top.CanRelease(b, seats) && now() {
			heard = append(heard, b)
		}
	}
	if len(arrived)+len(heard)+len(h.top.StartableBuckets(room, gone...)) > 0 {
		before := h.top
		h.becomes(h.top.AdvanceMigrations(arrived, heard, room, h.size, gone...))
		for b := range h.top.ReplicaSets {
			if s := &h.top.ReplicaSets[b]; joins(s) && !joins(&before.ReplicaSets[b]) && !h.brings(s, gone) {
				h.Fatalf("bucket %d sets out while %v are gone: %+v", b, gone, s)
			}
		}
		if n := setsThat(h.top, joins) - h.stuck(&before, gone); n > max(setsThat(before, joins), room) {
			h.Fatalf("%d are on their way where there is room for %d", n, room)
		}
	}
}

// brings reports whether a bucket can arrive at its joining set while some are gone: who is
// left of the present one holds all that was accepted, and the joining one has its quorums and
// all who are new to the bucket.
func (h *history) brings(s *ReplicaSet, gone []unkai.NodeID) bool {
	left := func(set []unkai.Seat) (n int) {
		for _, seat := range set {
			if m, ok := h.top.NodeBySeat(seat); ok && !slices.Contains(gone, m.ID) {
				n++
			}
		}
		return n
	}
	_, write := h.top.needs(len(s.Replicas))
	r, w := h.top.needs(len(s.Joining))
	come := without(s.Joining, s.Replicas)
	return len(s.Replicas)-left(s.Replicas) < write && left(s.Joining) >= max(r, w) && left(come) == len(come)
}

// stuck is how many buckets are on their way that cannot arrive while some are gone: those
// take no other's room.
func (h *history) stuck(top *Topology, gone []unkai.NodeID) (n int) {
	for b := range top.ReplicaSets {
		if s := &top.ReplicaSets[b]; joins(s) && !h.brings(s, gone) {
			n++
		}
	}
	return n
}

func (h *history) forget(now func() bool) {
	forgot := map[unkai.Seat][]unkai.Bucket{}
	for _, n := range h.top.Nodes {
		for _, b := range h.top.PendingDeletes(n.Seat) {
			if now() {
				forgot[n.Seat] = append(forgot[n.Seat], b)
				delete(h.holds[b], n.Seat)
			}
		}
	}
	if len(forgot) > 0 {
		h.becomes(h.top.ConfirmDeletes(forgot))
	}
}

func (h *history) advance() {
	if next, ok := h.top.AdvanceJob(h.size, 2); ok {
		h.becomes(next)
	} else if next, ok := h.top.RemoveDrained(); ok && h.top.Job == nil {
		h.becomes(next)
	}
}

// rest is that nothing more happens but what the nodes do.
func (h *history) rest() {
	if next, err := h.top.ResumeJob(2); err == nil {
		h.becomes(next)
	}
	always := func() bool { return true }
	for _, cancel := range []bool{false, true} {
		for range 60 {
			h.proceed(always, 3)
			if h.top.CountMigrating() == 0 {
				h.forget(always)
				h.advance()
			}
		}
		switch {
		case h.top.Job == nil:
			if h.top.CountMigrating() > 0 && h.top.CountLost() == 0 {
				h.Fatalf("%d buckets are on their way, and there is no job", h.top.CountMigrating())
			}
			return
		case cancel && h.able():
			h.Fatalf("job %+v was cancelled and does not end: %+v", h.top.Job, h.top.ReplicaSets)
		case cancel:
			return
		case h.top.CountLost() == 0 && h.able():
			h.Fatalf("job %+v does not end: %+v, %+v", h.top.Job, h.top.Nodes, h.top.ReplicaSets)
		}
		h.may(h.top.CancelJob())
	}
}

// able reports whether no set has lost its quorums for good.
func (h *history) able() bool {
	return !slices.ContainsFunc(h.top.ReplicaSets, func(s ReplicaSet) bool {
		return !h.top.able(s.Replicas) || len(s.Leaving) > 0 && !h.top.able(s.Leaving)
	})
}

// becomes checks what has become of a topology.
func (h *history) becomes(next Topology) {
	before := h.top
	h.top = next
	if err := h.top.Seal(); err != nil {
		h.Fatal(err)
	}
	h.travels(&before)
	top := &h.top
	for b := range top.ReplicaSets {
		if err := h.check(&before, b); err != nil {
			h.Fatalf("bucket %d: %v: %+v, and then %+v of %+v", b, err, before.ReplicaSets[b], top.ReplicaSets[b], top.Nodes)
		}
	}
	if before.Job != nil && (top.Job == nil || top.Job.ID != before.Job.ID) {
		if j := top.JobHistory[len(top.JobHistory)-1]; h.calm && j.Outcome == JobDone && j.Planned != j.Migrated {
			h.Fatalf("job %+v: planned %+v, moved %+v", j.Change, j.Planned, j.Migrated)
		}
	}
}

func (h *history) check(before *Topology, b int) error {
	top := &h.top
	was, is, holds := &before.ReplicaSets[b], &top.ReplicaSets[b], h.holds[b]
	members := slices.Concat(is.Replicas, is.Joining, is.Leaving)
	// Of those who go to it, not who keep their places there.
	come := without(slices.Concat(is.Joining, is.Queued), is.Replicas)
	for _, seat := range come {
		switch n, ok := top.NodeBySeat(seat); {
		case !ok:
			return errors.New("it waits for somebody who has passed")
		case n.State != Attached:
			return errors.New("it goes to a node that is not attached")
		}
	}
	for _, seat := range without(is.Joining, slices.Concat(was.Joining, was.Replicas, was.Leaving)) {
		if holds[seat] {
			return errors.New("somebody joins it who has not forgotten it")
		}
	}
	for _, seat := range members {
		holds[seat] = true
	}
	for seat := range holds {
		if !top.passed(seat) && !slices.Contains(members, seat) && !slices.Contains(is.PendingDelete, seat) {
			return errors.New("it is not known that a copy is yet to be deleted")
		}
	}
	r := top.Route(unkai.Bucket(b))
	same := sameMembers(was.Replicas, is.Replicas) && slices.Equal(was.Joining, is.Joining) && slices.Equal(was.Leaving, is.Leaving)
	switch {
	case before.routes != nil && r.Epoch < before.Route(unkai.Bucket(b)).Epoch:
		return errors.New("it goes back to an earlier epoch")
	case is.Epoch < was.Epoch || !same && is.Epoch != top.Epoch:
		return errors.New("it changes within an epoch")
	case len(is.Queued) > 0 && (top.Job == nil || top.Job.Outcome != JobRunning):
		return errors.New("it is due, and no job runs")
	case len(is.Joining) > 0 && (top.Job == nil || top.Job.Outcome != JobRunning):
		return errors.New("it is on its way to a joining set, and no job runs")
	case len(was.Queued) > 0 && len(is.Queued) == 0 && !h.dueWent(was, is):
		return errors.New("it is not due any more, and has not set out")
	case len(is.Joining) > 0 && len(was.Joining) == 0 && top.lost(is.Replicas, top.passed):
		return errors.New("it sets out, and has lost its quorum for good")
	case len(is.Queued) > 0 && (r.Migrating || len(r.Members) != len(is.Replicas)):
		return errors.New("it is due, and moves")
	case len(is.Joining) > 0 && len(was.Joining) == 0 && slices.ContainsFunc(is.Joining, func(s unkai.Seat) bool { return slices.Contains(is.PendingDelete, s) }):
		return errors.New("it goes to somebody who has yet to delete an old copy")
	}
	return nil
}

// dueWent reports whether there is a reason for a bucket not to be due any more: it has set
// out, or is where it was to go; its job is over; it has lost its quorum for good; or
// somebody it was to go to has passed, and the job sends it again.
func (h *history) dueWent(was, is *ReplicaSet) bool {
	j := h.top.Job
	switch {
	case slices.Equal(was.Queued, is.Joining), slices.Equal(was.Queued, is.Replicas), j == nil, j.Outcome != JobRunning:
		return true
	}
	return h.top.lost(is.Replicas, h.top.passed) || j.HasDeferred && slices.ContainsFunc(was.Queued, h.top.passed)
}
