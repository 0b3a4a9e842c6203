package limits

import (
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/telemetry/retries"
)

// Config configures a Limiter.
type Config struct {
	Self     kv.NodeID
	Topology func() *topology.View
	// Engine is the local store. The limiter only reads it.
	Engine store.Engine
	// NamespaceBytes returns the local size of a key's namespace.
	NamespaceBytes func(key []byte) replica.LocalBytes
	// MayHaveExpired returns false if a bucket has no item that has expired by now. Nil means true.
	MayHaveExpired func(b kv.Bucket, now int64) bool
	Peers          nodestate.Source
	// Route runs at least one operation of a batch on its coordinator.
	Route func(*kv.Batch)
	// Now and Earliest are the upper and the lower bound of the time, in Unix milliseconds.
	Now, Earliest func() int64
	// FetchAccesses calls AccessMethod on another node, with a short timeout.
	FetchAccesses func(id kv.NodeID, request []byte) ([]byte, error)
	// OnEvict is called for each key that this node has evicted.
	OnEvict func(key []byte)
	Log     *slog.Logger
	// Retries receives the results of background work. It may be nil.
	Retries *retries.Tracker
}

// Limiter enforces the namespace limits. It is safe for concurrent use.
//
// Wrap applies the limits to the writes that this node coordinates (writes.go). Run frees space in passes (evict.go). A
// write that would exceed this node's share fails with namespaceFullError, unless a pass frees space in time.
type Limiter struct {
	cfg      Config
	wake     wait.Signal // Starts a pass at once
	accesses *accessTable

	planMu sync.Mutex // Serializes updates of plan
	plan   atomic.Pointer[plan]

	store  target      // The state of the passes that free space in the whole store
	budget storeBudget // Only Run uses it
	// expired removes the keys of all namespaces that expired by expiredBy, before the store evicts
	// live keys. expiredBy is 0 while no such search is running.
	expired   target
	expiredBy int64
	// allowance is how many bytes clients may write before they wait for the next pass.
	allowance atomic.Int64
	// isStoreTight means that the store may reject the next write.
	isStoreTight atomic.Bool
	backpressure backpressure
	// tombstoneFloor is the size that each cache's tombstones may always have (tombstones.go).
	tombstoneFloor atomic.Int64

	// nextPass is closed at the end of the next pass that starts.
	nextPass  atomic.Pointer[chan struct{}]
	evictions atomic.Int64
	// failedGrowth holds the bytes of each namespace's last failed write, by prefix; see full.go.
	failedGrowth    sync.Map
	hasFailedGrowth atomic.Bool // Never cleared; it spares most nodes the map
}

// plan is what the limiter derives from one topology. It does not change once it is published.
type plan struct {
	top       *topology.View
	hasLimits bool                  // Some namespace has a limit
	limits    []namespaceLimits     // One for each of top.Namespaces
	caches    []*topology.Namespace // Namespaces with Evict
	sized     []*topology.Namespace // Namespaces with MaxBytes
	targets   map[string]*target    // One for each of sized, by prefix
	buckets   []kv.Bucket           // Buckets of which this node is a current replica
}

// New returns a Limiter. Nothing is evicted until Run is called.
func New(cfg Config) *Limiter {
	l := &Limiter{cfg: cfg, wake: wait.NewSignal(), accesses: newAccessTable()}
	l.nextPass.Store(new(make(chan struct{})))
	l.allowance.Store(unlimited)
	l.tombstoneFloor.Store(unlimited)
	return l
}

// unlimited is a size that is never reached. Sizes can be added to it without an overflow.
const unlimited = math.MaxInt64 / 2

// Evictions returns the number of keys that this node has evicted.
func (l *Limiter) Evictions() int64 { return l.evictions.Load() }

// namespaceLimits implements kv.Limits for the keys of one namespace.
type namespaceLimits struct {
	*Limiter
	top *topology.View
	ns  *topology.Namespace
}

// currentNamespace returns the namespace of key. It looks the key up only after a topology change.
func (l *namespaceLimits) currentNamespace(key []byte) *topology.Namespace {
	if top := l.cfg.Topology(); top != l.top {
		return top.Namespace(key)
	}
	return l.ns
}

// MaxExpiry implements kv.Limits.
func (l *namespaceLimits) MaxExpiry(key []byte) int64 {
	if ns := l.currentNamespace(key); ns != nil && ns.MaxTTL != 0 {
		return l.cfg.Now() + ns.MaxTTL
	}
	return 0
}

// AdmitGrowth implements kv.Limits.
func (l *namespaceLimits) AdmitGrowth(key []byte, bytes int) error {
	ns := l.currentNamespace(key)
	if ns == nil {
		return nil
	}
	if ns.Evict {
		if err := l.checkTombstones(l.top, ns, key); err != nil {
			return err
		}
	}
	if ns.MaxBytes == 0 {
		return nil
	}
	used, share := l.measure(l.top, ns)
	if used+int64(bytes) > share {
		return namespaceFullError{ns: ns, growth: int64(bytes), awaitsEviction: ns.Evict && int64(bytes) <= share}
	}
	l.recordGrowth(ns)
	return nil
}

// IsEvictable implements kv.Limits.
func (l *namespaceLimits) IsEvictable(key []byte) bool { return l.cfg.Topology().IsEvictable(key) }

// measure returns the size of a namespace on this node, and this node's share of its MaxBytes. The
// share is unlimited on a node that counts no bucket.
func (l *Limiter) measure(top *topology.View, ns *topology.Namespace) (used, share int64) {
	local := l.cfg.NamespaceBytes(ns.Prefix)
	if local.Buckets == 0 {
		return local.Bytes, unlimited
	}
	return local.Bytes, shareOf(top, ns, local)
}

func shareOf(top *topology.View, ns *topology.Namespace, local replica.LocalBytes) int64 {
	return int64(min(unlimited, float64(ns.MaxBytes)*float64(local.Buckets)/float64(top.Buckets)))
}

// namespaceFullError matches store.ErrFull, so that clients get the error of a full store.
type namespaceFullError struct {
	ns             *topology.Namespace
	growth         int64 // Of the rejected write
	awaitsEviction bool  // The write will fit once the cache has evicted keys
}

func (e namespaceFullError) Error() string {
	kind := "namespace"
	if e.awaitsEviction {
		kind = "cache namespace"
	}
	return fmt.Sprintf("%s %q is full: its --max-bytes is %d", kind, e.ns.Prefix, e.ns.MaxBytes)
}

func (namespaceFullError) Unwrap() error { return store.ErrFull }

func (e namespaceFullError) Is(target error) bool {
	return target == store.ErrNamespaceFull && !e.awaitsEviction
}

// IsQuota tells the dispatcher that freeing space in the store does not help.
func (namespaceFullError) IsQuota() bool { return true }

// MemcacheText returns memcached's message for a full store.
func (namespaceFullError) MemcacheText() string { return "out of memory storing object" }

// currentPlan returns the plan for the current topology.
func (l *Limiter) currentPlan() *plan {
	if p := l.plan.Load(); p != nil && p.top == l.cfg.Topology() {
		return p
	}
	l.planMu.Lock()
	defer l.planMu.Unlock()
	prev, top := l.plan.Load(), l.cfg.Topology()
	if prev != nil && prev.top == top {
		return prev
	}
	p := newPlan(top, l.cfg.Self, prev)
	for i := range top.Namespaces {
		p.limits = append(p.limits, namespaceLimits{l, top, &top.Namespaces[i]})
	}
	l.plan.Store(p)
	if p.hasLimits {
		l.wake.Notify()
	}
	return p
}

// newPlan returns the plan for top. It keeps the targets of prev, which may be nil.
func newPlan(top *topology.View, self kv.NodeID, prev *plan) *plan {
	p := &plan{top: top, targets: map[string]*target{}}
	for i := range top.Namespaces {
		ns := &top.Namespaces[i]
		p.hasLimits = p.hasLimits || hasLimits(ns)
		if ns.Evict {
			p.caches = append(p.caches, ns)
		}
		if ns.MaxBytes == 0 {
			continue
		}
		p.sized = append(p.sized, ns)
		if prev != nil && prev.targets[string(ns.Prefix)] != nil {
			p.targets[string(ns.Prefix)] = prev.targets[string(ns.Prefix)]
		} else {
			p.targets[string(ns.Prefix)] = new(target)
		}
	}
	for b := 0; p.hasLimits && b < top.Buckets; b++ {
		if slices.Contains(top.Route(kv.Bucket(b)).CurrentReplicas(), self) {
			p.buckets = append(p.buckets, kv.Bucket(b))
		}
	}
	if len(p.buckets) > 0 { // Replicas that scanned in the same order would evict the same keys.
		first := int(uint64(self) % uint64(len(p.buckets)))
		p.buckets = slices.Concat(p.buckets[first:], p.buckets[:first])
	}
	return p
}

func hasLimits(ns *topology.Namespace) bool {
	return ns != nil && (ns.MaxTTL != 0 || ns.MaxBytes != 0 || ns.Evict)
}
