// Package verify asks a running cluster for operations of all kinds from many
// clients at once, and judges whether it answered like one register for each key.
package verify

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/check"
)

// Config says what to ask.
type Config struct {
	// Endpoints are asked by the clients in turn, HOST:PORT.
	Endpoints []string
	// HTTPAddrs are the addresses of nodes at which Always asks for values.
	HTTPAddrs []string
	// ConvergenceTimeout is how long they may take to agree when all is over.
	ConvergenceTimeout time.Duration
	Duration           time.Duration
	Clients            int
	// Prefix begins each key; nothing else should.
	Prefix string
	Seed   uint64
	// Timeout for one operation. One without an answer is in doubt.
	Timeout time.Duration
	// TLS, if not nil, is how all addresses are talked to.
	TLS *tls.Config
	// Login, if not nil, opens an authenticated connection with dial.
	Login func(dial func() (net.Conn, error)) (net.Conn, error)
	// AddCredentials, if not nil, adds credentials to an HTTP request.
	AddCredentials func(*http.Request)
	// OnProgress, if not nil, is told the counts about once a second.
	OnProgress func(Counts)
}

// Counts is how operations ended.
type Counts struct {
	Completed  int64 `json:"answered"`
	NotApplied int64 `json:"not_applied"`
	InDoubt    int64 `json:"in_doubt"`
}

// Report is what Run found.
type Report struct {
	Counts
	// LastErr is the last thing that went wrong with an operation.
	LastErr error
	Result  check.Result
	// CleanupErr is set if some test keys could not be deleted.
	CleanupErr error
}

// Clients of one key, and operations on it before another takes its place: more
// would take the judge too long.
const (
	perKey    = 4
	keysEach  = 8
	opsPerKey = 1000
	// Operations in doubt may have happened at any later moment, or never. Each costs the judge
	// as much as many others, so that a key has at most about so many.
	doubtsPerKey = 8
	judgeTime    = 5 * time.Minute
)

// run is one verification.
type run struct {
	cfg     Config
	history check.History
	counts  struct{ answered, notApplied, inDoubt atomic.Int64 }
	used    []atomic.Int64 // operations so far on the keys of each place
	mu      sync.Mutex
	failure error
}

// Run asks until the time is over or ctx ends, deletes its keys and judges.
func Run(ctx context.Context, cfg Config) (Report, error) {
	if len(cfg.Endpoints) == 0 || cfg.Clients < 1 {
		return Report{}, errors.New("verify: no endpoints or no clients")
	}
	if err := cfg.reach(ctx); err != nil {
		return Report{}, err
	}
	groups := (cfg.Clients + perKey - 1) / perKey
	v := &run{cfg: cfg, used: make([]atomic.Int64, groups*keysEach)}
	ctx, cancel := context.WithTimeout(ctx, cfg.Duration)
	defer cancel()
	var wg sync.WaitGroup
	for i := range cfg.Clients {
		wg.Go(func() { v.client(ctx, i, i%groups) })
	}
	if cfg.OnProgress != nil {
		wg.Go(func() { v.progress(ctx) })
	}
	wg.Wait()
	r := Report{Counts: v.now(), LastErr: v.failure, CleanupErr: v.clean()}
	if r.Completed == 0 {
		return r, fmt.Errorf("no operation completed: %w", v.failure)
	}
	r.Result = v.history.Check(judgeTime)
	return r, nil
}

// reach fails when nobody listens at any endpoint for as long as an answer may take: they may have
// been started a moment ago.
func (cfg *Config) reach(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, min(cfg.Timeout, cfg.Duration))
	defer cancel()
	for {
		for _, endpoint := range cfg.Endpoints {
			c := &client{endpoint: endpoint, cfg: cfg}
			if c.conn, err = c.dial(); err == nil {
				c.close()
				return nil
			}
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("no operation completed: %w", err)
		case <-time.After(pauseAfterFailure):
		}
	}
}

func (v *run) now() Counts {
	c := &v.counts
	return Counts{c.answered.Load(), c.notApplied.Load(), c.inDoubt.Load()}
}

func (v *run) progress(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			v.cfg.OnProgress(v.now())
		}
	}
}

func (v *run) key(place int) []byte {
	age := v.used[place].Add(1) / opsPerKey
	return fmt.Appendf(nil, "%s%d.%d", v.cfg.Prefix, place, age)
}

// pauseAfterFailure keeps a client from asking a dead endpoint all the time.
const pauseAfterFailure = 20 * time.Millisecond

func (v *run) client(ctx context.Context, number, group int) {
	c := &client{endpoint: v.cfg.Endpoints[number%len(v.cfg.Endpoints)], cfg: &v.cfg}
	defer c.close()
	r := rand.New(rand.NewPCG(v.cfg.Seed, uint64(number)))
	seen := map[string]uint64{}
	for ctx.Err() == nil {
		place := group*keysEach + r.IntN(keysEach)
		op := anyOp(r, v.key(place), seen)
		end := v.history.StartOp(number, op)
		res := c.do(&op)
		end(res)
		if res.Status == unkai.InDoubt {
			v.used[place].Add(opsPerKey / doubtsPerKey)
		}
		if v.count(ctx, &res) && res.Item.CAS != 0 {
			clear(seen) // the latest only: older ones are of no use
			seen[string(op.Key)] = res.Item.CAS
		}
	}
}

// count notes how an operation ended, and reports whether it was answered. If not, it pauses.
func (v *run) count(ctx context.Context, res *unkai.Result) bool {
	switch res.Status {
	case unkai.Failed:
		v.counts.notApplied.Add(1)
	case unkai.InDoubt:
		v.counts.inDoubt.Add(1)
	default:
		v.counts.answered.Add(1)
		return true
	}
	v.mu.Lock()
	v.failure = res.Err
	v.mu.Unlock()
	select {
	case <-ctx.Done():
	case <-time.After(pauseAfterFailure):
	}
	return false
}

// anyOp draws an operation.
func anyOp(r *rand.Rand, key []byte, seen map[string]uint64) unkai.Op {
	op := unkai.Op{Key: key, Meta: true}
	op.Kind = []unkai.Kind{
		unkai.Get, unkai.Get, unkai.Get, unkai.Get, unkai.Set, unkai.Set, unkai.Set, unkai.Add, unkai.Replace,
		unkai.Append, unkai.Prepend, unkai.Increment, unkai.Increment, unkai.Decrement, unkai.Delete, unkai.Touch,
	}[r.IntN(16)]
	switch op.Kind {
	case unkai.Set, unkai.Add, unkai.Replace, unkai.Append, unkai.Prepend:
		op.Value = strconv.AppendInt(nil, r.Int64N(1000), 10)
	case unkai.Increment, unkai.Decrement:
		op.Delta = uint64(1 + r.IntN(5))
	}
	if cas := seen[string(key)]; cas != 0 && r.IntN(2) == 0 && (op.Kind == unkai.Set || op.Kind == unkai.Delete) {
		op.Compare, op.CAS = true, cas
	}
	return op
}
