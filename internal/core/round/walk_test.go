package round_test

import (
	"flag"
	"math/rand/v2"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/round"
	"unkai/internal/test/testenv"
)

var (
	firstWalk = flag.Uint64("seed", 1, "seed of the first random walk")
	walkCount = flag.Uint64("walks", 0, "number of random walks; 0 selects it by tier")
)

// A random walk takes the steps of the exhaustive search, without its bounds: it has up to six nodes, three clients
// with four operations each, rounds of any size, several changes of the topology, arbitrary beliefs and any number of
// deviations.

// gambler has random beliefs.
type gambler struct{ *rand.Rand }

func (g gambler) someMembers(view *round.View) quorum.Mask {
	return quorum.Mask(g.Uint64()&g.Uint64()) & view.AllMembers()
}

func (g gambler) beliefs(view *round.View) round.Beliefs {
	if g.IntN(2) == 0 {
		return optimist{}.beliefs(view)
	}
	return round.Beliefs{
		ClockCounter: g.Uint64N(8 * kv.Stride),
		PeerCounter:  g.Uint64N(4 * kv.Stride),
		Live:         view.AllMembers() &^ g.someMembers(view),
		Avoided:      g.someMembers(view),
		Stalled:      g.someMembers(view),
		Full:         g.someMembers(view),
		SendsValue:   g.IntN(4) == 0,
	}
}

func (g gambler) mayHaveRival() bool { return g.IntN(4) == 0 }

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// walkClusters returns the clusters of the random walks. Three replicas are the most common.
func walkClusters() (clusters []*cluster) {
	five := shape{replicas: 5, attached: 5, size: 5}
	cache := threeReplicas.asCache()
	readsOne := shape{replicas: 3, attached: 3, size: 3, readsOne: true}
	writesAll := shape{replicas: 3, attached: 3, size: 3, minReplicas: 3}
	grows := shape{replicas: 3, attached: 2, size: 2}
	for _, s := range []shape{oneReplica, twoReplicas, threeReplicas, threeReplicas, threeReplicas, five, cache,
		readsOne, writesAll, grows} {
		for _, changes := range []string{"", "p", "f", "ff", "pf", "m", "m", "jfsr", "mf"} {
			clusters = append(clusters, newCluster(s.with(changes)))
		}
	}
	return clusters
}

// newWalk returns a random start state with random scripts.
func newWalk(r *rand.Rand, clusters []*cluster) *world {
	c := pick(r, clusters...)
	sc := newScenario(c, optimist{}, pick(r, 2, 4, round.MaxTries))
	sc.hasReserve = r.IntN(2) == 0
	w := &world{scenario: sc}
	for range r.IntN(3) {
		reached := quorum.Mask(1 + r.Uint64N(uint64(quorum.FirstN(c.attached))))
		w.runPastWrite(pastWrite{pick(r, opAppend, opSet, opDelete), r.IntN(c.attached), pick(r, reached, quorum.FirstN(c.attached))})
	}
	sc.beliefs = pick[beliefs](r, optimist{}, gambler{r})
	w.remaining = events{
		sweeps:      pick(r, 0, 2, 6),
		otherPurges: pick(r, 0, 0, 2),
		repairs:     pick(r, 0, 0, 3),
		restarts:    pick(r, 0, 0, 0, 1, 2),
		fills:       pick(r, 0, 0, 0, 0, 0, 1),
		abandons:    pick(r, 0, 0, 1, 3),
	}
	alphabet := pick(r, allOps, "a", "aar", "adr", "ndr", "attr", "asr", "asx")
	scripts := make([]string, 2+r.IntN(2))
	nodes := make([]int, len(scripts))
	for i := range scripts {
		nodes[i] = r.IntN(c.size)
		for range 1 + r.IntN(maxScript) {
			scripts[i] += string(alphabet[r.IntN(len(alphabet))])
		}
	}
	w.setClients(scripts, nodes, pick[uint8](r, 1, 1, 2, maxRoundSize))
	return w
}

// walk takes random steps until the clients are done. onStep precedes each one.
func (w *world) walk(r *rand.Rand, onStep func(step)) {
	// A deviation is likely in some walks and rare in others. So is the wait for a held message.
	deviationOdds, holdOdds := pick(r, 3, 6, 12), pick(r, 1, 3, 10)
	var buf [96]step
	for {
		var next step
		if i := w.nextMessage(); i >= 0 {
			next = step{deliver, i}
			if r.IntN(deviationOdds) == 0 {
				next = pick(r, append(w.appendDeviations(buf[:0], i), step{deliverToPaused, i})...)
			}
		} else {
			w.becomeIdle()
			steps := w.appendIdleSteps(buf[:0])
			if len(steps) == 0 || (w.isFinished() && r.IntN(4) == 0) {
				return
			}
			next = pickIdleStep(r, steps, holdOdds)
		}
		onStep(next)
		w.take(next)
	}
}

// pickIdleStep prefers new operations to the other steps, of which there are many more.
func pickIdleStep(r *rand.Rand, steps []step, holdOdds int) step {
	for {
		s := pick(r, steps...)
		odds := 3
		switch s.kind {
		case startOp, copyKey, sweep, sweepAll:
			odds = 1
		case release, wake:
			odds = holdOdds
		case timeOut:
			odds = 2 * holdOdds
		case abandon, restart, learnOnly, learnRest, fillDisks:
			odds = 10
		}
		if r.IntN(odds) == 0 {
			return s
		}
	}
}

func TestRandomWalksAreLinearizable(t *testing.T) {
	testenv.SkipIfShort(t)
	count := *walkCount
	if count == 0 {
		count = testenv.BySize[uint64](200_000, 600_000, 3_000_000)
	}
	clusters := walkClusters()
	var final world
	for seed := *firstWalk; seed < *firstWalk+count; seed++ {
		run := func(onStep func(*world, step)) string {
			r := rand.New(rand.NewPCG(seed, 0))
			w := newWalk(r, clusters)
			w.walk(r, func(s step) { onStep(w, s) })
			return w.check(&final)
		}
		if violation := run(func(*world, step) {}); violation != "" {
			steps := ""
			run(func(w *world, s step) { steps += "\n  " + w.describe(s) })
			t.Fatalf("walk -seed %d in %+v: %s\nsteps:%s", seed, final.shape, violation, steps)
		}
	}
}
