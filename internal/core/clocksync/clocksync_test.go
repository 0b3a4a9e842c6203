package clocksync

import (
	"math/rand/v2"
	"testing"
)

// In these tests the correct offset is 0.
const hour = 3_600_000

func verifiedEstimate(offset int64) Estimate { return Estimate{Point(offset), Verified} }

func makeSamples(at int64, offsets ...int64) (samples []Sample) {
	for _, o := range offsets {
		samples = append(samples, Sample{MeasuredAt: at, System: Point(o)})
	}
	return samples
}

func TestFirstVote(t *testing.T) {
	verifiedPeer := []Sample{{Cluster: verifiedEstimate(0)}}
	oldRelease := Sample{System: Interval{-5_000, 25_000}}
	for _, c := range []struct {
		name    string
		own     int64
		members int
		samples []Sample
		want    Estimate
	}{
		{"single node", hour, 1, nil, verifiedEstimate(hour)},
		{"not joined", hour, 0, nil, Estimate{Point(hour), Unknown}},
		{"nothing measured", hour, 3, nil, Estimate{Point(hour), Unknown}},
		{"two of three agree", 100, 3, makeSamples(0, 0), Estimate{Interval{0, 100}, Verified}},
		{"slightly ahead", 450, 3, makeSamples(0, 0, 0), verifiedEstimate(0)},
		{"ahead", hour, 3, makeSamples(0, 0, 0), verifiedEstimate(0)},
		{"behind", -hour, 3, makeSamples(0, 0, 0), verifiedEstimate(0)},
		{"one ahead and one behind", hour, 3, makeSamples(0, 0, -hour), verifiedEstimate(0)},
		{"two of three disagree", hour, 3, makeSamples(0, 0), Estimate{Interval{0, hour}, Bounded}},
		{"two nodes disagree", -hour, 2, makeSamples(0, 0), Estimate{Interval{-hour, 0}, Bounded}},
		{"two against two", hour, 4, makeSamples(0, hour, 0, 0), Estimate{Interval{0, hour}, Bounded}},
		{"isolated minority agrees", hour, 5, makeSamples(0, hour), Estimate{Point(hour), Unknown}},
		{"verified peer breaks a tie", hour, 2, verifiedPeer, verifiedEstimate(0)},
		{"verified peer of a large cluster", hour, 100, verifiedPeer, verifiedEstimate(0)},
		{"old releases confirm", 0, 3, []Sample{oldRelease, oldRelease}, verifiedEstimate(0)},
		{"old releases overrule", hour, 3, []Sample{oldRelease, oldRelease}, Estimate{oldRelease.System, Bounded}},
	} {
		if got := (State{}).Vote(0, c.own, c.members, c.samples).Estimate; got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestVerifiedTimeStepsOnlyWithAMajority(t *testing.T) {
	for _, c := range []struct {
		name          string
		members       int
		first, second []Sample
		want          int64
	}{
		{"single node", 1, nil, nil, 0},
		{"partitioned", 3, nil, nil, 0},
		{"two nodes", 2, makeSamples(1, 0), makeSamples(3, 0), 0},
		{"outvoted", 3, makeSamples(1, 0, 0), makeSamples(3, 0, 0), 0},
		{"peer was wrong earlier", 3, makeSamples(1, hour, 0), append(makeSamples(1, hour), makeSamples(3, 0)...), 0},
		{"majority was set", 3, makeSamples(1, hour, 0), makeSamples(3, hour, 0), hour},
	} {
		s := State{Estimate: verifiedEstimate(0)}.Vote(2, hour, c.members, c.first)
		if s.Estimate != verifiedEstimate(0) {
			t.Errorf("%s: stepped to %+v before the clocks were measured again", c.name, s)
		}
		if s = s.Vote(4, hour, c.members, c.second); s.Estimate != verifiedEstimate(c.want) {
			t.Errorf("%s: got %+v, want %d", c.name, s, c.want)
		}
	}
}

func TestGatewayKeepsAVerifiedTime(t *testing.T) {
	s := State{}.Follow(hour, Sample{Cluster: verifiedEstimate(0)})
	for _, report := range []Estimate{{Point(hour), Unknown}, {Interval{0, hour}, Bounded}, {Interval{-1, 5_000}, Verified}} {
		if s = s.Follow(hour, Sample{Cluster: report, RoundTrip: report.Hi - report.Lo}); s.Estimate != verifiedEstimate(0) {
			t.Errorf("got %+v after %+v", s, report)
		}
	}
	if s = s.Follow(hour, Sample{Cluster: verifiedEstimate(-hour)}); s.Estimate != verifiedEstimate(-hour) {
		t.Errorf("got %+v after the cluster time stepped", s)
	}
}

// Nodes restart and measure random peers while a minority of the clocks jumps by minutes.
func TestMinorityCannotExpireKeysEarly(t *testing.T) {
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 0))
		n := 3 + r.IntN(7)
		clocks, states := make([]int64, n), make([]State, n)
		for now := range int64(200) {
			clocks[r.IntN((n-1)/2)] = 60_000 * (r.Int64N(5) - 2)
			i := r.IntN(n)
			if r.IntN(4) == 0 {
				states[i] = State{}
			}
			var samples []Sample
			for j := range n {
				if j != i && r.IntN(2) == 0 {
					samples = append(samples, Sample{now, Point(clocks[j]), states[j].Estimate, 0})
				}
			}
			states[i] = states[i].Vote(now, clocks[i], n, samples)
			if s := states[i]; s.Confidence != Unknown && (s.Lo > 0 || s.Hi < 0) {
				t.Fatalf("seed %d: %+v excludes the correct time; clocks %v", seed, s, clocks)
			}
		}
	}
}

// One process computes an expiration time from Hi, and another compares it with Lo. All clocks are
// slightly off, and each node has measured only some of them.
func TestSmallOffsetsDoNotShortenTTLs(t *testing.T) {
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 1))
		clocks := make([]int64, 2+r.IntN(6))
		for i := range clocks {
			clocks[i] = r.Int64N(2 * Tolerance)
		}
		earliest, latest := int64(-hour), int64(hour)
		for i, own := range clocks {
			var samples []Sample
			for j, other := range clocks {
				if j != i && r.IntN(4) > 0 {
					samples = append(samples, makeSamples(0, other)...)
				}
			}
			if node := (State{}).Vote(0, own, len(clocks), samples); node.Confidence != Unknown {
				gateway := State{}.Follow(r.Int64N(2*Tolerance), Sample{Cluster: node.Estimate})
				earliest, latest = max(earliest, node.Lo, gateway.Lo), min(latest, node.Hi, gateway.Hi)
			}
		}
		if earliest-latest > 4*rounding {
			t.Fatalf("seed %d: a key can expire %d ms early; clocks %v", seed, earliest-latest, clocks)
		}
	}
}
