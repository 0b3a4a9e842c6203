package node_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// A node whose receiver is slow brings less, and any node says so of the job while it
// runs.
func TestAJobSaysWhatItIsSlowedBy(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 3, plain)
		c := dial(t, all[0])
		for i := range 400 {
			c.set(fmt.Sprint("long", i), strings.Repeat("v", 64<<10))
		}
		// So that the job lasts long enough to be seen; faster than what nobody notices.
		if _, err := all[0].Operator().ControlJob(t.Context(), api.JobAction{Action: "throttle", Throttle: 500 << 10}); err != nil {
			t.Fatal(err)
		}
		fourth := built(t, plain, all[0].PeerAddr())
		for until := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
			for _, n := range all {
				n.ReceiverSlow()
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

// What clients wait is seen at the coordinators of their keys, and by none for the node's
// own work.
func TestClientsAreSeen(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				all := cluster(t, size, plain)
				var seen []func() (reads, writes int64)
				for _, n := range all {
					seen = append(seen, n.Seen())
				}
				batches := func() (reads, writes int64) {
					for _, count := range seen {
						r, w := count()
						reads, writes = reads+r, writes+w
					}
					return reads, writes
				}
				c := dial(t, all[0])
				c.check(300)
				r, w := batches()
				if r == 0 || w != 0 {
					t.Errorf("reading makes %d reads and %d writes", r, w)
				}
				c.set("key000000", "v")
				if more, now := batches(); now != w+1 || more != r {
					t.Errorf("a set makes %d reads and %d writes", more-r, now-w)
				}
			})
		})
	}
}
