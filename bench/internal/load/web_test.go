package load_test

import (
	"math"
	"testing"

	"unkai/bench/internal/load"
)

func TestWorkloadMix(t *testing.T) {
	const sessions, requests = 1000, 400_000
	counts, sent, loggedIn := map[string]float64{}, 0, 0
	load.Sessions(sessions, load.GetAndTouch)(0, func(r load.Request) bool {
		switch {
		case r.Op == load.GetAndTouch && r.Key < sessions:
			counts["refresh"]++
		case r.Op == load.Set && r.Key < sessions:
			counts["rewrite"]++
		case r.Op == load.Set && loggedIn == 0:
			counts["login"]++
			loggedIn = r.Key
		case r.Op == load.Delete && r.Key == loggedIn:
			counts["logout"]++
			loggedIn = 0
		default:
			t.Fatalf("unexpected request %+v", r)
		}
		sent++
		return sent < requests
	})
	for name, share := range map[string]float64{"refresh": 0.9, "rewrite": 0.09, "login": 0.005, "logout": 0.005} {
		if want := share * requests; math.Abs(counts[name]-want) > 10*math.Sqrt(want) { // Ten standard deviations
			t.Errorf("%s: got %.0f requests, want about %.0f", name, counts[name], want)
		}
	}
}

func TestSessionSizes(t *testing.T) {
	const n = 10_000
	total := 0
	for key := range n {
		size := load.WebSession(key).Size
		if total += size; size < load.MinSessionSize || size > load.MaxSessionSize {
			t.Fatalf("session %d has %d bytes", key, size)
		}
	}
	if mean := float64(total) / n; math.Abs(mean/load.MeanSessionSize-1) > 0.01 {
		t.Errorf("the mean size is %.0f, want %.0f", mean, load.MeanSessionSize)
	}
}
