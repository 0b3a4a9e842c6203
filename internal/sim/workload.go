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

	"unkai"
)

const (
	sharedKeys   = 8                      // counters, and keys that nodes write in turns
	sessionBatch = 4                      // keys in one pipeline of a session client
	turnInterval = 200 * time.Millisecond // between two writes in turns, so that clocks order them
	sessionPause = 200 * time.Millisecond
	counterPause = 100 * time.Millisecond
	busyPause    = 10 * time.Millisecond // of the counter client at the affected node
)

// workload is the clients of one outage and the checker of their responses. It judges only by
// what a client saw:
//
//   - Every operation gets a result. Only an increment or a compared delete may be in doubt.
//   - On a healthy network a read returns the last write. A full disk does not excuse it.
//   - A value that a client read and deleted never returns.
//   - A counter is the sum of its acknowledged increments.
//   - Of two writes on different sides of a partition, the later one is the value.
type workload struct {
	w      *World
	prefix string
	outage Outage

	mu        sync.Mutex
	cutFrom   time.Time         // when the partition began; zero before
	cutUntil  time.Time         // when the network was healthy again; zero before
	deleted   map[string]string // by key: the value that a compared delete removed
	lastWrite map[string]string // by key that nodes write in turns
	counts    map[string]count
	reported  map[string]bool // kinds of violation
}

// count is what clients added to a counter.
type count struct{ acknowledged, inDoubt int }

func newWorkload(w *World, number int, o Outage) *workload {
	return &workload{
		w: w, prefix: fmt.Sprintf("%so%d.", cartPrefix, number), outage: o,
		deleted: map[string]string{}, lastWrite: map[string]string{}, counts: map[string]count{}, reported: map[string]bool{},
	}
}

// violate fails the run. It reports only the first violation of each kind.
func (l *workload) violate(kind, format string, args ...any) {
	l.mu.Lock()
	first := !l.reported[kind]
	l.reported[kind] = true
	l.mu.Unlock()
	if first {
		l.w.fail(fmt.Errorf("%+v: %s: %s", l.outage, kind, fmt.Sprintf(format, args...)))
	}
}

func (l *workload) partitioned() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cutFrom = time.Now()
}

func (l *workload) healed() {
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

// do sends a pipeline to a node and checks that each operation got a result.
func (l *workload) do(h *host, ops ...unkai.Op) []unkai.Result {
	n, gone := h.running()
	results := ask(n, gone, ops)
	for i, res := range results {
		op := &ops[i]
		l.w.mu.Lock()
		l.w.add(res)
		l.w.mu.Unlock()
		l.w.logf("client at host %d: %v %s %q: %d %q %v", h.number, op.Kind, op.Key, op.Value, res.Status, res.Item.Value, res.Err)
		retryable := op.Kind == unkai.Get || (op.Kind == unkai.Set || op.Kind == unkai.Delete) && !op.Compare
		if res.Status == unkai.Failed || res.Status == unkai.InDoubt && retryable {
			l.violate("failed operation", "%v %s at host %d: %v", op.Kind, op.Key, h.number, res.Err)
		}
	}
	return results
}

// pause waits for the client's next turn, and reports whether the client continues.
func pause(ctx context.Context, r *rand.Rand, mean time.Duration) bool {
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
	for round := 0; pause(ctx, r, sessionPause); round++ {
		start := time.Now()
		sets, gets := make([]unkai.Op, sessionBatch), make([]unkai.Op, sessionBatch)
		for i := range sets {
			key := fmt.Appendf(nil, "%ss%d.%d.%d", l.prefix, h.number, round, i)
			sets[i] = unkai.Op{Kind: unkai.Set, Key: key, Value: []byte(strconv.FormatUint(r.Uint64(), 36))}
			gets[i] = unkai.Op{Key: key}
		}
		stored := l.do(h, sets...)
		var deletes []unkai.Op
		var values []string
		for i, res := range l.do(h, gets...) {
			if stored[i].Status == unkai.OK && string(res.Item.Value) != string(sets[i].Value) && l.isHealthySince(start) {
				l.violate("stale read", "%s at host %d is %q after a set of %q", sets[i].Key, h.number, res.Item.Value, sets[i].Value)
			}
			if res.Status == unkai.OK {
				deletes = append(deletes, unkai.Op{Kind: unkai.Delete, Key: sets[i].Key, Compare: true, CAS: res.Item.CAS})
				values = append(values, string(res.Item.Value))
			}
		}
		for i, res := range l.do(h, deletes...) {
			if res.Status == unkai.OK {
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
	for pause(ctx, r, mean) {
		number := favorite
		if r.IntN(4) == 0 {
			number = r.IntN(sharedKeys)
		}
		key := fmt.Appendf(nil, "%sc%d", l.prefix, number)
		res := l.do(h, unkai.Op{Kind: unkai.Increment, Key: key, Delta: 1})[0]
		l.mu.Lock()
		c := l.counts[string(key)]
		switch res.Status {
		case unkai.OK:
			c.acknowledged++
		case unkai.InDoubt:
			c.inDoubt++
		default:
		}
		l.counts[string(key)] = c
		l.mu.Unlock()
		if res.Status == unkai.Miss {
			l.do(h, unkai.Op{Kind: unkai.Add, Key: key, Value: []byte("0")})
		}
		l.do(h, unkai.Op{Key: key})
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
		l.writeTurn(l.w.hosts[r.IntN(l.w.cfg.Nodes)], r.IntN(sharedKeys))
	}
}

func (l *workload) writeTurn(h *host, number int) {
	key := fmt.Sprintf("%st%d", l.prefix, number)
	value := fmt.Sprintf("host %d at %s", h.number, time.Now().Format("04:05.000"))
	l.do(h, unkai.Op{Kind: unkai.Set, Key: []byte(key), Value: []byte(value)})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastWrite[key] = value
}

// checkFinalValues reads every key after the replicas have converged.
func (l *workload) checkFinalValues() {
	read := func(keys []string) []unkai.Result {
		ops := make([]unkai.Op, len(keys))
		for i, key := range keys {
			ops[i].Key = []byte(key)
		}
		var results []unkai.Result
		for part := range slices.Chunk(ops, 256) {
			results = append(results, l.do(l.w.hosts[0], part...)...)
		}
		return results
	}
	keys := slices.Sorted(maps.Keys(l.deleted))
	for i, res := range read(keys) {
		if res.Status == unkai.OK {
			l.violate("deleted value returned", "%s is %q after a delete of %q", keys[i], res.Item.Value, l.deleted[keys[i]])
		}
	}
	keys = slices.Sorted(maps.Keys(l.counts))
	for i, res := range read(keys) {
		c := l.counts[keys[i]]
		n, err := strconv.Atoi(strings.TrimSpace(string(res.Item.Value)))
		if err != nil && c.acknowledged > 0 || n < c.acknowledged || n > c.acknowledged+c.inDoubt {
			l.violate("wrong count", "%s is %q after %d increments and %d in doubt", keys[i], res.Item.Value, c.acknowledged, c.inDoubt)
		}
	}
	keys = slices.Sorted(maps.Keys(l.lastWrite))
	for i, res := range read(keys) {
		if got, want := string(res.Item.Value), l.lastWrite[keys[i]]; got != want {
			l.violate("older write wins", "%s is %q, and the last write was %q", keys[i], got, want)
		}
	}
}
