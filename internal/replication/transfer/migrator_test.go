package transfer

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
)

// fakeBuckets records the buckets that are dropped.
type fakeBuckets struct {
	mu      sync.Mutex
	dropped []kv.Bucket
	err     error

	topology      func() *topology.Topology
	droppedEpochs [16]kv.Epoch
}

func (fake *fakeBuckets) WaitForInFlight() {}

func (fake *fakeBuckets) HasFormerCopy(b kv.Bucket) bool {
	fake.mu.Lock()
	defer fake.mu.Unlock()
	route := fake.topology().Route(b)
	return !slices.Contains(route.Members, 1) && fake.droppedEpochs[b] != route.ChangedEpoch
}

func (fake *fakeBuckets) Drop(b kv.Bucket, changed kv.Epoch) error {
	fake.mu.Lock()
	defer fake.mu.Unlock()
	if fake.err == nil {
		fake.dropped = append(fake.dropped, b)
		fake.droppedEpochs[b] = changed
	}
	return fake.err
}

// newTestMigrator returns a Migrator for node 1 and a function that sets its topology.
func newTestMigrator(t *testing.T, fake *fakeBuckets, send func(context.Context, kv.Bucket, kv.Epoch) (int64, error)) (*Migrator, func(topology.Topology, error) topology.Topology) {
	t.Helper()
	var mu sync.Mutex
	var current *topology.Topology
	m := &Migrator{Buckets: fake, testTransfer: send, Client: &bucketrpc.Client{Self: 1, Log: slog.New(slog.DiscardHandler), Topology: func() *topology.Topology {
		mu.Lock()
		defer mu.Unlock()
		return current
	}}}
	fake.topology = m.Topology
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
		current = &top
		return top
	}
}

func allBuckets() (b []kv.Bucket) {
	for i := range 16 {
		b = append(b, kv.Bucket(i))
	}
	return b
}

// A bucket that was assigned and unassigned between two passes is still dropped. Only then may the
// node receive it again.
func TestDropsBucketAssignedBetweenPasses(t *testing.T) {
	fake := &fakeBuckets{}
	m, setTopology := newTestMigrator(t, fake, nil)
	top := setTopology(topology.New(9, 16, 1, 1, 1, topology.Node{ID: 2, Weight: 1}), nil)
	top = setTopology(top.Join(topology.Node{ID: 1, Weight: 1}))
	m.runPass(t.Context())
	if len(fake.dropped) != 16 {
		t.Fatalf("first pass dropped %d buckets, want 16", len(fake.dropped))
	}
	m.runPass(t.Context())
	if len(fake.dropped) != 16 {
		t.Error("second pass dropped buckets again")
	}
	top = setTopology(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{1}}, nil, 1))
	top = setTopology(top.AdvanceMigrations(nil, nil, 16, nil), nil)
	migrating := top.CountMigrating()
	top = setTopology(top.CancelJob()) // no pass ran during the job
	if got := m.DroppedBuckets(); len(got) > 0 {
		t.Errorf("%v reported as dropped before a pass", got)
	}
	fake.err = errors.New("the disk does not answer")
	m.runPass(t.Context())
	if got := m.DroppedBuckets(); len(got) > 0 {
		t.Errorf("%v reported as dropped although Drop failed", got)
	}
	fake.err = nil
	m.runPass(t.Context())
	if got := m.DroppedBuckets(); len(got) != migrating || len(fake.dropped) != 16+migrating {
		t.Errorf("%d of %d buckets reported as dropped, %d dropped", len(got), migrating, len(fake.dropped)-16)
	}
	if top = setTopology(top.ConfirmDeletes(map[kv.Seat][]kv.Bucket{2: m.DroppedBuckets()}), nil); top.HasPendingDeletes() {
		t.Error("deletes are still pending")
	}
}

// A paused job sends nothing. A transferred bucket is reported with its size, and only for the
// migration in which it was sent.
func TestPausedJobsSendNothing(t *testing.T) {
	var mu sync.Mutex
	var transferred int
	fake := &fakeBuckets{}
	m, setTopology := newTestMigrator(t, fake, func(context.Context, kv.Bucket, kv.Epoch) (int64, error) {
		mu.Lock()
		defer mu.Unlock()
		transferred++
		return 30, nil
	})
	top := setTopology(topology.New(9, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1}), nil)
	top = setTopology(top.Join(topology.Node{ID: 2, Weight: 1}))
	top = setTopology(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{2}}, nil, 1))
	top = setTopology(top.AdvanceMigrations(nil, nil, 16, nil), nil)
	top = setTopology(top.PauseJob(1))
	m.runPass(t.Context())
	m.running.Wait()
	if buckets, _ := m.TransferredBuckets(); transferred != 0 || len(buckets) != 0 {
		t.Errorf("%d buckets were sent for a paused job", transferred)
	}
	top = setTopology(top.ResumeJob(2))
	m.runPass(t.Context())
	m.running.Wait()
	buckets, bytes := m.TransferredBuckets()
	if len(buckets) != top.CountMigrating() || transferred != len(buckets) || slices.ContainsFunc(bytes, func(n int64) bool { return n != 30 }) {
		t.Errorf("%v, %v, %d buckets", buckets, bytes, transferred)
	}
	top = setTopology(top.CancelJob())
	next, _ := top.AdvanceJob(nil, 2)
	top = setTopology(next, nil)
	top = setTopology(top.ConfirmDeletes(map[kv.Seat][]kv.Bucket{2: allBuckets()}), nil)
	setTopology(top.Attach(2))
	if buckets, _ := m.TransferredBuckets(); len(buckets) != 0 {
		t.Errorf("%v were transferred in an earlier epoch", buckets)
	}
}

// A slow transfer does not delay buckets that start migrating later, and the concurrency limit
// still holds.
func TestSlowReceiverDoesNotBlockOtherBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		attempts, active, maxActive := map[kv.Bucket]int{}, 0, 0
		slow, unblock := kv.Bucket(16), make(chan struct{})
		m, setTopology := newTestMigrator(t, &fakeBuckets{}, func(_ context.Context, b kv.Bucket, _ kv.Epoch) (int64, error) {
			mu.Lock()
			if slow == 16 {
				slow = b
			}
			attempts[b]++
			active++
			maxActive = max(maxActive, active)
			mu.Unlock()
			if b == slow {
				<-unblock
			} else {
				time.Sleep(time.Millisecond)
			}
			mu.Lock()
			active--
			mu.Unlock()
			return 1, nil
		})
		top := setTopology(topology.New(9, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1}), nil)
		for id := kv.NodeID(2); id < 30; id++ { // enough nodes to limit each to two transfers
			top = setTopology(top.Join(topology.Node{ID: id, Weight: 1}))
		}
		top = setTopology(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{2, 3, 4}}, nil, 1))
		top = setTopology(top.AdvanceMigrations(nil, nil, 4, nil), nil)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { m.Run(ctx) })
		arrived := func() []kv.Bucket {
			synctest.Sleep(2 * maxPollInterval)
			transferred, _ := m.TransferredBuckets()
			return transferred
		}
		for left := top.CountMigrating(); left > 1; {
			transferred := arrived()
			if len(transferred) == 0 {
				t.Errorf("%d buckets are left, and nothing is sent", left)
				break
			}
			top = setTopology(top.AdvanceMigrations(transferred, transferred, 4, nil), nil)
			top = setTopology(top.AdvanceMigrations(nil, transferred, 4, nil), nil)
			left = top.CountMigrating()
			m.NotifyChange()
		}
		if close(unblock); len(arrived()) != 1 {
			t.Errorf("the slow bucket was not transferred: %+v", top.ReplicaSets[slow])
		}
		stop()
		running.Wait()
		if maxActive != 2 {
			t.Errorf("got %d concurrent transfers, want 2", maxActive)
		}
		for b, n := range attempts {
			if n != 1 {
				t.Errorf("bucket %d was sent %d times", b, n)
			}
		}
	})
}

// Retries back off even while other transfers are running, because each may cost an RPC and a scan.
func TestFailedTransfersBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		tries := map[kv.Bucket]int{}
		slow, unblock := kv.Bucket(16), make(chan struct{})
		m, setTopology := newTestMigrator(t, &fakeBuckets{}, func(_ context.Context, b kv.Bucket, _ kv.Epoch) (int64, error) {
			mu.Lock()
			if slow == 16 {
				slow = b
			}
			tries[b]++
			mu.Unlock()
			if b == slow {
				<-unblock
				return 1, nil
			}
			time.Sleep(time.Millisecond)
			return 0, errNotInstalled
		})
		top := setTopology(topology.New(9, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1}), nil)
		top = setTopology(top.Join(topology.Node{ID: 2, Weight: 1}))
		top = setTopology(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{2}}, nil, 1))
		setTopology(top.AdvanceMigrations(nil, nil, 16, nil), nil)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { m.Run(ctx) })
		const seconds = 20
		time.Sleep(seconds * time.Second)
		close(unblock)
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

// A bucket stays pending at its preferred sender until an attempt fails after the grace period. A
// new migration resets that state.
func TestBucketStaysPendingDuringGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fails := true
		m, setTopology := newTestMigrator(t, &fakeBuckets{}, func(context.Context, kv.Bucket, kv.Epoch) (int64, error) {
			if fails {
				return 0, bucketrpc.ErrReplicaNotReady
			}
			return 1, nil
		})
		top := setTopology(topology.New(9, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1}), nil)
		top = setTopology(top.Join(topology.Node{ID: 2, Weight: 1}))
		top = setTopology(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{2}}, nil, 1))
		top = setTopology(top.AdvanceMigrations(nil, nil, 16, nil), nil)
		b := kv.Bucket(slices.IndexFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool { return len(s.Joining) > 0 }))
		try := func() {
			m.runPass(t.Context())
			m.running.Wait()
		}
		for range 5 {
			try()
			if !m.IsPending(b) {
				t.Fatal("bucket is not pending during the grace period")
			}
			time.Sleep(senderGracePeriod / 10)
		}
		time.Sleep(10 * senderGracePeriod) // no retry happens during this time
		if !m.IsPending(b) {
			t.Error("bucket is not pending although no retry has failed")
		}
		try()
		if m.IsPending(b) {
			t.Error("bucket is still pending after a failure beyond the grace period")
		}
		if startEpoch := top.Route(b).ChangedEpoch; !m.migrationOf(b, startEpoch).stuck || m.migrationOf(b, startEpoch+1).stuck {
			t.Error("stuck must be set for this migration only")
		}
	})
}

func TestHandlePendingStatuses(t *testing.T) {
	m, setTopology := newTestMigrator(t, &fakeBuckets{}, nil)
	top := setTopology(topology.New(9, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1}), nil)
	top = setTopology(top.Join(topology.Node{ID: 2, Weight: 1}))
	top = setTopology(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{2}}, nil, 1))
	top = setTopology(top.AdvanceMigrations(nil, nil, 16, nil), nil)
	on := kv.Bucket(slices.IndexFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool { return len(s.Joining) > 0 }))
	off := kv.Bucket(slices.IndexFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool { return len(s.Joining) == 0 }))
	for _, test := range []struct {
		b           kv.Bucket
		epochOffset int // the caller's epoch minus the local one
		transferred bool
		want        sendStatus
	}{{off, 0, false, sendNone}, {on, 0, false, sendPending}, {off, 1, false, sendBehind}, {on, 1, false, sendBehind}, {on, -1, false, sendNone}, {on, 0, true, sendNone}} {
		startEpoch := top.Route(test.b).ChangedEpoch
		if test.transferred {
			m.states = make([]bucketState, top.Buckets)
			m.states[test.b].migration = migration{startEpoch: startEpoch, transferred: true, bytes: 1}
		}
		epoch := kv.Epoch(int(top.Route(test.b).Epoch) + test.epochOffset)
		out, err := m.handlePending(wire.NewReader(bucketrpc.AppendBucketRef(nil, test.b, epoch)))
		if err != nil || len(out) != 1 || sendStatus(out[0]) != test.want {
			t.Errorf("%+v: %v, %v", test, out, err)
		}
	}
}

func TestLargeBucketListsAreSplit(t *testing.T) {
	top := topology.New(9, 4*bucketrpc.MaxBuckets, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	var list []transferTask
	var indexes []int
	for b := range 2*bucketrpc.MaxBuckets + 1 {
		list, indexes = append(list, transferTask{bucket: kv.Bucket(b)}), append(indexes, b)
	}
	m := &Migrator{Client: &bucketrpc.Client{Send: func(_ context.Context, _ kv.NodeID, request []byte) (reply []byte, _ error) {
		n := (len(request) - 1) / 6
		if n > bucketrpc.MaxBuckets {
			t.Errorf("got %d buckets in one request", n)
		}
		for range n {
			if bucketrpc.Kind(request[0]) == bucketrpc.MsgPending {
				reply = append(reply, byte(sendPending))
			} else {
				reply = wire.AppendU64(wire.AppendU64(append(reply, byte(bucketrpc.StatusOK)), 7), 8)
			}
		}
		return reply, nil
	}}}
	if got := m.fetchSendStatuses(t.Context(), 2, &top.View, list); string(got) != strings.Repeat(string(rune(sendPending)), len(list)) {
		t.Errorf("got %d statuses, want %d that are all pending", len(got), len(list))
	}
	if all := m.fetchSummaries(t.Context(), 2, &top.View, list, indexes); len(all) != len(list) || all[len(list)-1] != (bucketSummary{true, 7, purge.Bounds{MinBallot: 8}}) {
		t.Errorf("got %d summaries, want %d", len(all), len(list))
	}
}
