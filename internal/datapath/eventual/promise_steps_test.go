package eventual

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
)

// newPromiseRequest returns a request for the scenario's bucket. The coordinator then knows that it has no hints.
func (s *scenario) newPromiseRequest() *WatermarkRequest {
	s.self.HandOffHints(s.t.Context())
	return &WatermarkRequest{
		Buckets: []kv.Bucket{s.bucket}, Epochs: []kv.Epoch{s.route().Epoch}, Counter: 9, Seat: s.top.MaxSeat,
	}
}

// A node promises each bucket that is in the requested epoch and has no hints. It reserves its dots first.
func TestPromiseIsGrantedPerBucket(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		req := s.newPromiseRequest()
		req.Counter = sweep.MaxPurgedCounter
		s.mergeInto(s.self.Hints().Local, s.newRecord(1, "hint"))
		current, outdated := (s.bucket+1)%16, (s.bucket+2)%16
		req.addBucket(current, s.top.Route(current).Epoch)
		req.addBucket(outdated, s.top.Route(outdated).Epoch-1)
		req.addBucket(16, s.route().Epoch)
		var reserved kv.Ballot
		s.self.cfg.ReserveBallot = func(b kv.Ballot) error {
			reserved = b
			return nil
		}
		resp, err := s.self.HandlePromise(t.Context(), req)
		want := []bool{false, true, false, false}
		if err != nil || !slices.Equal(resp.Granted, want) || reserved.Counter() <= req.Counter {
			t.Errorf("got %+v and %v, with the reservation %v", resp, err, reserved)
		}
		for _, l := range []*replica.Local{s.self.cfg.Local, s.self.Hints().Local} {
			if l.PromisedWatermark(current) != req.watermark() || l.PromisedWatermark(outdated) != (kv.Watermark{}) {
				t.Errorf("a store has promised %v and %v", l.PromisedWatermark(current), l.PromisedWatermark(outdated))
			}
		}
		reserved = 0
		req.Buckets, req.Epochs = req.Buckets[2:], req.Epochs[2:]
		if resp, err := s.self.HandlePromise(t.Context(), req); err != nil || len(resp.Granted) != 2 || reserved != 0 {
			t.Errorf("without a current bucket: got %+v and %v, with the reservation %v", resp, err, reserved)
		}
	})
}

// A node promises nothing if the request is invalid or a step fails.
func TestPromiseFailsWithEachStep(t *testing.T) {
	for name, tc := range map[string]struct {
		prepare func(*node, *WatermarkRequest)
		want    error
	}{
		"missing epoch": {func(_ *node, r *WatermarkRequest) { r.Epochs = nil }, errInvalidWatermark},
		"high counter": {func(_ *node, r *WatermarkRequest) {
			r.Counter = sweep.MaxPurgedCounter + 1
		}, errInvalidWatermark},
		"closed hint store": {func(n *node, _ *WatermarkRequest) { n.hints.Store(nil) }, errNoHints},
		"failed reservation": {func(n *node, _ *WatermarkRequest) {
			n.cfg.ReserveBallot = func(kv.Ballot) error { return errInjected }
		}, errInjected},
		"endless batch": {func(n *node, _ *WatermarkRequest) {
			n.running.registerBatch()
		}, context.DeadlineExceeded},
		"failed fsync": {func(n *node, _ *WatermarkRequest) { n.disk.syncErr = errInjected }, errInjected},
		"stalled fsync": {func(n *node, _ *WatermarkRequest) {
			n.disk.syncDelay = never
		}, context.DeadlineExceeded},
		"failed fsync of hint": {func(n *node, _ *WatermarkRequest) { n.hintDisk.syncErr = errInjected }, errInjected},
	} {
		runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
			req := s.newPromiseRequest()
			tc.prepare(s.self, req)
			if resp, err := s.self.HandlePromise(t.Context(), req); !errors.Is(err, tc.want) || resp.Granted != nil {
				t.Errorf("%s: got %+v and %v", name, resp, err)
			}
		})
	}
}

// A merge that a store has admitted before the promise is applied before the response.
func TestPromiseWaitsForAdmittedMerges(t *testing.T) {
	for _, position := range []int{0, 3} {
		runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
			s.play(position)
			req := s.newPromiseRequest()
			var promise sync.WaitGroup
			var hasResponded atomic.Bool
			faults := diskFaults{call: "Write", onCall: func() error {
				promise.Go(func() {
					_, _ = s.self.HandlePromise(t.Context(), req) // Only the time of the response matters
					hasResponded.Store(true)
				})
				for range 10_000 { // synctest cannot wait for a goroutine that blocks on a mutex
					runtime.Gosched()
				}
				if hasResponded.Load() {
					t.Errorf("node %d has responded during a merge", position)
				}
				return nil
			}}
			s.self.disk.diskFaults, s.self.hintDisk.diskFaults = faults, faults
			s.plant("v", position)
			promise.Wait()
		})
	}
}

// AwaitBatches waits for each kind of running work, once per epoch. A canceled wait does not count.
func TestAwaitBatchesWaitsForRunningWork(t *testing.T) {
	for name, work := range map[string]func(*scenario){
		"batch":   func(s *scenario) { s.run(kv.Op{}) },
		"repair":  func(s *scenario) { _ = s.self.EnsureReplicated(s.keys()) },
		"delete":  func(s *scenario) { _, _ = s.self.DeleteEverywhere(s.keys()) },
		"handoff": func(s *scenario) { s.self.HandOffHints(s.t.Context()) },
	} {
		runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
			const duration = 10*ms + ms/2
			s.play(0, healthy.after(duration))
			await := func(epoch kv.Epoch, timeout, wantTime time.Duration, wantErr error) {
				t.Helper()
				s.mergeInto(s.self.Hints().Local, s.newRecord(1, "hint"))
				s.nextKey()
				var running sync.WaitGroup
				defer running.Wait()
				running.Go(func() { work(s) })
				synctest.Wait()
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				start := time.Now()
				if err := s.self.AwaitBatches(ctx, epoch); !errors.Is(err, wantErr) || time.Since(start) != wantTime {
					t.Errorf("%s, epoch %d: got %v after %v", name, epoch, err, time.Since(start))
				}
			}
			await(5, ms/2, ms/2, context.DeadlineExceeded)
			await(5, time.Second, 11*ms, nil)
			await(5, time.Second, 0, nil)
			await(4, time.Second, 0, nil)
			await(6, time.Second, 11*ms, nil)
		})
	}
}

// A caller that waits behind another one fails when its context ends.
func TestSecondWaiterForBatchesCanBeCanceled(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.self.running.registerBatch()
		go func() { _ = s.self.running.waitForRunning(t.Context()) }()
		synctest.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := s.self.running.waitForRunning(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
	})
}
