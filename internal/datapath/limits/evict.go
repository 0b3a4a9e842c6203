package limits

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/telemetry/retries"
)

// This file holds the loop that frees space. In each pass, the loop chooses victims from each target that lacks
// space, and deletes them through the router.

const (
	// A cache is evicted from namespaceHigh down to namespaceLow, as fractions of its limit.
	// Eviction starts below the limit, so that writes rarely wait for it.
	namespaceHigh, namespaceLow = 0.95, 0.92

	// pollInterval is how often Run reads the counters if a namespace has limits. Polling notices
	// the writes that other nodes coordinate.
	pollInterval = 100 * time.Millisecond
	// idlePollInterval applies while no namespace has a size limit or is a cache. It can be long,
	// because a new plan with limits wakes Run. It is also the backoff after sampler.loadKeys fails.
	idlePollInterval = 5 * time.Second

	// maxDeletesPerPass limits the victims of one target in one pass. Other targets wait while their deletes
	// run.
	maxDeletesPerPass = 512
	// tombstoneDelay is how long a pass waits for tombstones that a quorum has stored without this
	// replica.
	tombstoneDelay = 2 * time.Millisecond

	// expiredSearchInterval is the pause between two searches of a nearly full store for expired keys.
	// Each search reads the due index of every bucket.
	expiredSearchInterval = time.Second

	// A target backs off exponentially after its deletes have all failed.
	minFailureBackoff, maxFailureBackoff = 2 * time.Millisecond, 5 * time.Second
	// It backs off much longer after a search of all records has found no key.
	minEmptyBackoff, maxEmptyBackoff = time.Second, 10 * time.Minute
)

// target is a namespace, or the whole store, in which passes free space.
type target struct {
	// requested is the size of the rejected writes that wait for the next pass.
	requested atomic.Int64
	// retryAt is nil or the time before which another attempt to free space is futile.
	retryAt atomic.Pointer[time.Time]

	// Only Run uses these fields, except for sampler.known.
	sampler           sampler
	expiredPicker     expiredPicker
	draining          bool         // The namespace has exceeded namespaceHigh and not yet reached namespaceLow
	failures, empties wait.Backoff // After deletes that all failed, and after searches that found no key
}

func (t *target) isBackingOff() bool {
	until := t.retryAt.Load()
	return until != nil && time.Now().Before(*until)
}

func (t *target) backOffFor(d time.Duration) { t.retryAt.Store(new(time.Now().Add(d))) }

func fraction(n int64, f float64) int64 { return int64(float64(n) * f) }

// Run frees space until ctx is done.
func (l *Limiter) Run(ctx context.Context) {
	timer := time.NewTimer(idlePollInterval)
	defer timer.Stop()
	for ctx.Err() == nil {
		done := *l.nextPass.Swap(new(make(chan struct{})))
		p := l.currentPlan()
		busy := l.runPass(p)
		close(done)
		if busy {
			continue
		}
		timer.Reset(pollInterval)
		if len(p.sized)+len(p.caches) == 0 {
			timer.Reset(idlePollInterval)
		}
		l.wake.Wait(ctx.Done(), timer.C)
	}
}

// runPass takes one step for each target that lacks space. It reports whether more steps are needed.
func (l *Limiter) runPass(p *plan) (busy bool) {
	for _, ns := range p.sized {
		busy = l.trimNamespace(p, ns) || busy
	}
	return l.trimStore(p) || busy
}

// trimNamespace evicts from a cache that is near its limit. In another namespace, it removes expired
// keys if a write was rejected.
func (l *Limiter) trimNamespace(p *plan, ns *topology.Namespace) (busy bool) {
	t := p.targets[string(ns.Prefix)]
	used, share := l.measure(p.top, ns)
	requested := min(t.requested.Swap(0), share)
	goal := share - requested
	if ns.Evict {
		t.draining = t.draining || requested > 0 || used > fraction(share, namespaceHigh)
		goal = min(goal, fraction(share, namespaceLow))
	} else {
		t.draining = requested > 0
	}
	t.draining = t.draining && used > goal
	if t.isBackingOff() {
		return false
	}
	s := search{
		matches:          func(key []byte) bool { return p.top.Namespace(key) == ns },
		prefix:           ns.Prefix,
		expiredOnly:      !ns.Evict,
		hasWaitingWrites: requested > 0,
		now:              l.cfg.Earliest(),
	}
	if !t.draining {
		// Scan the keys in advance, so that the first eviction need not wait for the scan.
		if ns.Evict && used > share/2 {
			l.completeSearch(p, &s)
			err := t.sampler.loadKeys(&s)
			l.cfg.Retries.Record(retries.Eviction, 0, err)
			if err != nil {
				l.logSearchFailure(err)
				t.backOffFor(idlePollInterval)
			}
		}
		return false
	}
	l.freeSpace(p, t, used-goal, s)
	return true
}

// trimStore evicts from all caches if the store is nearly full, and sets the writers' allowance.
//
// computeExcess returns the bytes to evict (budget.go). Expired keys are removed before any key is evicted. While a
// target backs off, its rejected writes fail instead of waiting for a pass. The store therefore also backs off if a
// write waits although there is no excess.
//
// The store is tight if it is full or above 96% of its limit (storeTight). Writers then split their batches, so that
// they can retry rejected writes in order. The backpressure rate slows the writes to caches on a nearly full disk.
func (l *Limiter) trimStore(p *plan) (busy bool) {
	t := &l.store
	requested := t.requested.Swap(0)
	if len(p.caches) == 0 {
		l.budget = storeBudget{}
		l.isStoreTight.Store(false)
		l.backpressure.rate.Store(0)
		l.allowance.Store(unlimited)
		return false
	}
	stats := l.cfg.Engine.Stats()
	l.accesses.growIfCrowded(stats.Items) // The table of recent accesses, which guides the choice of victims
	l.backpressure.updateRate(&stats)
	l.updateTombstoneFloor(&stats, len(p.caches))
	excess := l.budget.computeExcess(time.Now(), &stats, l.cacheBytes(p))
	busy = excess > 0 && !t.isBackingOff()
	var freed int64
	switch {
	case busy:
		var mayHaveMore bool
		freed, mayHaveMore = l.removeExpired(p, excess)
		if !mayHaveMore {
			evictable := search{matches: p.top.IsEvictable, hasWaitingWrites: requested > 0, now: l.cfg.Earliest()}
			freed += l.freeSpace(p, t, excess, evictable)
		}
	case requested > 0 && !t.isBackingOff():
		t.backOffFor(pollInterval)
	}
	if excess == 0 {
		l.expiredBy = 0
	}
	isAlmostFull := stats.LimitBytes > 0 && stats.UsedBytes > fraction(stats.LimitBytes, storeTight)
	tight := stats.Full || isAlmostFull
	l.isStoreTight.Store(tight)
	switch {
	case stats.LimitBytes == 0, tight && freed == 0:
		l.allowance.Store(unlimited) // Waiting would not help.
	case tight && freed < excess:
		l.allowance.Store(freed / 2) // Eviction is behind, and must outpace the writers.
	default:
		l.allowance.Store(max(stats.LimitBytes-stats.UsedBytes, fraction(stats.LimitBytes, 1-storeTight)) / 4)
	}
	return busy
}

// removeExpired removes one pass's expired keys of any namespace. A search covers only the keys that had expired
// when it started, so a steady stream of expirations cannot postpone eviction forever.
func (l *Limiter) removeExpired(p *plan, wanted int64) (freed int64, mayHaveMore bool) {
	t := &l.expired
	if t.isBackingOff() {
		return 0, false
	}
	if l.expiredBy == 0 {
		l.expiredBy = l.cfg.Earliest()
		t.expiredPicker = expiredPicker{}
	}
	prevRetryAt := t.retryAt.Load()
	expiredKeys := search{expiredOnly: true, now: l.expiredBy, matches: func([]byte) bool { return true }}
	freed = l.freeSpace(p, t, wanted, expiredKeys)
	// After the memory store rejects a write, the caches are evicted down to the size relief. The expired bytes
	// count toward that eviction, so the caches may keep that much more.
	l.budget.relief += freed
	if t.retryAt.Load() == prevRetryAt { // freeSpace did not back off
		return freed, true
	}
	l.expiredBy = 0 // The search has ended or failed.
	t.backOffFor(expiredSearchInterval)
	return freed, false
}

// cacheBytes returns the size of all caches on this node. It extrapolates from the counted buckets.
func (l *Limiter) cacheBytes(p *plan) (total int64) {
	for _, ns := range p.caches {
		if local := l.cfg.NamespaceBytes(ns.Prefix); local.Buckets > 0 {
			total += fraction(local.Bytes+local.UncountedBytes, float64(len(p.buckets))/float64(local.Buckets))
		}
	}
	return total
}

// completeSearch sets the fields that are the same for all targets.
func (l *Limiter) completeSearch(p *plan, s *search) {
	s.engine = l.cfg.Engine
	s.top = p.top
	s.buckets = p.buckets
	s.fetchAccesses = l.fetchAccesses
	s.mayHaveExpired = l.cfg.MayHaveExpired
	s.maxKnownBytes = maxKeySetBytes / (len(p.caches) + 1)
}

func (l *Limiter) logSearchFailure(err error) {
	l.cfg.Log.Warn("failed to search for keys to evict; retrying", "err", err,
		"hint", "run 'unkai status' to check this node's store")
}

// freeSpace removes keys of about wanted bytes at most, and returns their size. It
// makes the target back off if another call would not help.
func (l *Limiter) freeSpace(p *plan, t *target, wanted int64, s search) (freed int64) {
	t.failures.Min, t.failures.Max = minFailureBackoff, maxFailureBackoff
	t.empties.Min, t.empties.Max = minEmptyBackoff, maxEmptyBackoff
	l.completeSearch(p, &s)
	pickVictims := t.sampler.pickVictims
	if s.expiredOnly {
		pickVictims = t.expiredPicker.pickVictims
	}
	victims, exhausted, err := pickVictims(&s, wanted)
	l.cfg.Retries.Record(retries.Eviction, 0, err)
	switch {
	case err != nil:
		l.logSearchFailure(err)
		t.backOffFor(t.empties.Next())
		return 0
	case exhausted && s.expiredOnly:
		t.backOffFor(pollInterval)
		return 0
	case exhausted:
		t.backOffFor(t.empties.Next())
		return 0
	case len(victims) == 0:
		return 0
	}
	var b kv.Batch
	for _, v := range victims {
		if s.hasExpired(v.expiry) { // A read makes the coordinator write the tombstone.
			*b.Add() = kv.Op{
				Kind: kv.Get, Key: v.key, NoValue: true, NoSize: true, NoBump: true, Background: true,
			}
		} else {
			*b.Add() = kv.Op{
				Kind:       kv.Delete,
				Key:        v.key,
				Evict:      true,
				Compare:    true,
				CAS:        v.cas,
				Expiry:     v.expiry,
				Background: true,
			}
		}
	}
	b.Run(l.cfg.Route)
	if s.expiredOnly && slices.ContainsFunc(victims, s.isStored) {
		time.Sleep(tombstoneDelay)
	}
	for i, v := range victims {
		switch status := b.Results[i].Status; {
		case b.Ops[i].Evict && status == kv.OK:
			l.evictions.Add(1)
			l.cfg.OnEvict(v.key)
			freed += v.size
		case status == kv.Miss && !s.isStored(v): // Expired, or evicted by another replica
			freed += v.size
		}
	}
	if freed == 0 {
		t.backOffFor(t.failures.Next())
	} else {
		t.failures.Reset()
		t.empties.Reset()
	}
	return freed
}
