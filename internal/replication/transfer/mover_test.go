package transfer

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
)

// keeper is a replica that notes what it is to forget.
type keeper struct {
	mu      sync.Mutex
	dropped []unkai.Bucket
	err     error
}

func (k *keeper) WaitForInFlight() {}

func (k *keeper) Drop(b unkai.Bucket) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.err == nil {
		k.dropped = append(k.dropped, b)
	}
	return k.err
}

// moving is a mover at node 1 of a cluster, and how to give it another topology.
func moving(t *testing.T, k *keeper, send func(context.Context, unkai.Bucket, unkai.Epoch) (int64, error)) (*Migrator, func(topology.Topology, error) topology.Topology) {
	t.Helper()
	var mu sync.Mutex
	var now *topology.Topology
	m := &Migrator{Buckets: k, send: send, Client: &bucketrpc.Client{Self: 1, Log: slog.New(slog.DiscardHandler), Topology: func() *topology.Topology {
		mu.Lock()
		defer mu.Unlock()
		return now
	}}}
	return m, func(top topology.Topology, err error) topology.Topology {
		t.Helper()
		if err == nil {
			err = top.Seal()
		}
		if err != nil {
			t.Fatal(err)
		}
		mu.Lock()
		defer mu.Unlock()
		now = &top
		return top
	}
}

func all() (b []unkai.Bucket) {
	for i := range 16 {
		b = append(b, unkai.Bucket(i))
	}
	return b
}

// A bucket that came and went between two looks is forgotten all the same, and
// only then may the node join it again.
func TestForgetWhatWasNeverSeen(t *testing.T) {
	k := &keeper{}
	m, give := moving(t, k, nil)
	top := give(topology.New(9, 16, 1, 1, 1, topology.Node{ID: 2, Weight: 1}), nil)
	top = give(top.Join(topology.Node{ID: 1, Weight: 1}))
	m.work(t.Context())
	if len(k.dropped) != 16 {
		t.Fatalf("at the start %d buckets were looked at", len(k.dropped))
	}
	m.work(t.Context())
	if len(k.dropped) != 16 {
		t.Error("buckets are forgotten again and again")
	}
	top = give(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []unkai.NodeID{1}}, nil, 1))
	top = give(top.AdvanceMigrations(nil, nil, 16, nil), nil)
	held := top.CountMigrating()
	top = give(top.CancelJob()) // the mover has not looked meanwhile
	if got := m.DroppedBuckets(); len(got) > 0 {
		t.Errorf("%v were forgotten before anybody looked", got)
	}
	k.err = errors.New("the disk does not answer")
	m.work(t.Context())
	if got := m.DroppedBuckets(); len(got) > 0 {
		t.Errorf("%v were not forgotten", got)
	}
	k.err = nil
	m.work(t.Context())
	if got := m.DroppedBuckets(); len(got) != held || len(k.dropped) != 16+held {
		t.Errorf("%d of %d buckets were forgotten, %d dropped", len(got), held, len(k.dropped)-16)
	}
	if top = give(top.ConfirmDeletes(map[unkai.Seat][]unkai.Bucket{2: m.DroppedBuckets()}), nil); top.HasPendingDeletes() {
		t.Error("there is more to forget")
	}
}

// A paused job sends nothing; what was sent is told with its bytes, and only
// for the epoch in which it set out.
func TestPausedJobsSendNothing(t *testing.T) {
	var mu sync.Mutex
	var transferred int
	k := &keeper{}
	m, give := moving(t, k, func(context.Context, unkai.Bucket, unkai.Epoch) (int64, error) {
		mu.Lock()
		defer mu.Unlock()
		transferred++
		return 30, nil
	})
	top := give(topology.New(9, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1}), nil)
	top = give(top.Join(topology.Node{ID: 2, Weight: 1}))
	top = give(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []unkai.NodeID{2}}, nil, 1))
	top = give(top.AdvanceMigrations(nil, nil, 16, nil), nil)
	top = give(top.PauseJob(1))
	m.work(t.Context())
	m.running.Wait()
	if buckets, _ := m.TransferredBuckets(); transferred != 0 || len(buckets) != 0 {
		t.Errorf("%d buckets were sent for a paused job", transferred)
	}
	top = give(top.ResumeJob(2))
	m.work(t.Context())
	m.running.Wait()
	buckets, bytes := m.TransferredBuckets()
	if len(buckets) != top.CountMigrating() || transferred != len(buckets) || slices.ContainsFunc(bytes, func(n int64) bool { return n != 30 }) {
		t.Errorf("%v, %v, %d buckets", buckets, bytes, transferred)
	}
	top = give(top.CancelJob())
	next, _ := top.AdvanceJob(nil, 2)
	top = give(next, nil)
	top = give(top.ConfirmDeletes(map[unkai.Seat][]unkai.Bucket{2: all()}), nil)
	give(top.Attach(2))
	if buckets, _ := m.TransferredBuckets(); len(buckets) != 0 {
		t.Errorf("%v were transferred in an earlier epoch", buckets)
	}
}

// A joining replica that is slow holds up what goes to it, and nothing that sets out
// meanwhile; nor are more buckets sent at once than usual.
func TestASlowOneHoldsNobodyUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		begun, under, most := map[unkai.Bucket]int{}, 0, 0
		slow, answer := unkai.Bucket(16), make(chan struct{})
		m, give := moving(t, &keeper{}, func(_ context.Context, b unkai.Bucket, _ unkai.Epoch) (int64, error) {
			mu.Lock()
			if slow == 16 {
				slow = b
			}
			begun[b]++
			under++
			most = max(most, under)
			mu.Unlock()
			if b == slow {
				<-answer
			} else {
				time.Sleep(time.Millisecond)
			}
			mu.Lock()
			under--
			mu.Unlock()
			return 1, nil
		})
		top := give(topology.New(9, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1}), nil)
		for id := unkai.NodeID(2); id < 30; id++ { // so that two are sent at once
			top = give(top.Join(topology.Node{ID: id, Weight: 1}))
		}
		top = give(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []unkai.NodeID{2, 3, 4}}, nil, 1))
		top = give(top.AdvanceMigrations(nil, nil, 4, nil), nil)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { m.Run(ctx) })
		arrived := func() []unkai.Bucket {
			time.Sleep(2 * longTurn)
			synctest.Wait()
			transferred, _ := m.TransferredBuckets()
			return transferred
		}
		for left := top.CountMigrating(); left > 1; {
			transferred := arrived()
			if len(transferred) == 0 {
				t.Errorf("%d buckets are left, and nothing is sent", left)
				break
			}
			top = give(top.AdvanceMigrations(transferred, transferred, 4, nil), nil)
			top = give(top.AdvanceMigrations(nil, transferred, 4, nil), nil)
			left = top.CountMigrating()
			m.NotifyChange()
		}
		if close(answer); len(arrived()) != 1 {
			t.Errorf("the slow one has not arrived: %+v", top.ReplicaSets[slow])
		}
		stop()
		running.Wait()
		if most != 2 {
			t.Errorf("%d were sent at once", most)
		}
		for b, n := range begun {
			if n != 1 {
				t.Errorf("bucket %d was sent %d times", b, n)
			}
		}
	})
}

// What cannot be sent is tried again soon at first, and then once in a while, also while
// other buckets are on their way: each try may cost a message and a look at the store.
func TestFailuresAreTriedAgainInAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		tries := map[unkai.Bucket]int{}
		slow, answer := unkai.Bucket(16), make(chan struct{})
		m, give := moving(t, &keeper{}, func(_ context.Context, b unkai.Bucket, _ unkai.Epoch) (int64, error) {
			mu.Lock()
			if slow == 16 {
				slow = b
			}
			tries[b]++
			mu.Unlock()
			if b == slow {
				<-answer
				return 1, nil
			}
			time.Sleep(time.Millisecond)
			return 0, errNotInstalled
		})
		top := give(topology.New(9, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1}), nil)
		top = give(top.Join(topology.Node{ID: 2, Weight: 1}))
		top = give(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []unkai.NodeID{2}}, nil, 1))
		give(top.AdvanceMigrations(nil, nil, 16, nil), nil)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { m.Run(ctx) })
		const seconds = 20
		time.Sleep(seconds * time.Second)
		close(answer)
		stop()
		running.Wait()
		for b, n := range tries {
			if b != slow && (n < seconds/2 || n > seconds+8) {
				t.Errorf("bucket %d was tried %d times in %d s", b, n, seconds)
			}
		}
		if len(tries) < 4 {
			t.Errorf("only %d buckets were tried", len(tries))
		}
	})
}

// Others leave a bucket to who is to send it, however often that fails at first; but not
// when it fails still after a while, nor when it set out anew.
func TestOthersArePatientForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fails := true
		m, give := moving(t, &keeper{}, func(context.Context, unkai.Bucket, unkai.Epoch) (int64, error) {
			if fails {
				return 0, bucketrpc.ErrReplicaNotReady
			}
			return 1, nil
		})
		top := give(topology.New(9, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1}), nil)
		top = give(top.Join(topology.Node{ID: 2, Weight: 1}))
		top = give(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []unkai.NodeID{2}}, nil, 1))
		top = give(top.AdvanceMigrations(nil, nil, 16, nil), nil)
		b := unkai.Bucket(slices.IndexFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool { return len(s.Joining) > 0 }))
		try := func() {
			m.work(t.Context())
			m.running.Wait()
		}
		for range 5 {
			try()
			if !m.IsPending(b) {
				t.Fatal("what fails at first is left to others")
			}
			time.Sleep(lenience / 10)
		}
		time.Sleep(10 * lenience) // in which others were sent
		if !m.IsPending(b) {
			t.Error("what was not tried again is left to others")
		}
		try()
		if m.IsPending(b) {
			t.Error("what fails for long is not left to others")
		}
		if since := top.Route(b).ChangedEpoch; !m.migrationOf(b, since).stuck || m.migrationOf(b, since+1).stuck {
			t.Error("what set out anew is not tried anew")
		}
	})
}

// Who has not heard that a bucket is on its way will send it soon.
func TestWhoIsBehindSaysSo(t *testing.T) {
	m, give := moving(t, &keeper{}, nil)
	top := give(topology.New(9, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1}), nil)
	top = give(top.Join(topology.Node{ID: 2, Weight: 1}))
	top = give(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []unkai.NodeID{2}}, nil, 1))
	top = give(top.AdvanceMigrations(nil, nil, 16, nil), nil)
	on := unkai.Bucket(slices.IndexFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool { return len(s.Joining) > 0 }))
	off := unkai.Bucket(slices.IndexFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool { return len(s.Joining) == 0 }))
	for _, test := range []struct {
		b           unkai.Bucket
		later       int // the epoch in which who asks knows it
		transferred bool
		want        prospect
	}{{off, 0, false, none}, {on, 0, false, pending}, {off, 1, false, behind}, {on, 1, false, behind}, {on, -1, false, none}, {on, 0, true, none}} {
		since := top.Route(test.b).ChangedEpoch
		if test.transferred {
			m.states = make([]bucketState, top.Buckets)
			m.states[test.b].migration = migration{since: since, transferred: true, bytes: 1}
		}
		epoch := unkai.Epoch(int(top.Route(test.b).Epoch) + test.later)
		out, err := m.servePending(wire.NewReader(bucketrpc.AppendBucketRef(nil, test.b, epoch)))
		if err != nil || len(out) != 1 || prospect(out[0]) != test.want {
			t.Errorf("%+v: %v, %v", test, out, err)
		}
	}
}

// Of more buckets than fit into a question all are asked for.
func TestOthersAreAskedForAllBuckets(t *testing.T) {
	top := topology.New(9, 4*bucketrpc.MaxBuckets, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	var list []departure
	var which []int
	for b := range 2*bucketrpc.MaxBuckets + 1 {
		list, which = append(list, departure{bucket: unkai.Bucket(b)}), append(which, b)
	}
	m := &Migrator{Client: &bucketrpc.Client{Send: func(_ context.Context, _ unkai.NodeID, q []byte) (reply []byte, _ error) {
		n := (len(q) - 1) / 6
		if n > bucketrpc.MaxBuckets {
			t.Errorf("asked for %d at once", n)
		}
		for range n {
			if bucketrpc.Kind(q[0]) == bucketrpc.MsgPending {
				reply = append(reply, byte(pending))
			} else {
				reply = wire.AppendU64(wire.AppendU64(append(reply, byte(bucketrpc.StatusOK)), 7), 8)
			}
		}
		return reply, nil
	}}}
	said := map[unkai.Bucket]prospect{}
	m.askPending(t.Context(), 2, &top, list, said)
	for _, d := range list {
		if said[d.bucket] != pending {
			t.Fatalf("of bucket %d it says %v", d.bucket, said[d.bucket])
		}
	}
	if all := m.askSummaries(t.Context(), 2, &top, list, which); len(all) != len(list) || all[len(list)-1] != (bucketSummary{true, 7, 8}) {
		t.Errorf("%d of %d have answered", len(all), len(list))
	}
}
