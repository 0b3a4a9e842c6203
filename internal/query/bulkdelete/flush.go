package bulkdelete

import (
	"context"
	"errors"
	"fmt"
	"time"

	"unkai"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/topology"
)

// This file decides what a client's flush removes, for all protocols.

// FlushRequest is a client's flush.
type FlushRequest struct {
	// Scope omits Config.KeyPrefix.
	Scope topology.FlushScope
	// At is the time of the flush in Unix milliseconds. 0 means now.
	At int64
	// NamesDatabase is true for Redis's FLUSHDB, and false for flush_all and FLUSHALL.
	NamesDatabase bool
}

// ErrDurableKeys is the refusal of a flush that covers both a cache and durable keys.
var ErrDurableKeys = errors.New("the flush would remove keys that are not in a cache; " +
	"start the server with --flush-prefix and the cache's prefix, or run 'unkai delete --prefix'")

// probeTimeout leaves time for a flush within the one second for which frameworks wait.
const probeTimeout = 200 * time.Millisecond

// Flush runs a client's flush. It deletes the keys one by one if the topology cannot record the flush.
func (d *Deleter) Flush(ctx context.Context, req FlushRequest) error {
	scope, coversKeys, err := d.resolveScope(ctx, req)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNotStarted, err)
	}
	if !coversKeys {
		return nil
	}
	err = d.cfg.Topology().CheckFlush(scope, req.At, topology.MaxPrefixFlushes)
	switch {
	case err != nil && req.At != 0:
		return fmt.Errorf("%w: cannot schedule the flush: %w", ErrNotStarted, err)
	case err != nil:
		return d.runDelete(ctx, scope, func(Progress) {})
	case req.At == 0 && d.isEmptyDatabase(ctx, scope.Prefix):
		return nil
	}
	return d.cfg.Flush(scope, req.At)
}

// resolveScope returns the keys that a flush removes. coversKeys is false if there are none.
//
// Once a cache is declared, a flush removes only the keys of caches. It is refused if it covers a durable key
// outside them, because the client expects that key to be gone. No durable key depends on that search: one that is
// written during it lies outside the returned scope.
func (d *Deleter) resolveScope(
	ctx context.Context, req FlushRequest,
) (scope topology.FlushScope, coversKeys bool, err error) {
	top := d.cfg.Topology()
	scope = req.Scope.Under([]byte(d.cfg.KeyPrefix))
	// With --flush-prefix, the operator has chosen the scope, so only a cache within it counts.
	relevant := topology.FlushScope{Prefix: []byte(d.cfg.KeyPrefix)}
	if d.cfg.HasFlushPrefix {
		relevant = scope
	}
	if _, hasCache := top.RestrictToCaches(relevant); !hasCache {
		return scope, true, nil
	}
	caches, coversKeys := top.RestrictToCaches(scope)
	if top.LiesInCache(scope.Prefix) {
		return caches, coversKeys, nil
	}
	q := listPrefix(scope.Prefix)
	if coversKeys {
		q.Except = caches.CoveredPrefixes()[0]
	}
	hasDurable, err := d.hasKey(ctx, q, func(key []byte) bool { return scope.Covers(key) && !top.LiesInCache(key) })
	if hasDurable {
		err = ErrDurableKeys
	}
	return caches, coversKeys, err
}

// hasKey reports whether a listing has a key that matches.
func (d *Deleter) hasKey(ctx context.Context, q unkai.List, matches func(key []byte) bool) (bool, error) {
	if err := d.acquireSlot(); err != nil {
		return false, err
	}
	defer d.releaseSlot()
	ctx, cancel := d.untilClosed(ctx)
	defer cancel()
	q.Brief = true // A page ends early, so an early match is found early
	for {
		page, err := listWithRetries(ctx, d.cfg.Cluster, &q)
		if err != nil {
			return false, err
		}
		for i := range page.Keys {
			if matches(page.Keys[i].Key) {
				return true, nil
			}
		}
		if page.Done {
			return false, nil
		}
		q.First = page.Next
	}
}

// isEmptyDatabase reports whether a prefix lies in a Redis database and certainly has no keys. Replicas
// can usually tell without a scan, whereas a flush makes every node scan its store.
func (d *Deleter) isEmptyDatabase(ctx context.Context, prefix []byte) bool {
	top := d.cfg.Topology()
	_, hasEventual := top.ModesOfPrefix(prefix) // A listing can miss such keys
	needsFlush := hasEventual || awaitsMerge(top) || len(top.ScheduledFlushes) > 0
	if needsFlush || rediskey.DatabaseOf(prefix) == rediskey.DefaultDatabase {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	page, err := d.cfg.Cluster.ListPage(ctx, &unkai.List{
		Prefixes: [][]byte{prefix},
		KeysOnly: true,
		Brief:    true,
		Limit:    1,
	})
	return err == nil && page.Done && len(page.Keys) == 0
}
