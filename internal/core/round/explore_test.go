package round_test

import (
	"cmp"
	"flag"
	"fmt"
	"strings"
	"testing"

	"unkai/internal/core/round"
	"unkai/internal/test/testenv"
)

var extraDeviations = flag.Int("deviations", 0, "deviations to add to the bounds of the exhaustive search")

// bounds describes a set of scenarios. The search combines every start state with every list of scripts, and tries
// every schedule with at most the given number of deviations. docs/internals/TESTING.md describes the method.
type bounds struct {
	name string
	shape
	events
	// starts is the depth for generateStarts.
	starts int
	// alphabet and lengths are the arguments of generateScripts. The full tier samples fullAlphabet. By default, two
	// clients run one operation each.
	alphabet, fullAlphabet string
	lengths                []int
	// nodes holds the node of each client. By default, the clients use the first node and the second one.
	nodes []int
	// roundSize, if not 0, is the number of operations that each client starts together.
	roundSize  uint8
	deviations int
	// maxTries, if not 0, replaces searchTries.
	maxTries int
	// beliefs is an optimist by default.
	beliefs beliefs
	// These are the fields of scenario.
	hasReserve    bool
	learnsAtOnce  bool
	hasOnlyDelays bool
}

const allOps = "asndtr"

var (
	oneReplica    = shape{replicas: 1, attached: 1, size: 1}
	twoReplicas   = shape{replicas: 2, attached: 2, size: 2}
	threeReplicas = shape{replicas: 3, attached: 3, size: 3}
)

func (s shape) with(changes string) shape {
	s.changes = changes
	if strings.ContainsAny(changes, "mj") {
		s.size++
	}
	return s
}

func (s shape) asCache() shape {
	s.isCache = true
	return s
}

// searchBounds trades the number of deviations against the number of start states and scripts.
var searchBounds = []bounds{
	{
		name: "one replica", shape: oneReplica.with("f"), sweeps: 1, restarts: 1,
		alphabet: "adtr", fullAlphabet: allOps, nodes: []int{0, 0}, deviations: 2,
	},
	{
		name: "one replica migrates", shape: oneReplica.with("m"), learnsAtOnce: true, beliefs: skewedClocks{},
		alphabet: "a", fullAlphabet: "adr", deviations: 3, maxTries: 2,
	},
	{
		name: "two replicas", shape: twoReplicas.with("f"),
		starts: 1, alphabet: "asdr", fullAlphabet: allOps, deviations: 1,
	},
	{
		name: "two replicas become three", shape: shape{replicas: 3, attached: 2, size: 2}.with("m"),
		alphabet: "ar", fullAlphabet: allOps, nodes: []int{0, 2}, deviations: 1,
	},
	{
		name: "all operations", shape: threeReplicas,
		starts: 1, alphabet: allOps, fullAlphabet: allOps, nodes: []int{0, 2}, deviations: 1,
	},
	{
		name: "two deviations", shape: threeReplicas,
		starts: 1, alphabet: "ar", fullAlphabet: allOps, deviations: 2,
	},
	{
		name: "longer scripts", shape: threeReplicas,
		alphabet: "adtr", fullAlphabet: allOps, lengths: []int{1, 2}, nodes: []int{0, 2}, deviations: 1,
	},
	{
		name: "one client", shape: threeReplicas,
		alphabet: "adr", fullAlphabet: allOps, lengths: []int{3}, deviations: 2,
	},
	{
		name: "flush", shape: threeReplicas.with("f"), sweeps: 1,
		alphabet: "ar", fullAlphabet: "asdr", deviations: 2,
	},
	{
		name: "flush after a failed write", shape: threeReplicas.with("f"), learnsAtOnce: true,
		starts: 1, alphabet: "sr", fullAlphabet: allOps, deviations: 1,
	},
	{
		name: "purge", shape: threeReplicas, sweeps: 1,
		alphabet: "ad", fullAlphabet: "asndr", deviations: 2,
	},
	{
		name: "purge with one client", shape: threeReplicas, sweeps: 2,
		alphabet: "adr", fullAlphabet: allOps, lengths: []int{2}, deviations: 2,
	},
	{
		name: "purge after failed writes", shape: threeReplicas, sweeps: 2, otherPurges: 1,
		starts: 2, alphabet: "ar", fullAlphabet: "adr", deviations: 1,
	},
	{
		name: "restart and repair", shape: threeReplicas, restarts: 1, repairs: 1,
		alphabet: "a", fullAlphabet: "asdr", deviations: 2,
	},
	{
		name: "full replicas", shape: threeReplicas, fills: 1,
		starts: 1, alphabet: "atr", fullAlphabet: allOps, deviations: 1,
	},
	{
		name: "reserved space", shape: threeReplicas, fills: 1, hasReserve: true,
		starts: 1, alphabet: "adr", fullAlphabet: allOps, deviations: 1,
	},
	{
		name: "migration", shape: threeReplicas.with("m"),
		alphabet: "ar", fullAlphabet: "asdr", nodes: []int{0, 3}, deviations: 1,
	},
	{
		name: "shared round", shape: threeReplicas, roundSize: 2,
		starts: 1, alphabet: "asx", fullAlphabet: allOps + "x", lengths: []int{2}, deviations: 1,
	},
	{
		name: "shared round with a rival", shape: threeReplicas, abandons: 1, roundSize: 2,
		alphabet: "anr", fullAlphabet: allOps, lengths: []int{2, 1}, deviations: 1,
	},
	{
		name: "shared round on a cache", shape: threeReplicas.asCache().with("f"), learnsAtOnce: true,
		abandons: 1, roundSize: 3,
		alphabet: "asr", fullAlphabet: "asdr", lengths: []int{3, 1}, deviations: 1,
	},
	{
		name: "several attempts", shape: twoReplicas,
		alphabet: "an", fullAlphabet: allOps, deviations: 3,
	},
	{
		name: "several attempts on a cache", shape: twoReplicas.asCache().with("f"), learnsAtOnce: true,
		alphabet: "sr", fullAlphabet: "asr", deviations: 3,
	},
	{
		name: "three clients", shape: threeReplicas.with("f"), learnsAtOnce: true, beliefs: skewedClocks{},
		alphabet: "sr", fullAlphabet: "asr", lengths: []int{1, 1, 1}, nodes: []int{2, 0, 1}, deviations: 1,
	},
}

// search is a depth-first search of one scenario.
type search struct {
	// seen holds the most deviations that were left when the search reached an idle world.
	seen map[uint64]int
	// path holds the steps that lead to the current world.
	path []step
	// spare holds worlds to reuse.
	spare []*world
	final world
	totals
}

type totals struct {
	scenarios, states, histories int
}

// run explores the schedules from w, which it changes. It returns the first violation, whose steps are in s.path.
func (s *search) run(w *world, deviations int) (violation string) {
	var buf [48]step
	for i := w.nextMessage(); i >= 0; i = w.nextMessage() {
		if deviations > 0 {
			if violation := s.tryEach(w, w.appendDeviations(buf[:0], i), deviations); violation != "" {
				return violation
			}
		}
		s.path = append(s.path, step{deliver, i})
		w.deliver(i, false)
	}
	w.becomeIdle()
	hash := w.hash()
	if left, ok := s.seen[hash]; ok && left >= deviations {
		return ""
	}
	s.seen[hash] = deviations
	s.states++
	if w.violation != "" || w.isFinished() {
		s.histories++
		if violation := w.check(&s.final); violation != "" {
			return violation
		}
	}
	return s.tryEach(w, w.appendIdleSteps(buf[:0]), deviations)
}

func (s *search) tryEach(w *world, steps []step, deviations int) (violation string) {
	if len(s.spare) == 0 {
		s.spare = append(s.spare, new(world))
	}
	next := s.spare[len(s.spare)-1]
	s.spare = s.spare[:len(s.spare)-1]
	depth := len(s.path)
	for _, st := range steps {
		left := deviations
		if st.isDeviation() {
			left--
		}
		if left < 0 {
			continue
		}
		next.copyFrom(w)
		s.path = append(s.path, st)
		next.take(st)
		if violation := s.run(next, left); violation != "" {
			return violation
		}
		s.path = s.path[:depth]
	}
	s.spare = append(s.spare, next)
	return ""
}

// isFinished reports whether the clients are done, and all nodes have the last topology.
func (w *world) isFinished() bool {
	for i := range w.actors {
		if a := &w.actors[i]; a.isBusy || a.script[0] != 0 {
			return false
		}
	}
	for i := range w.size {
		if w.nodes[i].topology != w.published {
			return false
		}
	}
	return !w.canAdvance() && !w.hasCopyStep()
}

func (w *world) hasCopyStep() bool {
	for i := range w.size {
		if w.needsCopy(i) {
			return true
		}
	}
	return false
}

// check reads the key at every replica, starting from each in turn, and checks the histories. Messages that are still
// in flight are lost. final is scratch space.
func (w *world) check(final *world) (violation string) {
	if w.violation != "" {
		return w.violation
	}
	members := w.view(0).Route.Members
	readers := len(members)
	if w.areReplicasEqual() {
		readers = 1
	}
	for first := range readers {
		final.copyFrom(w)
		final.heal()
		for k := range readers {
			final.actors[0].client = client{node: int(members[(first+k)%len(members)]) - 1, script: [maxScript]opKind{opRead}}
			final.startOperation(0)
			final.runInOrder(0)
			if final.history.ops[final.history.count-1].outcome != succeeded {
				return "a read fails after the faults have ended:" + final.history.String()
			}
		}
		if !final.history.isLinearizable() {
			return "the history is not linearizable:" + final.history.String()
		}
		if !final.history.hasValidUniques() {
			return "a CAS unique does not identify a value:" + final.history.String()
		}
	}
	return ""
}

func (w *world) areReplicasEqual() bool {
	members := w.view(0).Route.Members
	for _, id := range members {
		if w.nodes[id-1].stored.Accepted != w.nodes[members[0]-1].stored.Accepted {
			return false
		}
	}
	return true
}

// heal ends all faults.
func (w *world) heal() {
	w.scenario = w.healed
	w.count = 0
	for i := range w.size {
		w.nodes[i].isFull = false
	}
}

func newScenario(c *cluster, b beliefs, maxTries int) *scenario {
	healed := &scenario{cluster: c, beliefs: optimist{}, maxTries: round.MaxTries}
	return &scenario{cluster: c, beliefs: b, maxTries: maxTries, healed: healed}
}

// trace replays steps, and returns their descriptions.
func trace(w world, steps []step) string {
	var b strings.Builder
	for _, s := range steps {
		if w.nextMessage() < 0 {
			w.becomeIdle()
		}
		fmt.Fprintf(&b, "\n  %s", w.describe(s))
		w.take(s)
	}
	return b.String()
}

// searchTries lets a round retry after a failed accept, fail in an old epoch, and retry in the new one.
const searchTries = 3

// explore searches all scenarios within some bounds, and fails at the first violation.
func explore(t *testing.T, b bounds, alphabet string) {
	t.Helper()
	sc := newScenario(newCluster(b.shape), cmp.Or[beliefs](b.beliefs, optimist{}), cmp.Or(b.maxTries, searchTries))
	sc.hasReserve = b.hasReserve
	sc.learnsAtOnce = b.learnsAtOnce
	sc.hasOnlyDelays = b.hasOnlyDelays
	nodes := b.nodes
	if nodes == nil {
		nodes = []int{0, 1}
	}
	lengths := b.lengths
	if lengths == nil {
		lengths = []int{1, 1}
	}
	s := search{seen: map[uint64]int{}}
	for _, writes := range generateStarts(b.attached, b.starts) {
		start := world{scenario: sc, remaining: b.events}
		for _, write := range writes {
			start.runPastWrite(write)
		}
		for scripts := range generateScripts(alphabet, lengths...) {
			start.setClients(scripts, nodes, cmp.Or(b.roundSize, 1))
			w := start
			clear(s.seen)
			s.path = s.path[:0]
			s.scenarios++
			if violation := s.run(&w, b.deviations+*extraDeviations); violation != "" {
				t.Fatalf("scripts %q after %v and %d states: %s\nsteps:%s", scripts, writes, s.states, violation, trace(start, s.path))
			}
		}
	}
	if s.histories == 0 {
		t.Error("no execution has ended")
	}
	t.Logf("%+v", s.totals)
}

func TestEveryScheduleIsLinearizable(t *testing.T) {
	testenv.SkipIfShort(t)
	for i, b := range searchBounds {
		alphabet := b.alphabet
		if testenv.IsSampled(i, 3) {
			alphabet = b.fullAlphabet
		}
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			explore(t, b, alphabet)
		})
	}
}

// A flush is planned work. If no message is lost, a write that has no rival must not end in doubt.
func TestFlushesLeaveNoWriteInDoubt(t *testing.T) {
	testenv.SkipIfShort(t)
	five := shape{replicas: 5, attached: 5, size: 5}
	for _, s := range []shape{twoReplicas.with("ff"), threeReplicas.with("ff"), five.with("f")} {
		b := bounds{shape: s, hasOnlyDelays: true, lengths: []int{1}, deviations: 2, maxTries: 5}
		t.Run(fmt.Sprint(s.replicas), func(t *testing.T) { explore(t, b, testenv.ByTier("as", allOps)) })
	}
}
