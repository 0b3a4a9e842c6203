package eventual

import (
	"errors"
	"slices"
	"testing"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// A result is Failed only if the operation has had no effect, and is OK only once the local store has confirmed it.
func TestResultAfterEachFaultOfLocalStore(t *testing.T) {
	const storeTimeout = 2*peerGrace + time.Second
	set, add, get, fetch := setOp("new"), kv.Op{Kind: kv.Add}, kv.Op{}, kv.Op{Siblings: true}
	unsynced := func(delay time.Duration, err error) diskFaults {
		return diskFaults{isUnsynced: true, syncDelay: delay, syncErr: err}
	}
	for name, tc := range map[string]struct {
		op       kv.Op
		faults   diskFaults
		want     kv.Status
		wantErr  error
		wantTime time.Duration
	}{
		"set, unreadable":      {set, failing("Get", errInjected), kv.Failed, errInjected, 0},
		"set, full":            {set, failing("Write", store.ErrFull), kv.Failed, store.ErrFull, 0},
		"set, quick fsync":     {set, unsynced(ms, nil), kv.OK, nil, ms},
		"set, slow fsync":      {set, unsynced(time.Second, nil), kv.OK, nil, time.Second},
		"set, failed fsync":    {set, unsynced(ms, store.ErrFailed), kv.InDoubt, store.ErrFailed, ms},
		"set, early failure":   {set, unsynced(0, store.ErrFailed), kv.InDoubt, store.ErrFailed, 0},
		"set, stalled fsync":   {set, unsynced(never, nil), kv.InDoubt, errStoreTimeout, storeTimeout},
		"add, quick fsync":     {add, unsynced(ms, nil), kv.NotStored, nil, ms},
		"add, failed fsync":    {add, unsynced(ms, store.ErrFailed), kv.Failed, store.ErrFailed, ms},
		"get, unreadable":      {get, failing("Get", errInjected), kv.Failed, errInjected, 0},
		"get, quick fsync":     {get, unsynced(ms, nil), kv.OK, nil, ms},
		"get, failed fsync":    {get, unsynced(ms, store.ErrFailed), kv.Failed, store.ErrFailed, ms},
		"get, stalled fsync":   {get, unsynced(never, nil), kv.Failed, errStoreTimeout, storeTimeout},
		"fetch, unreadable":    {fetch, failing("Get", errInjected), kv.Failed, errInjected, 0},
		"fetch, full":          {fetch, failing("Write", store.ErrFull), kv.OK, nil, 0},
		"fetch, failed fsync":  {fetch, unsynced(ms, store.ErrFailed), kv.Failed, store.ErrFailed, ms},
		"fetch, stalled fsync": {fetch, unsynced(never, nil), kv.OK, nil, storeTimeout},
	} {
		runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
			s.plant("old", 0, 1)
			want := "old"
			if tc.op.Siblings {
				s.plant("other", 1)
				want = "old,other"
			} else {
				s.trust()
			}
			s.self.disk.diskFaults = tc.faults
			res, elapsed := s.run(tc.op)
			if res.Status != tc.want || !errors.Is(res.Err, tc.wantErr) || elapsed != tc.wantTime {
				t.Errorf("%s: got %+v after %v", name, res, elapsed)
			}
			if tc.op.Kind == kv.Get && res.Status == kv.OK && valuesOf(res) != want {
				t.Errorf("%s: got %q, want %q", name, valuesOf(res), want)
			}
			s.self.disk.diskFaults = diskFaults{}
			hasEffect := s.valuesAt(0) == "new" || s.valuesAt(1) == "new"
			if res.Status == kv.Failed && (hasEffect || !errors.Is(res.Err, coordinator.ErrTooFewReplicas)) {
				t.Errorf("%s: the operation has had an effect, or the router would not retry %v", name, res.Err)
			}
		})
	}
}

// A write whose local copy has failed is in doubt whatever other nodes do, so it neither waits nor sends hints.
func TestFailedLocalWriteNeedsNoCopies(t *testing.T) {
	runScenario(t, 4, 1, 2, func(t *testing.T, s *scenario) {
		s.trust()
		s.play(0, stalled, behavior{status: replica.Fenced, delay: ms / 2})
		s.self.disk.diskFaults = diskFaults{syncDelay: ms, syncErr: store.ErrFailed}
		if res, elapsed := s.run(setOp("v")); res.Status != kv.InDoubt || elapsed > 2*ms || s.valuesAt(3) != "" {
			t.Errorf("got %+v after %v, and the hint %q", res, elapsed, s.valuesAt(3))
		}
	})
}

// A write has no effect if it may have been retried elsewhere, or if its dot could repeat after a restart.
func TestWriteIsRefusedBeforeItIsApplied(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		attempt := func(earlier uint8) uint64 { return uint64(causal.NewAttempt(7, earlier)) }
		uptime := int64(coordinator.Uptime())
		for name, tc := range map[string]struct {
			op                  kv.Op
			reserveErr, wantErr error
		}{
			"at the deadline":    {op: kv.Op{Until: uptime}},
			"after the deadline": {op: kv.Op{Until: uptime - 1}, wantErr: coordinator.ErrRequestExpired},
			"later attempt":      {op: kv.Op{Attempt: attempt(2)}},
			"earlier attempt":    {op: kv.Op{Attempt: attempt(0)}, wantErr: coordinator.ErrRequestExpired},
			"unreserved dot":     {reserveErr: errInjected, wantErr: errInjected},
		} {
			s.nextKey()
			var reserved kv.Ballot
			s.self.cfg.ReserveBallot = func(kv.Ballot) error { return nil }
			s.mustRun(kv.Op{Kind: kv.Set, Value: []byte("old"), Attempt: attempt(1)})
			s.plant("unseen", 1)
			s.play(0)
			s.self.cfg.ReserveBallot = func(b kv.Ballot) error {
				reserved = b
				return tc.reserveErr
			}
			tc.op.Kind, tc.op.Value = kv.Set, []byte("new")
			res, _ := s.run(tc.op)
			record, isApplied := s.recordIn(s.storeAt(0)), tc.wantErr == nil
			if !errors.Is(res.Err, tc.wantErr) || (res.Status == kv.Failed) == isApplied {
				t.Errorf("%s: got %+v", name, res)
			}
			if (s.valuesAt(0) == "new") != isApplied || (s.countSent("merge", 1, 2) > 0) != isApplied {
				t.Errorf("%s: the coordinator has %q and has sent %+v", name, s.valuesAt(0), s.sent)
			}
			if isApplied && reserved < record.MaxDot() {
				t.Errorf("%s: the dot %v is above the reservation %v", name, record.MaxDot(), reserved)
			}
			s.mustRun(kv.Op{}) // It needs no dot
		}
	})
}

// A compare-and-swap that fails against the local record reads the other nodes, unless the key is local. The
// operations of a batch share one timeout for that.
func TestFailedComparisonIsRepeatedAfterFetch(t *testing.T) {
	for _, isLocal := range []bool{false, true} {
		runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
			s.install(s.withSettings(topology.NamespaceUpdate{Local: &isLocal}))
			s.trust()
			s.play(0, healthy.after(ms), stalled)
			var b kv.Batch
			for range 2 {
				s.nextKey()
				*b.Add() = kv.Op{Kind: kv.Set, Key: []byte(s.key), Compare: true, CAS: uint64(s.plant("v", 1))}
			}
			start := time.Now()
			s.self.Do(&b)
			want, wantTime := kv.OK, peerGrace
			if isLocal {
				want, wantTime = kv.Miss, 0
			}
			if b.Results[0].Status != want || time.Since(start) != wantTime {
				t.Errorf("local: %t: got %+v after %v", isLocal, b.Results, time.Since(start))
			}
			s.nextKey()
			s.play(0, healthy.after(ms), healthy.after(ms))
			op := kv.Op{Kind: kv.Set, Compare: true, CAS: uint64(s.plant("v", 1))}
			if res, elapsed := s.run(op); res.Status != want || elapsed != min(wantTime, ms) {
				t.Errorf("local: %t, healthy nodes: got %+v after %v", isLocal, res, elapsed)
			}
		})
	}
}

// A write replaces what the watermark covers. A replica without a record may have lost it, so its write does not.
func TestWriteIncludesWatermarkOnlyWithRecord(t *testing.T) {
	for hasRecord, want := range map[bool]string{false: "new,old", true: "new"} {
		runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
			covered := s.plant("old", 1)
			if hasRecord {
				s.plant("own", 0)
			}
			s.setWatermark(0, covered.Counter())
			time.Sleep(time.Second)
			s.trust()
			if s.mustRun(setOp("new")); s.valuesAt(1) != want {
				t.Errorf("with a record: %t: the replica has %q, want %q", hasRecord, s.valuesAt(1), want)
			}
		})
	}
}

// After a node has lost or given away a record, its later writes must not claim to have seen its earlier ones.
func TestLaterWritesDoNotClaimDroppedOnes(t *testing.T) {
	corrupt := func(others ...behavior) func(*scenario) {
		return func(s *scenario) {
			s.self.disk.isCorrupt = true
			s.play(0, others...)
			s.run(kv.Op{Kind: kv.Add})
		}
	}
	for name, tc := range map[string]struct {
		position  int
		event     func(*scenario)
		isDropped bool
	}{
		"another write": {0, func(s *scenario) { s.mustRun(setOp("w")) }, false},
		"failed read": {0, func(s *scenario) {
			s.self.disk.diskFaults = failing("Get", errInjected)
			s.trust()
			s.run(setOp("w"))
		}, false},
		"corrupt record": {0, corrupt(), true},
		"corrupt record without a fetch": {0, func(s *scenario) {
			s.trust()
			corrupt(down, down, down)(s)
		}, true},
		"write to the hint store": {0, func(s *scenario) {
			s.self.nextDot(s.bucket, s.self.Hints().Local, 1, 0, 0, 0, false)
		}, true},
		"failed handoff": {3, func(s *scenario) {
			s.play(3, failed, down, down)
			s.self.HandOffHints(s.t.Context())
		}, false},
		"handoff": {3, func(s *scenario) { s.play(3); s.self.HandOffHints(s.t.Context()) }, true},
		"corrupt hint": {3, func(s *scenario) {
			s.self.hintDisk.isCorrupt = true
			if err := s.self.DropCorruptHints(); err != nil || s.self.hintDisk.Stats().Items > 0 {
				s.t.Errorf("the corrupt hint remains: %v", err)
			}
		}, true},
	} {
		runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
			s.play(tc.position, down, down, down)
			first := kv.Ballot(s.mustRun(setOp("v")).Item.CAS)
			tc.event(s)
			dot, since := s.self.nextDot(s.bucket, s.storeAt(tc.position), first.Seat(), now(), 0, 0, false)
			if (since >= first.Counter()) != tc.isDropped || dot.Counter() <= since {
				t.Errorf("%s: after the dot %v, the dot %v claims all since %d", name, first, dot, since)
			}
		})
	}
}

// Two nodes that touch a key at the same time must not produce equal digests (causal.RenewalCounter).
func TestTouchUsesRenewalCounter(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.mustRun(setOp("v"))
		for i := range int64(4) {
			s.mustRun(kv.Op{Kind: kv.Touch, Expiry: now() + 1e9 + i})
			record := s.recordIn(s.storeAt(0))
			if dot := record.MaxDot(); causal.RenewalCounter(dot.Counter(), dot.Seat()) != dot.Counter() {
				t.Errorf("a touch has the dot %v", dot)
			}
		}
	})
}

// The merge of a backup restores a key unless a client has deleted it since the loss.
func TestBackupDoesNotRestoreKeyDeletedSinceLoss(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.loseData()
		for _, isDeleted := range []bool{false, true} {
			s.nextKey()
			if isDeleted {
				s.run(kv.Op{Kind: kv.Delete})
			}
			if res, _ := s.run(kv.Op{Kind: kv.Add, UnlessDeleted: true}); (res.Status == kv.OK) == isDeleted {
				t.Errorf("deleted: %t: got %+v", isDeleted, res)
			}
		}
	})
}

func (s *scenario) loseData() {
	loss := topology.DataLoss{Lost: topology.NewBucketSet([]kv.Bucket{s.bucket}), Epoch: s.top.Epoch + 1}
	s.install(seal(s.top.SetDataLoss(loss), nil))
	s.install(s.withNewEpoch())
}

// A result has the access metadata from before the operation. Reads and touches set it, and a new item resets it.
func TestAccessMetadata(t *testing.T) {
	type access struct {
		isFetched bool
		age       int64 // In seconds
	}
	touch := kv.Op{Kind: kv.Touch, Expiry: 1 << 47}
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		accessOf := func(res kv.Result) access { return access{res.Fetched, now()/1000 - int64(res.Accessed)} }
		for name, tc := range map[string]struct {
			op              kv.Op
			isAccess, isNew bool
		}{
			"get":         {kv.Op{}, true, false},
			"quiet get":   {kv.Op{NoBump: true}, false, false},
			"touch":       {touch, true, false},
			"quiet touch": {kv.Op{Kind: kv.Touch, Expiry: touch.Expiry, NoBump: true}, false, false},
			"incr":        {kv.Op{Kind: kv.Increment, Delta: 1}, false, false},
			"set":         {setOp("2"), false, true},
		} {
			for _, wasRead := range []bool{false, true} {
				s.nextKey()
				s.self.watch.disruptions.Add(1)
				if s.mustRun(setOp("1")); wasRead {
					s.mustRun(touch)
					s.trust()
				}
				time.Sleep(time.Minute)
				before, after := accessOf(s.mustRun(tc.op)), accessOf(s.mustRun(kv.Op{NoBump: true}))
				wantFetched := tc.isAccess || (wasRead && !tc.isNew)
				if before.isFetched != wasRead || after.isFetched != wantFetched {
					t.Errorf("%s, read before: %t: got %+v and then %+v", name, wasRead, before, after)
				}
				if wantAge := map[bool]int64{false: 60}[tc.isAccess]; wasRead && !tc.isNew && after.age != wantAge {
					t.Errorf("%s: the last access was %d s ago, want %d s", name, after.age, wantAge)
				}
			}
		}
		s.mustRun(kv.Op{Kind: kv.Touch, Expiry: now() + 1})
		time.Sleep(time.Second)
		if res := s.mustRun(kv.Op{Vivify: true}); !res.Created || res.Fetched {
			t.Errorf("in place of an expired item: got %+v", res)
		}
	})
}

// A node that is not a replica coordinates only while no replica is reachable, and only with its hint store.
func TestOnlyStandInCoordinatesWithoutReplica(t *testing.T) {
	runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
		hints := s.at[3].Hints()
		for _, others := range combinations([]behavior{down, healthy}, []behavior{down, healthy}, []behavior{down}) {
			for _, isOpen := range []bool{true, false} {
				s.play(3, others...)
				if s.self.hints.Store(hints); !isOpen {
					s.self.hints.Store(nil)
				}
				res, _ := s.run(setOp("v"))
				mustRefuse := !isOpen || slices.ContainsFunc(others, behavior.isLive)
				if errors.Is(res.Err, coordinator.ErrNotReplica) != mustRefuse || len(s.sent) > 0 {
					t.Errorf("%+v, open hint store: %t: got %+v after %+v", others, isOpen, res, s.sent)
				}
			}
		}
	})
}

func TestRemovedNodeRefusesAllOperations(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.self.cfg.Self = 9
		b := kv.Batch{Ops: make([]kv.Op, 2), Results: make([]kv.Result, 1)}
		s.self.Do(&b)
		_, err := s.self.DeleteEverywhere(nil)
		if len(b.Results) != 2 || b.Results[1].Status != kv.Failed || !errors.Is(err, coordinator.ErrNotReplica) {
			t.Errorf("got %+v and %v", b.Results, err)
		}
	})
}
