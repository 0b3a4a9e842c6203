package embed

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"unkai/client"
	"unkai/internal/connect/netclient"
	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
	"unkai/internal/tools/lincheck"
)

// testLinearizableUnderKills records one history of embedded and network calls on the same keys,
// while each other node in turn gets SIGKILL and restarts on new ports.
func testLinearizableUnderKills(t *testing.T, c *testCluster) {
	const workersPerClient, opsPerPhase = 3, 100
	network, err := netclient.Dial(t.Context(), netclient.Config{Addrs: []string{c.node.ListenAddr()}, TLS: c.login.TLS, Username: c.login.Username, Password: c.login.Password})
	must(t, err)
	defer func() { must(t, network.Close()) }()
	backends := []client.Backend{c.node.backend, network}
	completed := make([]atomic.Int64, len(backends))
	var history lincheck.History
	var stop atomic.Bool
	var wg sync.WaitGroup
	stopWorkers := func() { stop.Store(true); wg.Wait() }
	defer stopWorkers()
	for id := range workersPerClient * len(backends) {
		w := &worker{id: id, Backend: backends[id%len(backends)], history: &history, rand: rand.New(rand.NewPCG(1, uint64(id))), cas: map[string]uint64{}}
		w.client = client.New(w)
		wg.Go(func() {
			for !stop.Load() {
				if w.runOp(t) {
					completed[id%len(backends)].Add(1)
				}
			}
		})
	}
	awaitProgress := func() {
		for i := range completed {
			goal := completed[i].Load() + opsPerPhase
			eventually(t, "each client makes progress", func() error {
				if done := completed[i].Load(); done < goal {
					return fmt.Errorf("client %d completed %d of %d operations", i, done, goal)
				}
				return nil
			})
		}
	}
	awaitProgress()
	for i, victim := range c.children {
		victim.kill(t)
		awaitProgress()
		c.children[i] = startChild(c.t, victim.spec)
		c.awaitStable()
		awaitProgress()
	}
	stopWorkers()
	if result := history.Check(waitTimeout); !result.Linearizable {
		t.Errorf("the history of %d operations is not linearizable (timed out: %v)", history.Len(), result.TimedOut)
	}
}

// worker runs random operations and records them.
type worker struct {
	client.Backend
	id      int
	client  *client.Client
	history *lincheck.History
	rand    *rand.Rand
	cas     map[string]uint64 // From the last read of each key
	lastCAS uint64            // From the last operation
}

// Do records the CAS unique of a write, which the checker needs and Client does not return.
func (w *worker) Do(ctx context.Context, b *kv.Batch) {
	w.Backend.Do(ctx, b)
	w.lastCAS = b.Results[0].Item.CAS
}

// runOp runs one operation and reports whether it had a definite result.
func (w *worker) runOp(t *testing.T) bool {
	ctx, key := t.Context(), "register:"+strconv.Itoa(w.rand.IntN(16))
	item := client.Item{Key: key, Value: strconv.AppendUint(nil, uint64(w.rand.Uint32()), 10), CAS: w.cas[key]}
	kinds := []kv.Kind{kv.Get, kv.Get, kv.Get, kv.Set, kv.Set, kv.Add, kv.Increment, kv.Delete}
	op := kv.Op{Kind: kinds[w.rand.IntN(len(kinds))], Key: []byte(key), Value: item.Value, Delta: 1}
	if op.Kind == kv.Set && item.CAS != 0 {
		op.Compare, op.CAS = true, item.CAS
		delete(w.cas, key)
	}
	finish := w.history.StartOp(w.id, op)
	var res kv.Result
	var err error
	switch {
	case op.Kind == kv.Get:
		item, err = w.client.Get(ctx, key)
		res.Item, w.cas[key] = kv.Item{Value: item.Value, CAS: item.CAS}, item.CAS
	case op.Compare:
		err = w.client.CompareAndSwap(ctx, item)
	case op.Kind == kv.Set:
		err = w.client.Set(ctx, item)
	case op.Kind == kv.Add:
		err = w.client.Add(ctx, item)
	case op.Kind == kv.Increment:
		res.Number, err = w.client.Incr(ctx, key, 1)
	default:
		err = w.client.Delete(ctx, key)
	}
	if op.Kind != kv.Get {
		res.Item.CAS = w.lastCAS
	}
	switch {
	case err == nil:
		res.Status = kv.OK
	case errors.Is(err, client.ErrNotFound):
		res.Status = kv.Miss
	case errors.Is(err, client.ErrConflict) && op.Compare:
		res.Status = kv.Exists
	case errors.Is(err, client.ErrConflict):
		res.Status = kv.NotStored
	case errors.Is(err, client.ErrNotApplied):
		res.Status = kv.Failed
	default:
		if res.Status = kv.InDoubt; !errors.Is(err, client.ErrInDoubt) {
			t.Errorf("%v returned an untyped error: %v", op.Kind, err)
		}
	}
	finish(res)
	return res.Status != kv.Failed && res.Status != kv.InDoubt
}

// testLostQuorum checks the errors while the other nodes hang, and after they have been killed.
func testLostQuorum(t *testing.T, c *testCluster) {
	pinned := c.login
	pinned.DisableRouting = true
	clients := []*client.Client{c.node.Client, c.dial(t, pinned)}
	signalChildren := func(s syscall.Signal) {
		for _, child := range c.children {
			must(t, child.cmd.Process.Signal(s))
		}
	}
	// awaitError repeats call with a short deadline until its error matches all of want.
	awaitError := func(call func(context.Context) error, want ...error) {
		eventually(t, fmt.Sprint("a call returns ", want), func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			err := call(ctx)
			for _, w := range want {
				if !errors.Is(err, w) {
					return errors.Join(errors.New("unexpected result"), err)
				}
			}
			return nil
		})
	}
	item := newItem("quorum", "v")
	for _, cl := range clients {
		awaitError(func(context.Context) error {
			if err := cl.Set(t.Context(), item); err != nil { // The cluster has not recovered from the last pause
				return errors.New(err.Error())
			}
			signalChildren(syscall.SIGSTOP)
			defer signalChildren(syscall.SIGCONT)
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond) // Starts after the pause
			defer cancel()
			return cl.Set(ctx, item)
		}, client.ErrInDoubt, context.DeadlineExceeded)
	}
	for _, child := range c.children {
		child.kill(t)
	}
	for _, cl := range clients {
		awaitError(func(ctx context.Context) error { return errorOf(cl.Get(ctx, item.Key)) }, client.ErrNotApplied)
		awaitError(func(ctx context.Context) error { return errorOf(collect(cl.Keys(ctx, ""))) }, client.ErrNotApplied)
	}
	awaitError(func(ctx context.Context) error { return c.node.Set(ctx, item) }, client.ErrNotApplied)
}

func TestKilledNodeKeepsAcknowledgedWrites(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	dir := t.TempDir()
	n := openSmall(t, dir, Options{})
	must(t, n.Set(t.Context(), newItem("count", "0")))
	must(t, n.Close())
	c := startChild(t, childSpec{Dir: dir, Count: true})
	var acknowledged uint64
	for acknowledged < 20 {
		must(t, errorOf(fmt.Fscanln(c.output, &acknowledged)))
	}
	must(t, c.cmd.Process.Kill())
	for errorOf(fmt.Fscanln(c.output, &acknowledged)) == nil { // Read the remaining acknowledgments
	}
	c.kill(t)
	count, err := openSmall(t, dir, Options{}).Incr(t.Context(), "count", 0)
	if err != nil || count != acknowledged && count != acknowledged+1 {
		t.Errorf("the counter is %d (error %v) after %d acknowledged increments", count, err, acknowledged)
	}
}
