package netclient

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
)

// Config configures a Client. Only Addrs is required.
type Config struct {
	// Addrs are the memcached addresses of nodes or gateways of one cluster.
	Addrs              []string
	TLS                *tls.Config
	Username, Password string
	// Timeout limits a call, including its retries. The default is 10 seconds.
	Timeout time.Duration
	// DisableRouting restricts the client to Addrs.
	DisableRouting bool
	// DisableRetries gives each operation one attempt.
	DisableRetries bool
	// Conns limits the connections to a node, separately for reads and for writes. The default is 2.
	Conns int
	// Cluster, if set, keeps several clients with one cluster. By default each has its own pin.
	// A pin remembers the first cluster that a client reaches.
	Cluster *ClusterPin
	// Dial, if set, replaces TCP and TLS.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// OnNoUsers, if set, is called whenever a server ignores the credentials because it has no
	// users. Calls can be concurrent.
	OnNoUsers func()
}

const (
	// defaultTimeout leaves time for retries after a server's request has timed out.
	defaultTimeout = 10 * time.Second
	// defaultConns is small, because each connection pipelines up to maxRequests requests.
	defaultConns = 2
	// seedGracePeriod is how long Dial waits for the other addresses after one has responded.
	// It is short, because one stalled address delays Dial by this long.
	seedGracePeriod = time.Second
)

// Client runs operations on a cluster. It is safe for concurrent use.
//
// Do groups the operations by node, and retries only reads and the writes that had no effect.
type Client struct {
	cfg         Config
	ctx         context.Context // Ends at Close
	cancel      context.CancelCauseFunc
	view        atomic.Pointer[view] // Never nil
	activeCalls atomic.Int64         // Calls of Do in progress
	wakeMonitor wait.Signal
	wakePoller  wait.Signal
	// loginRejection is the error of the latest login that a server checked, or nil if it succeeded.
	loginRejection atomic.Pointer[error]

	mu         sync.Mutex // Orders startGoroutine and Close
	goroutines sync.WaitGroup
}

// New returns a Client that connects on first use. cfg.Addrs must not be empty.
func New(cfg Config) *Client {
	c := newClient(cfg)
	c.startMonitors(0)
	return c
}

func newClient(cfg Config) *Client {
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout)
	cfg.Conns = cmp.Or(cfg.Conns, defaultConns)
	cfg.Cluster = cmp.Or(cfg.Cluster, new(ClusterPin))
	c := &Client{cfg: cfg, wakeMonitor: wait.NewSignal(), wakePoller: wait.NewSignal()}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	// Without routes, the hash only spreads the keys over the addresses.
	v := &view{space: ring.NewSpace(rand.Uint64(), ring.MinBuckets)}
	for _, addr := range slices.Compact(slices.Sorted(slices.Values(cfg.Addrs))) {
		v.nodes = append(v.nodes, c.newNode(addr, false /* isDiscovered */))
	}
	v.numSeeds = len(v.nodes)
	c.view.Store(v)
	return c
}

func (c *Client) startMonitors(routesDelay time.Duration) {
	c.startGoroutine(c.monitorNodes)
	if !c.cfg.DisableRouting {
		c.startGoroutine(func() { c.pollRoutes(routesDelay) })
	}
}

// Dial returns a Client if an address responds, unless the addresses lead to different clusters.
func Dial(ctx context.Context, cfg Config) (*Client, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	c := newClient(cfg)
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	n, err := c.findLiveSeed(ctx)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("connect to the cluster: %w", err), c.Close())
	}
	if !cfg.DisableRouting {
		_ = c.refreshRoutes(ctx, n) // Requests work without routes, and pollRoutes tries again
	}
	c.startMonitors(routesInterval)
	return c, nil
}

func (cfg *Config) validate() error {
	switch {
	case len(cfg.Addrs) == 0:
		return errors.New("no address: pass the memcached address of a node or gateway, such as 127.0.0.1:11211")
	case cfg.Timeout < 0:
		return fmt.Errorf("invalid timeout %v: must be positive, or 0 for the default", cfg.Timeout)
	case cfg.Username == "" && cfg.Password != "":
		return errors.New("a password requires a username")
	}
	for _, addr := range cfg.Addrs {
		_, _, err := net.SplitHostPort(addr)
		isAddress := err == nil || isSocketPath(addr)
		isURL := strings.Contains(addr, "://")
		if !isAddress || isURL {
			return fmt.Errorf("invalid address %q: must be HOST:PORT or the path of a Unix socket", addr)
		}
	}
	return nil
}

// findLiveSeed pings all configured addresses and returns the first node that responds. The other
// nodes count as down until they respond too. It waits briefly for them, because the fastest may be
// the one that belongs to another cluster.
func (c *Client) findLiveSeed(ctx context.Context) (*node, error) {
	type outcome struct {
		node *node
		err  error
	}
	seeds := c.view.Load().nodes
	outcomes := make(chan outcome, len(seeds))
	for _, n := range seeds {
		n.isDown.Store(true)
		c.startGoroutine(func() {
			ctx, cancel := context.WithTimeout(c.ctx, c.cfg.Timeout)
			defer cancel()
			outcomes <- outcome{n, n.ping(ctx)}
		})
	}
	var live *node
	var errs []error
	var gracePeriodEnd <-chan time.Time
	for range seeds {
		select {
		case o := <-outcomes:
			switch {
			case errors.Is(o.err, ErrOtherCluster):
				return nil, o.err
			case o.err != nil:
				errs = append(errs, o.err)
			case live == nil:
				live = o.node
				deadline, _ := ctx.Deadline() // Dial sets one
				gracePeriodEnd = time.After(min(seedGracePeriod, time.Until(deadline)/2))
			}
		case <-gracePeriodEnd:
			return live, nil
		case <-ctx.Done():
			return nil, errors.Join(append(errs, ctx.Err())...)
		}
	}
	if live == nil {
		return nil, errors.Join(errs...)
	}
	return live, nil
}

// startGoroutine runs f in a goroutine that Close waits for. It returns false if the client is closed.
func (c *Client) startGoroutine(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return false
	}
	c.goroutines.Go(f)
	return true
}

// Close closes all connections and waits for the client's goroutines. Writes in flight end in doubt.
func (c *Client) Close() error {
	c.mu.Lock()
	c.cancel(errClosed)
	c.mu.Unlock()
	c.goroutines.Wait()
	return nil
}

// Do runs the operations of b that have no result yet, and appends their results. A negative
// Op.Expiry is a TTL in milliseconds. Operations on one key are sent in order, but a retry can
// reorder them.
//
// An operation that sets NewCAS, Vivify, Recache, Invalidate or DropValue fails as not applied. Do
// ignores Meta, NoBump, Until and Attempt, and Compare on a Get.
func (c *Client) Do(ctx context.Context, b *kv.Batch) {
	c.activeCalls.Add(1)
	defer c.activeCalls.Add(-1)
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	var pending []int // Indexes of the operations that need an attempt
	p := readPool     // One write moves the whole batch to writePool
	for i := len(b.Results); i < len(b.Ops); i++ {
		b.Results = append(b.Results, kv.Result{Status: kv.Failed, Err: ctx.Err()})
		if key := b.Ops[i].Key; len(key) == 0 || len(key) > kv.MaxKeyLen {
			b.Results[i].Err = fmt.Errorf("invalid key of %d bytes", len(key))
		} else if hasUnsupportedOption(&b.Ops[i]) {
			b.Results[i].Err = errUnsupportedOption
		} else if b.Results[i].Err == nil { // ctx has not ended
			pending = append(pending, i)
		}
		if !isRead(&b.Ops[i]) {
			p = writePool
		}
	}
	for retry := c.newRetrier(); len(pending) > 0; {
		shares := c.groupByNode(b, pending, p, retry.tried)
		for _, share := range shares {
			share.node.pickConn(p).enqueue(ctx, &share.request)
		}
		pending = pending[:0]
		for _, share := range shares {
			pending = share.collectResults(ctx, b, &retry, pending)
		}
		if len(pending) > 0 && !retry.awaitNext(ctx) {
			break
		}
	}
	for _, i := range pending {
		b.Results[i].Err = addContextError(ctx, b.Results[i].Err)
	}
}

var errUnsupportedOption = errors.New(
	"the network client does not support NewCAS, Vivify, Recache, Invalidate or DropValue")

// hasUnsupportedOption reports whether op has an option that changes its effect but is not sent.
func hasUnsupportedOption(op *kv.Op) bool {
	return op.NewCAS != 0 || op.Vivify || op.Recache != 0 || op.Invalidate || op.DropValue
}

func isRead(op *kv.Op) bool { return op.Kind == kv.Get && !op.Retouch }

// nodeShare is the part of a batch that one attempt sends to one node.
type nodeShare struct {
	request
	node    *node
	indexes []int // Of request.ops in the batch
}

// groupByNode picks a node for each pending operation, and returns one share per node.
func (c *Client) groupByNode(b *kv.Batch, pending []int, p pool, tried []*node) (shares []*nodeShare) {
	v := c.view.Load()
	// A node can go down or come up during the loop. picked remembers the node for each key's hash, so that the
	// operations on one key still go to one node, in order.
	var picked map[uint64]*node
	if p == writePool && len(pending) > 1 {
		picked = make(map[uint64]*node, len(pending))
	}
	for _, i := range pending {
		// Keys with the same hash tag share a record, and are routed by its name. RecordOf accepts a nil table.
		hash := v.space.Hash(v.table.RecordOf(b.Ops[i].Key))
		n := picked[hash]
		if n == nil {
			n = v.pickNode(b.Ops[i].Key, hash, tried)
			if picked != nil {
				picked[hash] = n
			}
		}
		j := slices.IndexFunc(shares, func(share *nodeShare) bool { return share.node == n })
		if j < 0 {
			j = len(shares)
			shares = append(shares, &nodeShare{node: n})
		}
		share := shares[j]
		share.ops = append(share.ops, b.Ops[i])
		share.indexes = append(share.indexes, i)
	}
	return shares
}

// collectResults waits for the share's results and stores them in b. It appends the operations that are safe and
// worthwhile to retry to pending.
func (share *nodeShare) collectResults(ctx context.Context, b *kv.Batch, retry *retrier, pending []int) []int {
	results, mayHaveRun, err := share.await(ctx)
	for j, i := range share.indexes {
		res := &b.Results[i]
		switch {
		case j < len(results):
			*res = results[j]
		case mayHaveRun:
			*res = kv.Result{Status: kv.InDoubt, Err: err}
		default:
			*res = kv.Result{Status: kv.Failed, Err: err}
		}
		if res.Status == kv.InDoubt && isRead(&b.Ops[i]) {
			res.Status = kv.Failed
		}
		if res.Status == kv.Failed && retry.recordFailure(share.node, res.Err) {
			pending = append(pending, i)
		}
	}
	return pending
}
