package purge_test

import (
	"flag"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
)

var (
	firstSeed = flag.Uint64("seed", 1, "seed of the first random walk")
	allBounds = flag.Bool("all-bounds", false, "also run the searches of the full tier")
)

var (
	writes = []opKind{set, del}
	allOps = []opKind{set, del, touch, expire}
)

// searchBounds returns the bounds of the exhaustive searches. None has a script or a start state of its own.
func searchBounds() []bounds {
	gate := []bounds{
		{"stand-in", 2, 1, 0, allOps, budget{ops: 3, deviations: 1}},
		{"restart", 2, 2, 0, writes, budget{ops: 2, restarts: 1, deviations: 1}},
		{"power losses", 2, 2, 0b10, writes, budget{ops: 2, restarts: 2}},
		{"power loss and stand-in", 3, 2, 0b110, writes, budget{ops: 2, restarts: 1}},
		{"job", 2, 1, 0, writes, budget{ops: 3, jobs: 1}},
		{"job and deviation", 2, 1, 0, writes, budget{ops: 2, jobs: 1, deviations: 1}},
		{"flush and full disk", 2, 1, 0, writes, budget{ops: 2, flushes: 1, fullDisks: 1}},
	}
	full := []bounds{
		{"three nodes", 3, 2, 0, allOps, budget{ops: 3}},
		{"two replicas", 2, 2, 0, allOps, budget{ops: 3, deviations: 1}},
		{"job with two replicas", 3, 2, 0, writes, budget{ops: 2, jobs: 1}},
		{"job and power loss", 2, 1, 0b11, writes, budget{ops: 2, jobs: 1, restarts: 1}},
		{"job, flush and full disk", 2, 1, 0, writes, budget{ops: 2, jobs: 1, flushes: 1, fullDisks: 1}},
		{"stand-in and restart", 2, 1, 0b10, allOps, budget{ops: 3, restarts: 1, deviations: 1}},
	}
	if testenv.IsThorough() || *allBounds {
		return slices.Concat(gate, full)
	}
	return gate
}

var hashSeed = maphash.MakeSeed()

func (w *world) fingerprint() uint64 {
	return maphash.Comparable(hashSeed, w.plainState) ^ maphash.Comparable(hashSeed, w.leader)
}

func (w *world) hasWatermark() bool {
	return slices.ContainsFunc(w.nodes[:], func(n node) bool { return n.disks[mainStore].applied.watermark != 0 })
}

// search visits every world within the bounds, breadth first, so that a failure has a shortest schedule.
func (b *bounds) search(t *testing.T) {
	t.Helper()
	resetTable()
	start := b.start()
	parents := map[uint64]uint64{start.fingerprint(): 0}
	var next []world
	var parent uint64
	withWatermark := 0
	x := expansion{bounds: b}
	x.visit = func(_ description, w *world) {
		id := w.fingerprint()
		if _, isKnown := parents[id]; isKnown {
			return
		}
		parents[id] = parent
		if violation := w.findViolation(); violation != "" {
			t.Fatalf("%s after:\n%s", violation, b.describePath(parents, id))
		}
		if w.hasWatermark() {
			withWatermark++
		}
		next = append(next, *w)
	}
	for frontier := []world{start}; len(frontier) > 0; frontier, next = next, frontier[:0] {
		for i := range frontier {
			x.from, parent = &frontier[i], frontier[i].fingerprint()
			x.expand()
		}
	}
	t.Logf("%d worlds, %d with a watermark", len(parents), withWatermark)
	if withWatermark == 0 {
		t.Error("no watermark has advanced")
	}
}

// describePath repeats the events that have led to a world.
func (b *bounds) describePath(parents map[uint64]uint64, last uint64) string {
	var path []uint64
	for id := last; parents[id] != 0; id = parents[id] {
		path = append(path, id)
	}
	var lines []string
	current := b.start()
	for _, id := range slices.Backward(path) {
		from, line := current, ""
		x := expansion{bounds: b, from: &from}
		x.visit = func(d description, w *world) {
			if line == "" && w.fingerprint() == id {
				current, line = *w, d.String()
			}
		}
		x.expand()
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}

func TestEverySchedule(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, b := range searchBounds() {
		t.Run(b.name, b.search)
	}
}

// walk takes random events.
func (b *bounds) walk(rng *rand.Rand) (violation string, hasWatermark bool) {
	const maxEvents = 300
	current := b.start()
	var schedule []description
	for range maxEvents {
		from, weights := current, 0
		var chosen description
		x := expansion{bounds: b, from: &from}
		x.visit = func(d description, w *world) {
			// An event that uses up the budget is rare, so that the background work has time in between.
			weight := 30
			if w.left != from.left {
				weight = 1
			} else if *w == from {
				return
			}
			if weights += weight; rng.IntN(weights) < weight {
				current, chosen = *w, d
			}
		}
		if x.expand(); weights == 0 {
			break
		}
		schedule = append(schedule, chosen)
		if violation := current.findViolation(); violation != "" {
			violation += " after:"
			for _, d := range schedule {
				violation += "\n" + d.String()
			}
			return violation, false
		}
		hasWatermark = hasWatermark || current.hasWatermark()
	}
	return "", hasWatermark
}

// Random walks combine all events, in clusters that are too large for a search.
func TestRandomWalks(t *testing.T) {
	testenv.SkipIfShort(t)
	walks, withWatermark := testenv.BySize[uint64](500, 3000, 20_000), uint64(0)
	for seed := *firstSeed; seed < *firstSeed+walks; seed++ {
		resetTable()
		rng := rand.New(rand.NewPCG(seed, 0))
		b := bounds{nodes: 3 + rng.IntN(2), lazy: nodeSet(rng.IntN(1 << maxNodes)), alphabet: allOps}
		b.replicas = b.nodes - 1 - rng.IntN(2)
		b.budget = budget{ops: maxOps, restarts: 3, jobs: 2, flushes: uint8(rng.IntN(2)), fullDisks: 1, deviations: 6}
		violation, hasWatermark := b.walk(rng)
		if violation != "" {
			t.Fatalf("seed %d: %s", seed, violation)
		}
		if hasWatermark {
			withWatermark++
		}
	}
	if t.Logf("a watermark has advanced in %d of %d walks", withWatermark, walks); withWatermark < walks/10 {
		t.Error("too few watermarks advance")
	}
}
