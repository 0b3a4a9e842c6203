package coordinator_test

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
)

// reservationFile records the bounds that a coordinator has persisted.
type reservationFile struct {
	bounds []uint64
	err    error
}

func (f *reservationFile) configure(cfg *coordinator.Config) {
	cfg.Reserve = func(bound uint64) error {
		runtime.Gosched() // As a write to disk would
		if f.err == nil {
			f.bounds = append(f.bounds, bound)
		}
		return f.err
	}
}

// A restarted node could repeat a ballot that it has sent without a persisted bound.
func TestBallotIsReservedBeforeItIsSent(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		for _, newOp := range []func(string) kv.Op{addOp, func(key string) kv.Op { return set(key, "v") }} {
			withReplicas(t, replicas, func(t *testing.T, c *cluster, key string) {
				file := &reservationFile{err: errors.New("cannot persist the bound")}
				node := c.newNode(1, func(_ kv.NodeID, kind callKind, call *replica.Call) time.Duration {
					if kind != readCall && (len(file.bounds) == 0 || call.Ballot.Counter() > slices.Max(file.bounds)) {
						t.Errorf("the ballot %v is sent with the bounds %v", call.Ballot, file.bounds)
					}
					return 0
				}, file.configure)
				if res := runOps(node, newOp(key))[0]; res.Status != kv.Failed || !errors.Is(res.Err, file.err) {
					t.Errorf("without a bound: got %s", formatResult(res))
				}
				file.err = nil
				results := runOps(node, newOp(key), set(key, "1"), incr(key))
				if results[0].Status != kv.OK || results[2].Number != 2 || len(file.bounds) != 1 {
					t.Errorf("got %+v with the bounds %v, want one bound for all", results, file.bounds)
				}
			})
		}
	}
}

func TestReservationFollowsOtherCoordinators(t *testing.T) {
	const atStart = 1 << 20
	for _, tc := range []struct {
		counter       uint64
		before, after bool
	}{
		{atStart, true, true},
		{atStart + 1, false, true},
		{register.MaxSharedCounter, false, true},
		{register.MaxSharedCounter + 1, false, false},
	} {
		withReplicas(t, 1, func(t *testing.T, c *cluster, _ string) {
			var file reservationFile
			node := c.newNode(1, noDelay, file.configure, func(cfg *coordinator.Config) { cfg.MinCounter = atStart })
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go node.RunReservations(ctx)
			ballot := kv.MakeBallot(tc.counter, 2)
			before := node.IsReserved(ballot)
			synctest.Wait()
			isPersisted := len(file.bounds) > 0 && file.bounds[0] >= tc.counter
			after := node.IsReserved(ballot)
			if before != tc.before || after != tc.after || isPersisted != (after != before) {
				t.Errorf("%+v: reserved before: %t, after: %t, with the bounds %v", tc, before, after, file.bounds)
			}
		})
	}
}

// The promise that an accept piggybacks must not exceed the highest counter either.
func TestReservationEndsOneStrideBeforeLastCounter(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, c *cluster, _ string) {
		node := c.newNode(1, noDelay)
		last := kv.MakeBallot(register.MaxCounter-kv.Stride, 1)
		if err := node.ReserveBallot(last); err != nil || !node.IsReserved(last) || node.BallotsUsed() != 1 {
			t.Errorf("the last ballot: got %v, and %v of the ballots are used", err, node.BallotsUsed())
		}
		err := node.ReserveBallot(kv.MakeBallot(last.Counter()+1, 1))
		if !errors.Is(err, coordinator.ErrTooFewReplicas) {
			t.Errorf("the next ballot: got %v, want an error that lets another node try", err)
		}
	})
}

func TestPersistedBoundNeverFalls(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, c *cluster, _ string) {
		var file reservationFile
		node := c.newNode(1, noDelay, file.configure)
		var wg sync.WaitGroup
		for i := range uint64(32) {
			wg.Go(func() {
				ballot := kv.MakeBallot((1+i*7%32)<<30, 1)
				if err := node.ReserveBallot(ballot); err != nil || !node.IsReserved(ballot) {
					t.Errorf("%v is not reserved: %v", ballot, err)
				}
			})
		}
		if wg.Wait(); !slices.IsSorted(file.bounds) {
			t.Errorf("got the bounds %v", file.bounds)
		}
	})
}
