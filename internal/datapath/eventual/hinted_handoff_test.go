package eventual

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/telemetry/retries"
)

// handOff runs two handoffs, and returns the error that the status reports as lasting.
func (s *scenario) handOff() error {
	s.self.cfg.Retries = new(retries.Tracker)
	s.self.HandOffHints(s.t.Context())
	time.Sleep(retries.PersistsAfter)
	s.self.HandOffHints(s.t.Context())
	for _, f := range s.self.cfg.Retries.ListPersistent() {
		return f.Err
	}
	return nil
}

func (s *scenario) countHints() int64 { return s.self.hintDisk.Stats().Items }

// A hint goes to all live replicas, and is deleted once W have confirmed it. Only a failure is an error.
func TestHandoffWithEachBehaviorOfReplicas(t *testing.T) {
	options := []behavior{down, healthy, healthy.after(ms), failed.after(2 * ms)}
	for w := 1; w <= 2; w++ {
		runScenario(t, 4, 1, w, func(t *testing.T, s *scenario) {
			for _, replicas := range combinations(options, options, options[:2]) {
				s.nextKey()
				s.plant("v", 3)
				s.play(3, replicas...)
				before := s.self.Stats().HandedOff
				err, acks := s.handOff(), 0
				for i, b := range replicas {
					if b.succeeds() {
						acks++
					}
					if got := s.valuesAt(i); (got == "v") != b.succeeds() {
						t.Errorf("W=%d, %+v: replica %d has %q", w, replicas, i, got)
					}
				}
				isKept := acks < w
				mustReport := isKept && slices.Contains(replicas, options[3])
				hasHint := s.valuesAt(3) == "v"
				if s.self.HasUnsentWrites() != isKept || hasHint != isKept || (err != nil) != mustReport {
					t.Fatalf("W=%d, %+v: the hint is %q, and the error %v", w, replicas, s.valuesAt(3), err)
				}
				if got := s.self.Stats().HandedOff - before; (got == 0) != isKept {
					t.Errorf("W=%d, %+v: %d hints count as delivered", w, replicas, got)
				}
				s.play(3)
				s.self.HandOffHints(t.Context())
			}
		})
	}
}

// A node that has become a replica delivers its hint to itself.
func TestHandoffToOwnReplica(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.mergeInto(s.self.Hints().Local, s.newRecord(1, "v"))
		s.play(0, down, down)
		if err := s.handOff(); err != nil || s.valuesAt(0) != "v" || s.countHints() > 0 {
			t.Errorf("got %v and %q; %d hints remain", err, s.valuesAt(0), s.countHints())
		}
	})
}

// A hint stays after a failure of the hint store, and the status reports that failure while a replica is reachable.
func TestHandoffReportsFailureOfHintStore(t *testing.T) {
	for _, call := range []string{"Scan", "PurgeAll"} {
		runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
			s.plant("v", 3)
			s.at[3].hintDisk.diskFaults = failing(call, errInjected)
			for _, tc := range []struct {
				replica behavior
				want    error
			}{{down, nil}, {healthy, errInjected}} {
				s.play(3, down, tc.replica, down)
				if err := s.handOff(); !errors.Is(err, tc.want) || s.countHints() != 1 || !s.self.HasUnsentWrites() {
					t.Errorf("%s, %+v: got %v and %d hints", call, tc.replica, err, s.countHints())
				}
			}
		})
	}
}

// A large bucket is delivered in batches. The handoff reports the failure of any batch, and ends with its context.
func TestHandoffInBatches(t *testing.T) {
	const count = 3
	prepare := func(s *scenario) {
		for range count {
			s.nextKey()
			s.plant(string(make([]byte, 128<<10)), 3) // Two fill a batch
		}
	}
	runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
		prepare(s)
		s.play(3, healthy, down, down)
		purges := 0
		s.self.hintDisk.diskFaults = diskFaults{call: "PurgeAll", onCall: func() error {
			if purges++; purges%2 == 1 {
				return errInjected
			}
			return nil
		}}
		err := s.handOff()
		if merges := s.countSent("merge", 0); !errors.Is(err, errInjected) || s.countHints() != 2 || merges != count+2 {
			t.Errorf("got %v; %d hints remain after %d merges", err, s.countHints(), merges)
		}
	})
	runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
		prepare(s)
		s.play(3, healthy.after(time.Second), down, down)
		ctx, cancel := context.WithTimeout(t.Context(), ms)
		defer cancel()
		s.self.HandOffHints(ctx)
		s.self.hintDisk.diskFaults = diskFaults{call: "Scan", onCall: func() error {
			t.Error("a canceled handoff reads the store")
			return nil
		}}
		if s.self.HandOffHints(ctx); s.countHints() != 1 {
			t.Errorf("%d hints remain, want those after the first batch", s.countHints())
		}
	})
}

// A hint that is too large to merge waits for rejectedHintDelay, and counts as a failure during that time.
func TestOnlyRejectedHintWaits(t *testing.T) {
	for err, wantMerges := range map[error]int{replica.ErrTooManySiblings: 4, errInjected: 7} {
		runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
			s.plant("v", 3)
			s.play(3, behavior{status: replica.Failed, err: err}, down, down)
			for range 7 {
				s.self.HandOffHints(t.Context())
				time.Sleep(rejectedHintDelay / 2)
			}
			lasting := s.self.cfg.Retries.ListPersistent()
			got := s.countSent("merge", 0)
			if got != wantMerges || len(lasting) != 1 || !errors.Is(lasting[0].Err, err) {
				t.Errorf("%v: got %d merges and the failures %v", err, got, lasting)
			}
		})
	}
}

// The records of a former copy go to the replicas, or else to the hint store. HandOffCopy fails if a record is in
// neither.
func TestHandOffCopyKeepsEachRecord(t *testing.T) {
	for _, replicas := range []behavior{healthy, failed} {
		for hintStore, storeErr := range map[string]error{"open": nil, "closed": errNoHints, "full": store.ErrFull} {
			runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
				s.play(3, replicas, down, down)
				switch hintStore {
				case "closed":
					s.self.hints.Store(nil)
				case "full":
					s.self.hintDisk.diskFaults = failing("Write", store.ErrFull)
				}
				encoded, _ := store.EncodeCausal(new(s.newRecord(3, "v")), nil)
				var batch replica.HintBatch
				batch.Add(store.Entry{Hash: s.hash(), Key: []byte(s.key), Record: encoded})
				want := map[behavior]error{failed: storeErr}[replicas]
				err := s.self.HandOffCopy(s.bucket, &batch)
				isHint := replicas == failed && want == nil
				isDelivered := s.valuesAt(0) == "v"
				if !errors.Is(err, want) || (s.countHints() == 1) != isHint || isDelivered != replicas.succeeds() {
					t.Errorf("%+v, %s hint store: got %v and %d hints", replicas, hintStore, err, s.countHints())
				}
			})
		}
	}
}

func TestFailuresOfHintStoreAreReturned(t *testing.T) {
	runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
		s.plant("v", 3)
		s.play(3)
		s.self.hintDisk.diskFaults = failing("Purge", errInjected)
		s.self.hintDisk.isCorrupt, s.self.hintDisk.syncErr = true, errInjected
		for _, err := range []error{s.self.DropCorruptHints(), s.self.SyncHints()} {
			if !errors.Is(err, errInjected) {
				t.Errorf("got %v", err)
			}
		}
		s.self.hints.Store(nil)
		s.self.HandOffHints(t.Context())
		err := s.self.SyncHints()
		if err != nil || s.self.HintBacklog() != (HintBacklog{}) || !s.self.HasUnsentWrites() {
			t.Errorf("a closed store returns %v, or has a backlog, or certainly has no hints", err)
		}
	})
}

// The backlog counts hints but not the node's own replicas. It is lasting from the start of the handoff that found
// it, until it runs out.
func TestHintBacklog(t *testing.T) {
	runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
		expect := func(when string, want HintBacklog) {
			t.Helper()
			if got := s.self.HintBacklog(); got != want {
				t.Errorf("%s: got %+v, want %+v", when, got, want)
			}
		}
		s.self.cfg.Local.Trees.InitTreesIfEmpty()
		s.mustRun(setOp("v"))
		expect("at a replica", HintBacklog{})

		s.play(3, failed.after(handoffInterval), down, down)
		s.self.HandOffHints(t.Context())
		time.Sleep(time.Minute)
		s.plant("hint", 3)
		expect("before a handoff", HintBacklog{Records: 1})
		s.self.HandOffHints(t.Context())
		expect("after one interval", HintBacklog{Records: 1})
		time.Sleep(time.Nanosecond)
		expect("after more than one interval", HintBacklog{Records: 1, IsLasting: true})

		time.Sleep(time.Minute)
		s.play(3)
		s.self.HandOffHints(t.Context())
		time.Sleep(2 * time.Second)
		expect("after the delivery", HintBacklog{})
		s.plant(string(make([]byte, s.self.cfg.MaxHintBytes)), 3)
		expect("with a new hint", HintBacklog{Records: 1, PerSecond: 0.5, IsFull: true})
	})
}

// The rate covers the current window and the one before, unless that one had no deliveries.
func TestHandoffRate(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, _ *scenario) {
		var m handoffMeter
		for i, step := range []struct {
			after     time.Duration
			delivered int
			want      int // Deliveries during the measured time
			measured  time.Duration
		}{
			{0, 10, 0, time.Second},
			{time.Second, 10, 20, time.Second},
			{rateWindow - time.Second, 5, 25, rateWindow},
			{rateWindow, 0, 5, rateWindow},
			{rateWindow, 7, 0, time.Second},
			{time.Second, 0, 7, time.Second},
			{2*rateWindow - time.Second, 0, 0, time.Second},
		} {
			time.Sleep(step.after)
			if step.delivered > 0 {
				m.addDelivered(step.delivered)
			}
			if got, _ := m.read(); got != float64(step.want)/step.measured.Seconds() {
				t.Errorf("step %d: got %v per second, want %d in %v", i, got, step.want, step.measured)
			}
		}
	})
}

// At most maxRejectedHints keys wait. A key whose delay has ended makes room for another.
func TestRejectedHintsAreLimited(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, _ *scenario) {
		r := rejectedHints{rejectedAt: map[uint64]time.Time{}}
		for hash := range uint64(maxRejectedHints - 1) {
			r.rejectedAt[hash+10] = time.Now()
		}
		r.add(1)
		if r.add(2); !r.isWaiting(1) || r.isWaiting(2) {
			t.Errorf("at the limit: %t, above it: %t", r.isWaiting(1), r.isWaiting(2))
		}
		time.Sleep(rejectedHintDelay)
		if r.add(2); r.isWaiting(1) || !r.isWaiting(2) {
			t.Errorf("after the delay, the old key waits: %t, and the new one: %t", r.isWaiting(1), r.isWaiting(2))
		}
	})
}

// hintWith returns a hint whose context has n intervals of a seat.
func hintWith(key string, seat kv.Seat, n int) *store.Entry {
	var record causal.Record
	for i := range uint64(n) {
		interval := causal.Interval{Seat: seat, First: 2*i + 1, Last: 2*i + 1}
		record.Seen.Intervals = append(record.Seen.Intervals, interval)
	}
	dot := kv.MakeBallot(1, seat)
	record.Versions = []causal.Version{{Dot: dot, ValueDot: dot, Item: kv.Item{CAS: uint64(dot)}}}
	encoded, _ := store.EncodeCausal(&record, nil)
	return &store.Entry{Key: []byte(key), Record: encoded}
}

// A key's contexts add up to maxHandedOffIntervals. Above that, the newest one that fits is kept.
func TestHandedOffContextsAreLimited(t *testing.T) {
	var h handedOffContexts
	for i, step := range []struct{ added, want int }{
		{1, 1}, {maxHandedOffIntervals - 1, maxHandedOffIntervals}, {2, 2}, {maxHandedOffIntervals + 1, 2},
		{maxHandedOffIntervals, maxHandedOffIntervals},
	} {
		h.remember(hintWith("key", kv.Seat(i+1), step.added))
		if got := len(h.lookUp([]byte("key")).Intervals); got != step.want {
			t.Errorf("step %d: got %d intervals, want %d", i, got, step.want)
		}
	}
	for generation, isKept := range []bool{true, false} {
		h.remember(hintWith(string(make([]byte, handedOffBytes)), 1, 1))
		h.remember(hintWith("other", 1, 1))
		if got := h.lookUp([]byte("key")); (len(got.Intervals) > 0) != isKept {
			t.Errorf("after %d full generations, the key has %d intervals", generation+1, len(got.Intervals))
		}
	}
}
