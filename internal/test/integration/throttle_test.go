package integration_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/telemetry/latency"
)

// A node throttles its transfers to a slow receiver, and any node reports that for the running job.
func TestJobReportsThrottledNodes(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		c := dial(t, all[0])
		for i := range 400 {
			c.set(fmt.Sprint("long", i), strings.Repeat("v", 64<<10))
		}
		// Make the job last long enough to observe, at a rate above the throttle's minimum.
		if _, err := all[0].Operator().ControlJob(t.Context(), api.JobAction{Action: "throttle", Throttle: 500 << 10}); err != nil {
			t.Fatal(err)
		}
		fourth := startWith(t, withDefaults, all[0].PeerAddr())
		for until := time.Now().Add(testTimeout); ; time.Sleep(20 * time.Millisecond) {
			for _, n := range all {
				n.Throttle().RecordResponse(time.Minute, false) // As from a slow receiver
			}
			jobs, err := fourth.Operator().Jobs(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if jobs.Running != nil && len(jobs.Running.Throttled) > 0 {
				for _, s := range jobs.Running.Throttled {
					if !s.SlowDisk || s.Rate == 0 || !slices.ContainsFunc(all, func(n *node.Node) bool { return n.ID().String() == s.Node }) {
						t.Errorf("%+v", s)
					}
				}
				return
			}
			if time.Now().After(until) {
				t.Fatalf("%+v", jobs)
			}
		}
	})
}

// countObservedBatches returns the number of batches whose latency the nodes' throttles have seen.
func countObservedBatches(all []*node.Node) (reads, writes int) {
	for _, n := range all {
		recorder := n.Throttle().Latencies
		readLatencies := recorder.Snapshot(latency.Reads)
		writeLatencies := recorder.Snapshot(latency.Writes)
		reads += readLatencies.Count()
		writes += writeLatencies.Count()
	}
	return reads, writes
}

// Coordinators measure the latency of client batches, but not of the node's own work.
func TestThrottleObservesOnlyClientBatches(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			runVirtualSmoke(t, func(t *testing.T) {
				all := startCluster(t, size, withDefaults)
				readsBefore, writesBefore := countObservedBatches(all)
				batches := func() (reads, writes int) {
					reads, writes = countObservedBatches(all)
					return reads - readsBefore, writes - writesBefore
				}
				c := dial(t, all[0])
				c.checkKeys(300)
				r, w := batches()
				if r == 0 || w != 0 {
					t.Errorf("reading makes %d reads and %d writes", r, w)
				}
				c.set("key000000", "v")
				if r2, w2 := batches(); w2 != w+1 || r2 != r {
					t.Errorf("a set makes %d reads and %d writes", r2-r, w2-w)
				}
			})
		})
	}
}

// Under client load, a job that replaces a dead node starts all its buckets at once, and the
// senders report that restoring replicas has priority.
func TestReplacingDeadNodeHasPriority(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		c := dial(t, all[0])
		for i := range 128 {
			c.set(fmt.Sprint("long", i), strings.Repeat("v", 32<<10))
		}
		setThrottle(t, all[0], 500<<10) // Makes the job last long enough to observe
		spare, dead := startWith(t, withManualAttach, all[0].PeerAddr()), all[2].ID().String()
		stop(t, all[2])
		startReaders(t, all[:2]...)
		time.Sleep(3 * time.Second)
		_, job := startJob(t, all[0], "replace", dead, spare.ID().String())
		job = awaitJob(t, all[0], job.ID, func(j api.Job) bool { return len(j.Throttled) > 0 })
		if s := job.Throttled[0]; !s.Rebuilding {
			t.Errorf("got %+v, want a rebuild", s)
		}
		if queued := all[0].Topology().StartableBuckets(1 << 16); len(queued) > 0 {
			t.Errorf("%d buckets are still queued", len(queued))
		}
	})
}
