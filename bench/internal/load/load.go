// Package load runs the clients of most benchmarks. Each client has its own goroutine and counters. Keys are
// scattered, values are incompressible, and the value that a get returns is verified.
package load

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// Op is the operation of a Request.
type Op int

// The operations.
const (
	Get Op = iota
	Set
	Delete
	Touch
	CompareAndSwap // Reads a key and replaces that version
	GetAndTouch    // One round trip
	GetThenTouch   // Two round trips, which Send passes to the Client separately
	Lock           // Acquires a lock with the value as its token, and releases it
	Count          // Increments the counter of a rate limiter, and gives a new counter the TTL
)

// Request is one operation on a numbered key.
type Request struct {
	Op   Op
	Key  int
	Size int // Length of the key's value
	TTL  int // Seconds; 0 means none
}

// WithKey returns r for another key.
func (r Request) WithKey(key int) Request {
	r.Key = key
	return r
}

// WithOp returns r with another operation.
func (r Request) WithOp(op Op) Request {
	r.Op = op
	return r
}

// Client sends one request at a time. It returns the value that a read has found.
type Client func(ctx context.Context, r Request, key string, value []byte) ([]byte, error)

// Errors of a Client that are counted separately.
var (
	ErrMiss     = errors.New("the key is missing")
	ErrConflict = errors.New("another client changed the key")
)

// Send sends r and verifies the response. It builds the value of a write in buf.
func (c Client) Send(ctx context.Context, r Request, buf *[]byte) error {
	if r.Op == GetThenTouch {
		if err := c.Send(ctx, r.WithOp(Get), buf); err != nil {
			return err
		}
		r.Op = Touch
	}
	const stampLen = 8 // A random prefix makes each write differ from the stored value
	want := valueOf(r.Key, r.Size)
	if r.Op == Set || r.Op == CompareAndSwap || r.Op == Lock {
		*buf = append(binary.BigEndian.AppendUint64((*buf)[:0], rand.Uint64()), want[stampLen:]...)
	}
	got, err := c(ctx, r, keyName(r.Key), *buf)
	isRead := r.Op == Get || r.Op == GetAndTouch
	if err == nil && isRead && (len(got) != len(want) || !bytes.Equal(got[stampLen:], want[stampLen:])) {
		return fmt.Errorf("the value of %s is wrong", keyName(r.Key))
	}
	return err
}

// Workload sends the requests of one client, until it has no more or send returns false.
type Workload func(client int, send func(Request) bool)

// Random sends r for keys that it chooses uniformly from the n keys that start at r.Key.
func Random(r Request, n int) Workload {
	return func(_ int, send func(Request) bool) {
		for send(r.WithKey(r.Key + rand.IntN(n))) {
		}
	}
}

// Fill sends set(key) once for each key in [from, to). The workload can run only once.
func Fill(from, to int, set func(key int) Request) Workload {
	var claimed atomic.Int64
	return func(_ int, send func(Request) bool) {
		for {
			if key := from + int(claimed.Add(1)) - 1; key >= to || !send(set(key)) {
				return
			}
		}
	}
}

// Tally counts responses.
type Tally struct {
	Succeeded      int
	Missing        int
	Rejected       int    // All other errors
	Conflicts      int    `json:",omitempty"`
	FirstRejection string `json:",omitempty"`
}

// Add adds other to t.
func (t *Tally) Add(other Tally) {
	t.Succeeded += other.Succeeded
	t.Missing += other.Missing
	t.Rejected += other.Rejected
	t.Conflicts += other.Conflicts
	t.FirstRejection = cmp.Or(t.FirstRejection, other.FirstRejection)
}

// maxLatencies limits the latencies that one client records. Beyond it, each latency replaces the previous one.
const maxLatencies = 1 << 16

// Run runs w on all clients for d, or until w ends if d is 0. It also returns the latencies of the
// successful requests.
func Run(ctx context.Context, clients []Client, w Workload, d time.Duration) (total Tally, latencies []time.Duration) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	start := time.Now()
	for id, c := range clients {
		wg.Go(func() {
			var t Tally
			var own []time.Duration
			var buf []byte
			w(id, func(r Request) bool {
				sent := time.Now()
				switch err := c.Send(ctx, r, &buf); {
				case err == nil:
					t.Succeeded++
					own = append(own[:min(len(own), maxLatencies)], time.Since(sent))
				case errors.Is(err, ErrMiss):
					t.Missing++
				case errors.Is(err, ErrConflict):
					t.Conflicts++
				default:
					t.Add(Tally{Rejected: 1, FirstRejection: err.Error()})
				}
				return ctx.Err() == nil && (d == 0 || time.Since(start) < d)
			})
			mu.Lock()
			defer mu.Unlock()
			total.Add(t)
			latencies = append(latencies, own...)
		})
	}
	wg.Wait()
	return total, latencies
}
