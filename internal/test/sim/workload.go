package sim

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"unkai/internal/core/kv"
)

const (
	sharedKeys   = 8                      // counters, and keys that nodes write in turns
	sessionBatch = 4                      // keys in one pipeline of a session client
	turnInterval = 200 * time.Millisecond // between two writes in turns, so that clocks order them
	sessionPause = 200 * time.Millisecond
	counterPause = 100 * time.Millisecond
	busyPause    = 10 * time.Millisecond // of the counter client at the affected node
)

// workload runs the clients of one outage and checks their responses for these properties:
//
//   - Every operation gets a result. Only an add, an increment or a compare-and-delete may be in doubt.
//   - On a healthy network a read returns the last write, even with a full disk.
//   - A value that a client read and deleted never returns.
//   - A counter is the sum of its acknowledged increments and any subset of those in doubt.
//   - Of two writes on different sides of a partition, the later one wins.
//
// An outage is one long fault, with a healthy network before and after it. The keys are always-writable
// (eventually consistent), so both sides of a partition must accept writes.
type workload struct {
	sim    *Simulation
	prefix string
	outage Outage

	mu        sync.Mutex
	cutFrom   time.Time         // when the partition began; zero before
	cutUntil  time.Time         // when the network was healthy again; zero before
	deleted   map[string]string // by key: the value that a compared delete removed
	lastWrite map[string]string // by key that nodes write in turns
	counts    map[string]incrementCounts
	reported  map[string]bool // kinds of violation
}

type incrementCounts struct{ acknowledged, inDoubt int }

func newWorkload(sim *Simulation, number int, o Outage) *workload {
	return &workload{
		sim: sim, prefix: fmt.Sprintf("%so%d.", cartPrefix, number), outage: o,
		deleted: map[string]string{}, lastWrite: map[string]string{}, counts: map[string]incrementCounts{}, reported: map[string]bool{},
	}
}

// reportViolation fails the run. It reports only the first violation of each kind.
func (l *workload) reportViolation(kind, format string, args ...any) {
	l.mu.Lock()
	first := !l.reported[kind]
	l.reported[kind] = true
	l.mu.Unlock()
	if first {
		l.sim.fail(fmt.Errorf("%+v: %s: %s", l.outage, kind, fmt.Sprintf(format, args...)))
	}
}

func (l *workload) markPartitioned() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cutFrom = time.Now()
}

func (l *workload) markHealed() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cutUntil = time.Now().Add(healedAfter)
}

// isHealthySince reports whether the network has been healthy from start until now.
func (l *workload) isHealthySince(start time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.cutFrom.IsZero() || !l.cutUntil.IsZero() && start.After(l.cutUntil)
}

// runOps sends a pipeline to a node and checks that each operation got a result.
func (l *workload) runOps(h *host, ops ...kv.Op) []kv.Result {
	n, stopped := h.runningNode()
	results := executeOps(n, stopped, ops)
	for i, res := range results {
		op := &ops[i]
		l.sim.mu.Lock()
		l.sim.countOutcome(res)
		l.sim.mu.Unlock()
		l.sim.logf("client at host %d: %v %s %q: %d %q %v", h.number, op.Kind, op.Key, op.Value, res.Status, res.Item.Value, res.Err)
		retryable := op.Kind == kv.Get || (op.Kind == kv.Set || op.Kind == kv.Delete) && !op.Compare
		if res.Status == kv.Failed || res.Status == kv.InDoubt && retryable {
			l.reportViolation("failed operation", "%v %s at host %d: %v", op.Kind, op.Key, h.number, res.Err)
		}
	}
	return results
}

// waitForTurn sleeps for a random time with the given mean. It returns false if ctx ends first.
func waitForTurn(ctx context.Context, r *rand.Rand, mean time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(time.Duration(r.ExpFloat64() * float64(mean))):
		return true
	}
}

// runSessions creates, reads and deletes keys that no other client uses.
func (l *workload) runSessions(ctx context.Context, h *host, seed uint64) {
	r := rand.New(rand.NewPCG(seed, 1))
	for round := 0; waitForTurn(ctx, r, sessionPause); round++ {
		start := time.Now()
		sets, gets := make([]kv.Op, sessionBatch), make([]kv.Op, sessionBatch)
		for i := range sets {
			key := fmt.Appendf(nil, "%ss%d.%d.%d", l.prefix, h.number, round, i)
			sets[i] = kv.Op{Kind: kv.Set, Key: key, Value: []byte(strconv.FormatUint(r.Uint64(), 36))}
			gets[i] = kv.Op{Key: key}
		}
		stored := l.runOps(h, sets...)
		var deletes []kv.Op
		var values []string
		for i, res := range l.runOps(h, gets...) {
			if stored[i].Status == kv.OK && string(res.Item.Value) != string(sets[i].Value) && l.isHealthySince(start) {
				l.reportViolation("stale read", "%s at host %d is %q after a set of %q", sets[i].Key, h.number, res.Item.Value, sets[i].Value)
			}
			if res.Status == kv.OK {
				deletes = append(deletes, kv.Op{Kind: kv.Delete, Key: sets[i].Key, Compare: true, CAS: res.Item.CAS})
				values = append(values, string(res.Item.Value))
			}
		}
		for i, res := range l.runOps(h, deletes...) {
			if res.Status == kv.OK {
				l.mu.Lock()
				l.deleted[string(deletes[i].Key)] = values[i]
				l.mu.Unlock()
			}
		}
	}
}

// runCounters increments and reads counters that all clients share. Each client prefers one, so
// that it can get hundreds of increments at a node that is not its replica.
func (l *workload) runCounters(ctx context.Context, h *host, seed uint64, mean time.Duration) {
	r := rand.New(rand.NewPCG(seed, 2))
	favorite := r.IntN(sharedKeys)
	for waitForTurn(ctx, r, mean) {
		number := favorite
		if r.IntN(4) == 0 {
			number = r.IntN(sharedKeys)
		}
		key := fmt.Appendf(nil, "%sc%d", l.prefix, number)
		res := l.runOps(h, kv.Op{Kind: kv.Increment, Key: key, Delta: 1})[0]
		l.mu.Lock()
		c := l.counts[string(key)]
		switch res.Status {
		case kv.OK:
			c.acknowledged++
		case kv.InDoubt:
			c.inDoubt++
		default:
		}
		l.counts[string(key)] = c
		l.mu.Unlock()
		if res.Status == kv.Miss {
			l.runOps(h, kv.Op{Kind: kv.Add, Key: key, Value: []byte("0")})
		}
		l.runOps(h, kv.Op{Key: key})
	}
}

// writeEveryKey sets each of the keys that nodes write in turns.
func (l *workload) writeEveryKey(h *host) {
	for i := range sharedKeys {
		l.writeTurn(h, i)
	}
}

// writeInTurns has random nodes overwrite shared keys, one write at a time, for a duration.
func (l *workload) writeInTurns(d time.Duration, r *rand.Rand) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(turnInterval) {
		l.writeTurn(l.sim.hosts[r.IntN(l.sim.cfg.Nodes)], r.IntN(sharedKeys))
	}
}

func (l *workload) writeTurn(h *host, number int) {
	key := fmt.Sprintf("%st%d", l.prefix, number)
	value := fmt.Sprintf("host %d at %s", h.number, time.Now().Format("04:05.000"))
	l.runOps(h, kv.Op{Kind: kv.Set, Key: []byte(key), Value: []byte(value)})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastWrite[key] = value
}

// checkFinalValues reads every key after the replicas have converged.
func (l *workload) checkFinalValues() {
	read := func(keys []string) []kv.Result {
		ops := make([]kv.Op, len(keys))
		for i, key := range keys {
			ops[i].Key = []byte(key)
		}
		var results []kv.Result
		for part := range slices.Chunk(ops, 256) {
			results = append(results, l.runOps(l.sim.hosts[0], part...)...)
		}
		return results
	}
	keys := slices.Sorted(maps.Keys(l.deleted))
	for i, res := range read(keys) {
		if res.Status == kv.OK {
			l.reportViolation("deleted value returned", "%s is %q after a delete of %q", keys[i], res.Item.Value, l.deleted[keys[i]])
		}
	}
	keys = slices.Sorted(maps.Keys(l.counts))
	for i, res := range read(keys) {
		c := l.counts[keys[i]]
		n, err := strconv.Atoi(strings.TrimSpace(string(res.Item.Value)))
		if err != nil && c.acknowledged > 0 || n < c.acknowledged || n > c.acknowledged+c.inDoubt {
			l.reportViolation("wrong count", "%s is %q after %d increments and %d in doubt", keys[i], res.Item.Value, c.acknowledged, c.inDoubt)
		}
	}
	keys = slices.Sorted(maps.Keys(l.lastWrite))
	for i, res := range read(keys) {
		if got, want := string(res.Item.Value), l.lastWrite[keys[i]]; got != want {
			l.reportViolation("older write wins", "%s is %q, and the last write was %q", keys[i], got, want)
		}
	}
}
