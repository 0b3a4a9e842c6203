package homenode

import "testing"

// countUntilChange repeats a sample. It returns the number of repetitions that lead to want, or 0 if none does.
func countUntilChange(t *testing.T, r *Rule, s Sample, want Decision) int {
	t.Helper()
	for n := 1; n <= 1000; n++ {
		switch got := r.Observe(s, want == Release); got {
		case want:
			return n
		case Keep:
		default:
			t.Fatalf("sample %v: got decision %d, want %d", s, got, want)
		}
	}
	return 0
}

func TestThresholds(t *testing.T) {
	for name, test := range map[string]struct {
		sample               Sample
		claimsAt, releasesAt int
	}{
		"only own clients":       {Sample{Own: 1000}, 2, 0},
		"few operations":         {Sample{Own: 100}, 20, 0},
		"no operations":          {Sample{}, 0, 0},
		"a sixteenth":            {Sample{Own: 1500, Others: 100}, 2, 0},
		"just above a sixteenth": {Sample{Own: 1499, Others: 100}, 0, 0},
		"an eighth":              {Sample{Own: 1400, Others: 200}, 0, 0},
		"just above an eighth":   {Sample{Own: 1399, Others: 200}, 0, 1},
		"clients on all nodes":   {Sample{Own: 1000, Others: 2000}, 0, 1},
	} {
		claimsAt := countUntilChange(t, new(Rule), test.sample, Claim)
		releasesAt := countUntilChange(t, new(Rule), test.sample, Release)
		if claimsAt != test.claimsAt || releasesAt != test.releasesAt {
			t.Errorf("%s: claims at sample %d and releases at %d, want %d and %d",
				name, claimsAt, releasesAt, test.claimsAt, test.releasesAt)
		}
	}
}

func TestClaimNeedsConsecutiveSamples(t *testing.T) {
	var r Rule
	for range 10 {
		for _, s := range []Sample{{Own: MinSample}, {Others: MinSample}} {
			if got := r.Observe(s, false /* isHome */); got != Keep {
				t.Fatalf("got decision %d", got)
			}
		}
	}
}

func TestEachReleaseDelaysNextClaim(t *testing.T) {
	var r Rule
	for _, want := range []int{2, 4, 8, 16, 32, 64, 64} {
		if got := countUntilChange(t, &r, Sample{Own: MinSample}, Claim); got != want {
			t.Errorf("claimed after %d samples, want %d", got, want)
		}
		countUntilChange(t, &r, Sample{Others: MinSample}, Release)
	}
}
