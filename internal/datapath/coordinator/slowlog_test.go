package coordinator_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/telemetry/activity"
)

// slowReplica blocks its caller for stall and responds after a further delay.
type slowReplica struct {
	*replica.Local
	after, stall time.Duration
	isOwn        bool // The replica is in the coordinator's process
}

func (l slowReplica) Read(c *replica.Call) bool    { return l.respondLater(c, l.Local.Read) }
func (l slowReplica) Prepare(c *replica.Call) bool { return l.respondLater(c, l.Local.Prepare) }
func (l slowReplica) Accept(c *replica.Call) bool  { return l.respondLater(c, l.Local.Accept) }

func (l slowReplica) respondLater(c *replica.Call, do func(*replica.Call) bool) bool {
	time.Sleep(l.stall)
	q := cloneCall(c)
	if l.isOwn { // Only a message omits the value of a call that has a patch
		q.Item.Value = append([]byte(nil), c.Item.Value...)
	}
	time.AfterFunc(l.after, func() {
		do(q)
		c.Status, c.Err, c.Found, c.HighestBallot = q.Status, q.Err, q.Found, q.HighestBallot
		c.Done.OnCallDone(c)
	})
	return false
}

// slowStore is a local replica whose reads wait for the disk.
type slowStore struct {
	*replica.Local
	delay *time.Duration
}

func (l slowStore) Read(c *replica.Call) bool {
	if *l.delay == 0 {
		return l.Local.Read(c)
	}
	return slowReplica{Local: l.Local, after: *l.delay}.Read(c)
}

// The slow log records slow operations with their timings, and omits fast ones.
func TestSlowLogRecordsTimings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		wait := map[kv.NodeID]time.Duration{2: 150 * time.Millisecond, 3: 300 * time.Millisecond}
		var slow activity.SlowLog
		var stall time.Duration // Simulates a pause before the operation starts to wait
		var readDelay time.Duration
		node := c.Nodes[0].NewCoordinator(coordinator.Config{
			Local: slowStore{c.Nodes[0].Local, &readDelay},
			Now:   func() int64 { return time.Now().UnixMilli() },
			Remote: func(to kv.NodeID) coordinator.Replica {
				return slowReplica{Local: c.Nodes[to-1].Local, after: wait[to], stall: stall}
			}, SlowLog: &slow,
		})
		key := c.keyOfFirstNode()
		do := func(op kv.Op, wantLogged bool) {
			t.Helper()
			b := kv.Batch{Ops: []kv.Op{op}}
			node.Do(&b)
			if r := b.Results[0]; r.Err != nil || r.Noted != wantLogged {
				t.Errorf("%v: %+v", op.Kind, r)
			}
		}
		do(set(key, "first"), true)
		var queuedDone = make(chan struct{})
		go func() {
			time.Sleep(50 * time.Millisecond)
			do(set(key, "third"), true)
			close(queuedDone)
		}()
		do(set(key, "second"), true)
		<-queuedDone
		do(get(key), true)
		stall = 20 * time.Millisecond
		do(set(key, "fourth"), true)
		stall, readDelay = 0, 30*time.Millisecond
		do(set(key, "fifth"), true)
		readDelay = 0
		slow.SetThreshold(400 * time.Millisecond)
		do(get(key), false)
		all := slow.Recent()
		if len(all) != 6 {
			t.Fatalf("%+v", all)
		}
		for i, want := range []activity.SlowOp{
			{Kind: "set", Duration: 180, Store: 30, Replicas: 150, LastNode: 2,
				RoundTrips: 1},
			{Kind: "set", Duration: 170, Replicas: 170, LastNode: 2, RoundTrips: 1},
			{Kind: "get", Duration: 150, Replicas: 150, LastNode: 2, RoundTrips: 1},
			{Kind: "set", Duration: 250, Queue: 100, Replicas: 150, LastNode: 2, RoundTrips: 1},
			{Kind: "set", Duration: 150, Replicas: 150, LastNode: 2, RoundTrips: 1},
		} {
			if got := all[i]; got.Kind != want.Kind || got.Duration != want.Duration || got.Timings != want.Timings || string(got.Key) != key {
				t.Errorf("operation %d from the end: %+v, want %+v", i, got, want)
			}
		}
		time.Sleep(time.Second) // Let the last replicas respond
	})
}

// The time of an operation belongs to the replicas if it has made a round trip. Otherwise it belongs to the store,
// unless the operation has failed.
func TestSlowLogAttributesTimeOfWrites(t *testing.T) {
	for _, tc := range []struct {
		replicas int
		err      error
		want     activity.Timings
	}{
		{1, nil, activity.Timings{Store: 200}},
		{1, store.ErrFull, activity.Timings{}},
		{3, store.ErrFull, activity.Timings{Replicas: 203, LastNode: 3, RoundTrips: 1}},
	} {
		withReplicas(t, tc.replicas, func(t *testing.T, c *cluster, key string) {
			var slow activity.SlowLog
			node := c.newNode(1, func(to kv.NodeID, kind callKind, call *replica.Call) time.Duration {
				if kind == readCall {
					return 0
				}
				if tc.err != nil {
					call.Status, call.Err = replica.Failed, tc.err
				}
				return map[kv.NodeID]time.Duration{1: 200 * ms, 2: 201 * ms, 3: 203 * ms}[to]
			}, func(cfg *coordinator.Config) {
				cfg.SlowLog = &slow
				cfg.Now = func() int64 { return time.Now().UnixMilli() }
			})
			runOps(node, set(key, "v"))
			if got := slow.Recent(); len(got) != 1 || got[0].Timings != tc.want {
				t.Errorf("%+v: got %+v", tc, got)
			}
		})
	}
}
