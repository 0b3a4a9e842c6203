package sim

import (
	"bytes"
	"cmp"
	"container/heap"
	"hash/fnv"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// bus is the event scheduler. It waits until all goroutines are blocked, sorts the newly submitted
// events by content, lets the seed choose when each occurs, and runs the next event. A seed
// therefore determines the run, except for the Go runtime's own random choices (see
// internal/test/sim/seeded).
type bus struct {
	mu      sync.Mutex
	pending []*event    // Submitted but not yet scheduled
	wake    wait.Signal // Signals that pending is not empty

	// Only the goroutine in run may use the remaining fields.
	rng       *rand.Rand
	queue     eventHeap
	scheduled uint64 // Number of events scheduled
	executed  uint64 // Number of events executed
	messages  uint64 // Number of messages between nodes
	trace     uint64 // Hash of all executed events
	log       func(e *event)
	onEvent   func(e *event) // Called after each event, once all goroutines are blocked
}

// event is an action at a point in virtual time.
type event struct {
	at         time.Time
	seq        uint64 // Scheduling order; breaks ties in at
	name       string
	from       kv.NodeID
	to         kv.NodeID
	kind       peer.Kind
	body       []byte
	requestSeq uint64 // For a response, the seq of its request
	do         func()
	schedule   func(e *event) // Schedules or drops a submitted event
}

// gcInterval is the number of events between garbage collections. Each event leaves a few kilobytes
// of garbage. The simulation turns automatic collection off, because it could change the order of goroutines.
const gcInterval = 1 << 13

func newBus(seed uint64) *bus {
	return &bus{wake: wait.NewSignal(), rng: rand.New(rand.NewPCG(seed, 0xb05))}
}

// submitEvent queues e from any goroutine. The bus calls e.schedule once all goroutines are
// blocked.
func (b *bus) submitEvent(e *event) {
	b.mu.Lock()
	b.pending = append(b.pending, e)
	b.mu.Unlock()
	b.wake.Notify()
}

// scheduleAfter schedules e to run after d. Only the bus goroutine may call it.
func (b *bus) scheduleAfter(d time.Duration, e *event) {
	b.scheduled++
	e.at, e.seq = time.Now().Add(d), b.scheduled
	heap.Push(&b.queue, e)
}

// schedulePending schedules the submitted events in a deterministic order. The name is the first
// sort key, so renaming a submitted event can change the run of a seed.
func (b *bus) schedulePending() {
	b.mu.Lock()
	pending := b.pending
	b.pending = nil
	b.mu.Unlock()
	slices.SortStableFunc(pending, func(x, y *event) int {
		return cmp.Or(cmp.Compare(x.name, y.name), cmp.Compare(x.from, y.from), cmp.Compare(x.to, y.to), cmp.Compare(x.kind, y.kind), bytes.Compare(x.body, y.body), cmp.Compare(x.requestSeq, y.requestSeq))
	})
	for _, e := range pending {
		e.schedule(e)
	}
}

// run executes events until stop is closed. It panics after limit, in virtual time. The bus's timer
// hides a deadlock from synctest, so the run would otherwise spin until the test times out.
func (b *bus) run(stop <-chan struct{}, limit time.Duration) {
	start := time.Now()
	timer := time.NewTimer(0)
	defer timer.Stop()
	var last *event
	for {
		synctest.Wait()
		if time.Since(start) > limit {
			debug.SetTraceback("all")
			panic("the simulation is stuck; see the stack of runPhases")
		}
		b.schedulePending()
		if last != nil && b.onEvent != nil {
			b.onEvent(last)
		}
		last = nil
		wait := time.Hour
		if len(b.queue) > 0 {
			wait = time.Until(b.queue[0].at)
		}
		if wait > 0 {
			timer.Reset(wait)
			select {
			case <-stop:
				return
			case <-timer.C:
			case <-b.wake:
			}
			continue
		}
		if b.executed++; b.executed%gcInterval == 0 {
			runtime.GC()
		}
		e := heap.Pop(&b.queue).(*event)
		b.traceEvent(e)
		e.do()
		last = e
	}
}

// traceEvent adds e to the trace hash and logs it.
func (b *bus) traceEvent(e *event) {
	h := fnv.New64a()
	var head [40]byte
	put := func(i int, v uint64) {
		for k := range 8 {
			head[i*8+k] = byte(v >> (8 * k))
		}
	}
	put(0, b.trace)
	put(1, uint64(time.Now().UnixNano()))
	put(2, uint64(e.from))
	put(3, uint64(e.to))
	put(4, uint64(e.kind))
	for _, part := range [][]byte{head[:], []byte(e.name), e.body} {
		h.Write(part) //nolint:errcheck // it cannot fail
	}
	b.trace = h.Sum64()
	if b.log != nil {
		b.log(e)
	}
}

// eventHeap is a min-heap of events ordered by time.
type eventHeap []*event

func (q eventHeap) Len() int { return len(q) }

func (q eventHeap) Less(i, j int) bool {
	if !q[i].at.Equal(q[j].at) {
		return q[i].at.Before(q[j].at)
	}
	return q[i].seq < q[j].seq
}

func (q eventHeap) Swap(i, j int) { q[i], q[j] = q[j], q[i] }

func (q *eventHeap) Push(x any) { *q = append(*q, x.(*event)) }

func (q *eventHeap) Pop() any {
	old := *q
	e := old[len(old)-1]
	old[len(old)-1] = nil
	*q = old[:len(old)-1]
	return e
}
