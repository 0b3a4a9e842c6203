package coordinator_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/activity"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
)

// late is a remote replica that answers after some time.
type late struct {
	*replica.Local
	after, stall time.Duration
}

func (l late) Read(c *replica.Call) bool    { return l.later(c, l.Local.Read) }
func (l late) Prepare(c *replica.Call) bool { return l.later(c, l.Local.Prepare) }
func (l late) Accept(c *replica.Call) bool  { return l.later(c, l.Local.Accept) }

func (l late) later(c *replica.Call, do func(*replica.Call) bool) bool {
	time.Sleep(l.stall)
	q := question(c)
	time.AfterFunc(l.after, func() {
		do(q)
		c.Status, c.Err, c.Found, c.HighestBallot = q.Status, q.Err, q.Found, q.HighestBallot
		c.Done.OnCallDone(c)
	})
	return false
}

// What takes long is remembered with where its time went, and what is quick is not.
func TestSlowOperationsAreExplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		wait := map[unkai.NodeID]time.Duration{2: 150 * time.Millisecond, 3: 300 * time.Millisecond}
		var slow activity.SlowLog
		var stall time.Duration // the machine stands still before the operation waits
		node := coordinator.New(coordinator.Config{
			Self: 1, Local: c.locals[0], Topology: c.tops[0].Load, Now: func() int64 { return time.Now().UnixMilli() }, MaxValue: 1 << 20, Timeout: time.Second,
			Remote: func(to unkai.NodeID) coordinator.Replica { return late{c.locals[to-1], wait[to], stall} }, SlowLog: &slow,
		})
		key := c.ownKey()
		do := func(op unkai.Op, noted bool) {
			t.Helper()
			b := unkai.Batch{Ops: []unkai.Op{op}}
			node.Do(&b)
			if r := b.Results[0]; r.Err != nil || r.Noted != noted {
				t.Errorf("%v: %+v", op.Kind, r)
			}
		}
		do(set(key, "first"), true)
		var behind = make(chan struct{})
		go func() {
			time.Sleep(50 * time.Millisecond)
			do(set(key, "third"), true)
			close(behind)
		}()
		do(set(key, "second"), true)
		<-behind
		do(get(key), true)
		stall = 20 * time.Millisecond
		do(set(key, "fourth"), true)
		stall = 0
		slow.SetThreshold(400 * time.Millisecond)
		do(get(key), false)
		all := slow.Recent()
		if len(all) != 5 {
			t.Fatalf("%+v", all)
		}
		for i, want := range []activity.SlowOp{
			{Kind: "set", Duration: 170, Timings: activity.Timings{Replicas: 170, LastNode: 2, RoundTrips: 1}},
			{Kind: "get", Duration: 150, Timings: activity.Timings{Replicas: 150, LastNode: 2, RoundTrips: 1}},
			{Kind: "set", Duration: 250, Timings: activity.Timings{Queue: 100, Replicas: 150, LastNode: 2, RoundTrips: 1}},
			{Kind: "set", Duration: 150, Timings: activity.Timings{Replicas: 150, LastNode: 2, RoundTrips: 1}},
		} {
			if got := all[i]; got.Kind != want.Kind || got.Duration != want.Duration || got.Timings != want.Timings || string(got.Key) != key {
				t.Errorf("operation %d from the end: %+v, want %+v", i, got, want)
			}
		}
		time.Sleep(time.Second) // the last replicas answer
	})
}
