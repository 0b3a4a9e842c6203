package peer

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
)

func TestRoundTripIgnoresStallsAndFollowsChanges(t *testing.T) {
	const near, far = 20 * time.Millisecond, 70 * time.Millisecond
	var e roundTripEstimator
	add := func(sample time.Duration, times int, want time.Duration, wantRising bool) {
		t.Helper()
		for range times {
			e.addSample(sample)
		}
		if e.load() != want || e.rising.Load() != wantRising {
			t.Errorf("after %d samples of %v: estimate %v, rising %v; want %v, %v", times, sample, e.load(), e.rising.Load(), want, wantRising)
		}
	}
	add(0, 0, 0, false)
	add(time.Second, 1, time.Second, false) // A slow handshake
	add(near, 1, near, false)
	add(time.Second, roundTripSamples-1, near, true)
	add(near, 1, near, false)
	add(far, roundTripSamples, far, false)
	add(0, 1, time.Microsecond, false) // 0 would mean unknown
}

func TestRoundTripIsCapped(t *testing.T) {
	var transport Transport
	r := &remote{detector: new(failureDetector)}
	transport.peers.Store(&map[kv.NodeID]*remote{2: r})
	r.detector.roundTrip.addSample(10 * time.Second)
	if got := transport.RoundTrip(2); got != time.Second {
		t.Errorf("got %v, want 1s", got)
	}
}

func TestMinRoundTripIgnoresOverloadAndFollowsLastingChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const near, queued = time.Millisecond, 100 * time.Millisecond
		var transport Transport
		r := &remote{detector: new(failureDetector)}
		transport.peers.Store(&map[kv.NodeID]*remote{2: r})
		add := func(sample time.Duration, times int) time.Duration {
			for range times {
				r.detector.roundTrip.addSample(sample)
				time.Sleep(time.Second)
			}
			return transport.MinRoundTrip(2)
		}
		add(time.Second, 1) // A slow handshake
		add(near, 1)
		if got := add(queued, 200); got != near {
			t.Errorf("after an overload: got %v, want %v", got, near)
		}
		if got := add(queued, 50); got != queued {
			t.Errorf("after a lasting change: got %v, want %v", got, queued)
		}
	})
}
