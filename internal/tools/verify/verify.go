package verify

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/connect/netclient"
	"unkai/internal/core/kv"
	"unkai/internal/tools/lincheck"
)

// Config configures Run, RunEventual and RunLocks.
type Config struct {
	// Endpoints are memcached addresses (HOST:PORT), assigned to the clients round-robin.
	Endpoints []string
	// HTTPAddrs are the nodes' HTTP addresses, used by RunEventual.
	HTTPAddrs []string
	// ConvergenceTimeout limits the wait for the nodes to agree after the last write.
	ConvergenceTimeout time.Duration
	Duration           time.Duration
	Clients            int
	// Prefix starts every test key. No other key should have it.
	Prefix string
	Seed   uint64
	// Timeout limits one operation. A write that times out is in doubt.
	Timeout time.Duration
	// Client has the TLS configuration and the credentials, also for HTTPAddrs.
	Client netclient.Config
	// OnProgress, if not nil, is called about once per second.
	OnProgress func(Counts)
}

// Counts holds the number of operations with each outcome.
type Counts struct {
	Completed  int64 `json:"answered"`
	NotApplied int64 `json:"not_applied"`
	InDoubt    int64 `json:"in_doubt"`
}

// Report is the result of Run.
type Report struct {
	Counts
	// LastErr is the error of the last failed operation.
	LastErr error
	Result  lincheck.Result
	// CleanupErr is set if some test keys could not be deleted.
	CleanupErr error
}

// These limits bound the history of each key, so that the linearizability check finishes in time.
// After opsPerKey operations, a new key replaces the old one.
const (
	// A slot is a series of test keys, whose next key (generation) starts after opsPerKey operations. The slots
	// form a ring. Each client uses slotsPerClient consecutive slots, which start slotStride after those of the
	// previous client. Consecutive clients thus share keys. They also use consecutive endpoints, so the shared keys
	// connect all endpoints that have a client.
	clientsPerKey  = 4
	slotsPerClient = 8
	slotStride     = slotsPerClient / clientsPerKey
	opsPerKey      = 1000
	// An in-doubt operation may take effect at any later time, or never, which makes it expensive
	// to check. A key is replaced after about maxInDoubtPerKey of them.
	maxInDoubtPerKey = 8
	// checkTimeout limits the linearizability check, which can take exponential time. A check that exceeds it sets
	// Result.TimedOut and proves nothing.
	checkTimeout = 5 * time.Minute
)

// verifier holds the state that the clients of a run share.
type verifier struct {
	cfg     Config
	history lincheck.History
	counts  struct{ completed, notApplied, inDoubt atomic.Int64 }
	slotOps []atomic.Int64 // Operations so far per slot; a slot has one key at a time
	mu      sync.Mutex
	lastErr error
}

// Run sends random operations until Duration has passed or ctx is done. It then deletes its keys
// and checks that the history is linearizable.
func Run(ctx context.Context, cfg Config) (Report, error) {
	if len(cfg.Endpoints) == 0 || cfg.Clients < 1 {
		return Report{}, errors.New("verify: no endpoints or no clients")
	}
	if err := cfg.awaitEndpoint(ctx); err != nil {
		return Report{}, err
	}
	slots := max(cfg.Clients*slotStride, slotsPerClient)
	v := &verifier{cfg: cfg, slotOps: make([]atomic.Int64, slots)}
	v.runClients(ctx, v.runClient)
	r := Report{Counts: v.loadCounts(), LastErr: v.lastErr, CleanupErr: v.deleteTestKeys()}
	if r.Completed == 0 {
		return r, v.explainEmptyRun()
	}
	r.Result = v.history.Check(checkTimeout)
	return r, nil
}

// explainEmptyRun returns the error for a run in which no operation completed. All clients must have stopped.
func (v *verifier) explainEmptyRun() error {
	if v.lastErr == nil {
		return errors.New("no operation completed before the run ended; let it run longer")
	}
	return fmt.Errorf("no operation completed: %w", v.lastErr)
}

// runClients runs all clients until Duration has passed or ctx is done.
func (v *verifier) runClients(ctx context.Context, runClient func(context.Context, int)) {
	ctx, cancel := context.WithTimeout(ctx, v.cfg.Duration)
	defer cancel()
	var wg sync.WaitGroup
	for i := range v.cfg.Clients {
		wg.Go(func() { runClient(ctx, i) })
	}
	if v.cfg.OnProgress != nil {
		wg.Go(func() { v.reportProgress(ctx) })
	}
	wg.Wait()
}

// awaitEndpoint waits until an endpoint accepts a connection, for at most Timeout or Duration. The
// nodes may still be starting.
func (cfg *Config) awaitEndpoint(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, min(cfg.Timeout, cfg.Duration))
	defer cancel()
	for {
		for _, endpoint := range cfg.Endpoints {
			if err = cfg.checkConnection(endpoint); err == nil {
				return nil
			}
		}
		if wait.Sleep(ctx, retryInterval) != nil {
			return fmt.Errorf("no operation completed: %w", err)
		}
	}
}

func (v *verifier) loadCounts() Counts {
	c := &v.counts
	return Counts{c.completed.Load(), c.notApplied.Load(), c.inDoubt.Load()}
}

func (v *verifier) reportProgress(ctx context.Context) {
	for range wait.Ticks(ctx.Done(), time.Second) {
		v.cfg.OnProgress(v.loadCounts())
	}
}

// nextKey counts an operation on a slot, and returns the slot's current key.
func (v *verifier) nextKey(slot int) []byte {
	generation := v.slotOps[slot].Add(1) / opsPerKey
	return fmt.Appendf(nil, "%s%d.%d", v.cfg.Prefix, slot, generation)
}

// retryInterval keeps a client from spinning on a dead endpoint.
const retryInterval = 20 * time.Millisecond

func (v *verifier) runClient(ctx context.Context, id int) {
	c := &metaClient{endpoint: v.cfg.Endpoints[id%len(v.cfg.Endpoints)], cfg: &v.cfg}
	defer c.close()
	r := rand.New(rand.NewPCG(v.cfg.Seed, uint64(id)))
	lastCAS := map[string]uint64{}
	for ctx.Err() == nil {
		offset := r.IntN(slotsPerClient)
		slot := (id*slotStride + offset) % len(v.slotOps)
		op := randomOp(r, v.nextKey(slot), lastCAS)
		finishOp := v.history.StartOp(id, op)
		res := c.execute(&op)
		finishOp(res)
		if res.Status == kv.InDoubt {
			v.slotOps[slot].Add(opsPerKey / maxInDoubtPerKey)
		}
		if v.recordOutcome(ctx, &res) && res.Item.CAS != 0 {
			clear(lastCAS) // Only the latest CAS value is useful
			lastCAS[string(op.Key)] = res.Item.CAS
		}
	}
}

// recordOutcome counts a result and reports whether the operation completed. If it did not,
// recordOutcome sleeps for retryInterval.
func (v *verifier) recordOutcome(ctx context.Context, res *kv.Result) bool {
	switch res.Status {
	case kv.Failed:
		v.counts.notApplied.Add(1)
	case kv.InDoubt:
		v.counts.inDoubt.Add(1)
	default:
		v.counts.completed.Add(1)
		return true
	}
	v.mu.Lock()
	v.lastErr = res.Err
	v.mu.Unlock()
	_ = wait.Sleep(ctx, retryInterval) // The caller checks ctx
	return false
}

func randomOp(r *rand.Rand, key []byte, lastCAS map[string]uint64) kv.Op {
	op := lincheck.RandomOp(r, key)
	if cas := lastCAS[string(key)]; cas != 0 && r.IntN(2) == 0 && (op.Kind == kv.Set || op.Kind == kv.Delete) {
		op.Compare, op.CAS = true, cas
	}
	return op
}
