package eventual

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/register"
	"unkai/internal/datapath/sweep"
)

// countingClient counts the requests for promises, and keeps the counter of the last one.
type countingClient struct {
	*cluster
	requests atomic.Int32
	counter  atomic.Uint64
}

func (c *countingClient) RequestPromise(
	ctx context.Context, to kv.NodeID, req *WatermarkRequest,
) (PromiseResponse, error) {
	c.requests.Add(1)
	c.counter.Store(req.Counter)
	return c.cluster.RequestPromise(ctx, to, req)
}

// leaveTombstone deletes the key, and lets all nodes find that tombstone and no hints.
func (s *scenario) leaveTombstone() {
	s.mustRun(setOp("v"))
	time.Sleep(time.Second)
	s.mustRun(kv.Op{Kind: kv.Delete})
	s.sweep(s.t)
	for _, n := range s.nodes {
		n.HandOffHints(s.t.Context())
	}
}

// The first replica asks all members for promises, once after each complete comparison that began after the last
// promises. The third round confirms the first, whose watermark all replicas then store.
func TestWatermarkRounds(t *testing.T) {
	nothing := func(*scenario) {}
	type comparison struct{ isEarly, isOutdated, isPartial bool }
	for name, tc := range map[string]struct {
		prepare    func(*scenario)
		comparison comparison
		wantRounds int32
		isStored   bool
	}{
		"healthy cluster":     {nothing, comparison{}, 3, true},
		"early comparison":    {nothing, comparison{isEarly: true}, 2, false},
		"outdated comparison": {nothing, comparison{isOutdated: true}, 1, false},
		"partial comparison":  {nothing, comparison{isPartial: true}, 1, false},
		"hint elsewhere":      {func(s *scenario) { s.plant("v", 3) }, comparison{}, 3, false},
		"own failure":         {func(s *scenario) { s.self.disk.syncErr = errInjected }, comparison{}, 3, false},
		"unreachable member":  {func(s *scenario) { s.setState(3, nodestate.Down) }, comparison{}, 0, false},
		"second replica":      {func(s *scenario) { s.play(1) }, comparison{}, 0, false},
		"migration":           {(*scenario).startMigration, comparison{}, 0, false},
		"data loss":           {(*scenario).loseData, comparison{}, 0, false},
		"no tombstone":        {func(s *scenario) { s.mustRun(setOp("v")); s.sweep(s.t) }, comparison{}, 0, false},
	} {
		runScenario(t, 4, 1, 1, func(t *testing.T, s *scenario) {
			s.leaveTombstone()
			tc.prepare(s)
			client, first := &countingClient{cluster: s.cluster}, uint64(0)
			for round := range 3 {
				time.Sleep(watermarkInterval)
				timestamp, epoch := s.self.Timestamp(), s.route().Epoch
				if s.self.AdvanceWatermarks(t.Context(), client); round == 0 {
					first = client.counter.Load()
				}
				if !tc.comparison.isEarly {
					timestamp = s.self.Timestamp()
				}
				if tc.comparison.isOutdated {
					epoch--
				}
				s.self.OnBucketEqual(s.bucket, epoch, timestamp, !tc.comparison.isPartial)
			}
			if got := client.requests.Load(); got != 3*tc.wantRounds {
				t.Errorf("%s: got %d requests, want %d rounds", name, got, tc.wantRounds)
			}
			for i, n := range s.at {
				want := map[bool]uint64{true: first}[tc.isStored && i < 3]
				if got := n.store.Watermark(s.bucket); got.Counter != want {
					t.Errorf("%s: node %d has the watermark %v, want %d", name, i, got, want)
				}
			}
		})
	}
}

// A watermark trails the clock. It includes a tombstone that is ahead of the clock, up to sweep.MaxPurgedCounter.
func TestCounterOfWatermark(t *testing.T) {
	for counter, isIncluded := range map[uint64]bool{
		0: false, sweep.MaxPurgedCounter: true, sweep.MaxPurgedCounter + 1: false,
	} {
		runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
			if counter != 0 {
				s.self.buckets[s.bucket].completeSince = counter - 2 // The set and the delete follow it
			}
			s.leaveTombstone()
			want := map[bool]uint64{false: register.ClockCounter(now() - watermarkLagMillis), true: counter}[isIncluded]
			req := s.self.newPromiseRequest(&s.top.View)
			if req.Counter != want || !slices.Contains(req.Buckets, s.bucket) {
				t.Errorf("with a tombstone at %d: got %+v, want %d", counter, req, want)
			}
		})
	}
}

func TestHandleWatermarkReturnsFailures(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.self.disk.diskFaults = failing("SetWatermark", errInjected)
		for want, req := range map[error]*WatermarkRequest{
			errInvalidWatermark: {Buckets: []kv.Bucket{s.bucket}},
			errInjected:         s.newPromiseRequest(),
			nil:                 {Buckets: []kv.Bucket{16}, Epochs: []kv.Epoch{s.route().Epoch}, Counter: 9},
		} {
			if err := s.self.HandleWatermark(req); !errors.Is(err, want) {
				t.Errorf("%+v: got %v, want %v", req, err, want)
			}
		}
	})
}
