package eventual

import (
	"context"
	"testing"
	"testing/synctest"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
)

// A node learns of a flush before it learns that the flush spares its write. The sweep removes the other values.
func TestSweepKeepsLateWriteUntilFlushIsConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		install := func(next topology.Topology) {
			if err := next.Seal(); err != nil {
				t.Fatal(err)
			}
			c.top = &next
		}
		c.set(t, 0, "key", "late")
		n := c.coordinatorOf("key", 0)
		late := causal.LateWrites{
			Seats: causal.SeatFilter(0).With(c.record(t, n, "key").Ballot.Seat()),
			After: now() - 1000,
		}
		install(c.top.Flush())
		s := sweep.Sweeper{Replica: n.cfg.Local, Schedule: n.cfg.Local.Sweeps, Now: now}
		for _, reachesManagers := range []bool{false, true} {
			s.RefreshTopology = func(context.Context) bool {
				if reachesManagers {
					install(c.top.ConfirmFlush(c.top.FlushEpoch, 0, late))
				}
				return reachesManagers
			}
			if err := s.Sweep(t.Context(), c.top.Locate(&kv.Op{Key: []byte("key")}).Bucket); err != nil {
				t.Fatal(err)
			}
		}
		if got := c.get(t, 0, "key"); got != "late" {
			t.Errorf("got %s", got)
		}
		install(c.top.Flush())
		s.RefreshTopology = func(context.Context) bool { return true }
		if err := s.Sweep(t.Context(), c.top.Locate(&kv.Op{Key: []byte("key")}).Bucket); err != nil {
			t.Fatal(err)
		}
		if stored := c.record(t, n, "key"); stored.Item.Exists() {
			t.Errorf("a confirmed flush has left %+v", stored)
		}
	})
}
