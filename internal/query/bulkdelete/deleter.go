// Package bulkdelete removes all keys with a prefix, on a node or a gateway. See
// docs/decisions/clearing-a-prefix.md.
//
// There are two methods. A flush is one topology change that hides all earlier records of the
// prefix. A delete lists the keys and deletes them as a client would.
//
// The package starts no goroutines. Deleter.mu is never held during a call to another package.
package bulkdelete

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/core/topology"
)

// Cluster runs operations and listings. Its keys include Config.KeyPrefix.
type Cluster interface {
	Do(*unkai.Batch)
	ListPage(context.Context, *unkai.List) (unkai.Page, error)
}

// Config configures a Deleter.
type Config struct {
	Cluster  Cluster
	Topology func() *topology.Topology
	// Flush commits a flush of a prefix at a time in Unix milliseconds, or immediately if at is 0.
	Flush       func(prefix []byte, at int64) error
	IsReachable func(unkai.NodeID) bool
	// CheckHandoff returns an error if any node may hold undelivered hints. It is nil on a gateway.
	CheckHandoff func(context.Context) error
	// KeyPrefix is a gateway's --prefix. The Deleter's callers do not see it.
	KeyPrefix string
}

// Deleter removes keys by prefix. It is safe for concurrent use.
type Deleter struct {
	cfg    Config
	ctx    context.Context // Canceled by Close
	cancel func()

	mu      sync.Mutex // Orders the start of a delete with Close
	running sync.WaitGroup
	slots   chan struct{}
}

// Progress describes a running or finished delete.
type Progress struct {
	Deleted int64
	// Fraction is the part of the hash space that has been searched, from 0 to 1.
	Fraction float64
}

const (
	maxRunning = 64
	pageKeys   = 2048
	batchKeys  = 256
	// retryTimeout is long enough for a failover.
	retryTimeout  = 5 * time.Second
	retryInterval = 100 * time.Millisecond
	// maxDeleteFlushes keeps deletes, whose prefixes any client can choose, from using up the
	// topology's entries for --flush-prefix.
	maxDeleteFlushes = topology.MaxPrefixFlushes / 4
)

// ErrNotStarted marks the errors after which nothing has changed.
var ErrNotStarted = errors.New("no key was deleted")

var errStopping = errors.New("this server is stopping")

// New returns a Deleter.
func New(cfg Config) *Deleter {
	d := &Deleter{cfg: cfg, slots: make(chan struct{}, maxRunning)}
	d.ctx, d.cancel = context.WithCancel(context.Background())
	return d
}

// Close interrupts the running deletes, waits for them, and rejects new ones.
func (d *Deleter) Close() {
	d.mu.Lock()
	d.cancel()
	d.mu.Unlock()
	d.running.Wait()
}

// Clear removes the keys with a prefix, except those for which keep returns true. It flushes the
// prefix if keep is nil and the cluster allows it, and deletes the keys otherwise.
func (d *Deleter) Clear(ctx context.Context, prefix []byte, keep func(key []byte) bool) error {
	prefix = d.addKeyPrefix(prefix)
	if keep == nil && d.cfg.Topology().CheckPrefixFlush(prefix, 0, topology.MaxPrefixFlushes) == nil {
		return d.cfg.Flush(prefix, 0)
	}
	return d.runDelete(ctx, prefix, keep, func(Progress) {})
}

// Flush implements flush_all for a prefix, at a time in Unix milliseconds or immediately if at is 0.
func (d *Deleter) Flush(prefix []byte, at int64) error {
	if at == 0 {
		return d.Clear(context.Background(), prefix, nil)
	}
	prefix = d.addKeyPrefix(prefix)
	if err := d.cfg.Topology().CheckPrefixFlush(prefix, at, topology.MaxPrefixFlushes); err != nil {
		return fmt.Errorf("%w: cannot schedule the flush: %w", ErrNotStarted, err)
	}
	return d.cfg.Flush(prefix, at)
}

// Delete deletes the keys with a prefix, and calls report after each step. After an error some keys
// may remain, and the call can be repeated.
func (d *Deleter) Delete(ctx context.Context, prefix []byte, report func(Progress)) error {
	return d.runDelete(ctx, d.addKeyPrefix(prefix), nil, report)
}

func (d *Deleter) addKeyPrefix(prefix []byte) []byte {
	return slices.Concat([]byte(d.cfg.KeyPrefix), prefix)
}

func (d *Deleter) acquireSlot() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ctx.Err() != nil {
		return errStopping
	}
	select {
	case d.slots <- struct{}{}:
		d.running.Add(1)
		return nil
	default:
		return errors.New("too many prefixes are being deleted; try again")
	}
}

func (d *Deleter) releaseSlot() {
	<-d.slots
	d.running.Done()
}

func (d *Deleter) runDelete(ctx context.Context, prefix []byte, keep func([]byte) bool, report func(Progress)) error {
	if err := d.acquireSlot(); err != nil {
		return fmt.Errorf("%w: %w", ErrNotStarted, err)
	}
	defer d.releaseSlot()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(d.ctx, func() { cancel(errStopping) })()

	// A listing misses the always-writable keys that only an unreachable node or a hint holds. A
	// final flush covers them. Without one, every node must be reachable throughout.
	top := d.cfg.Topology()
	_, hasEventual := top.ModesOfPrefix(prefix)
	endsWithFlush := hasEventual && keep == nil && top.CheckPrefixFlush(prefix, 0, maxDeleteFlushes) == nil
	needsAllNodes := hasEventual && !endsWithFlush
	if needsAllNodes {
		if err := d.awaitHandoff(ctx, prefix); err != nil {
			return fmt.Errorf("%w: %w", ErrNotStarted, err)
		}
	}
	q := unkai.List{Limit: pageKeys, KeysOnly: true}
	if len(prefix) > 0 {
		q.Prefixes = [][]byte{prefix}
	}
	var progress Progress
	for done := false; !done; {
		var err error
		done, err = d.deletePage(ctx, &q, keep, &progress)
		report(progress)
		if err == nil && needsAllNodes {
			err = d.checkAllReachable()
		}
		if err != nil {
			return err
		}
	}
	if endsWithFlush {
		return d.flushKeepingSchedule(prefix)
	}
	return nil
}

// flushKeepingSchedule flushes a prefix, and restores the delayed flush that this replaces.
func (d *Deleter) flushKeepingSchedule(prefix []byte) error {
	scheduled := d.cfg.Topology().ScheduledFlushes
	if err := d.cfg.Flush(prefix, 0); err != nil {
		return err
	}
	for _, s := range scheduled {
		if slices.Equal(s.Prefix, prefix) {
			return d.cfg.Flush(prefix, s.At)
		}
	}
	return nil
}

// awaitHandoff waits briefly until no node holds hints, which a listing would miss.
func (d *Deleter) awaitHandoff(ctx context.Context, prefix []byte) error {
	if err := d.checkAllReachable(); err != nil {
		return err
	}
	if d.cfg.CheckHandoff != nil {
		return withRetries(ctx, func() error { return d.cfg.CheckHandoff(ctx) })
	}
	if errors.Is(d.cfg.Topology().CheckPrefixFlush(prefix, 0, maxDeleteFlushes), topology.ErrTooManyPrefixFlushes) {
		return errors.New("the cluster has too many flushed prefixes for a gateway to delete always-writable keys; send the request to a node")
	}
	return nil
}

func (d *Deleter) checkAllReachable() error {
	for _, id := range d.cfg.Topology().NodeIDs() {
		if !d.cfg.IsReachable(id) {
			return fmt.Errorf("node %v is unreachable and may hold always-writable keys that no other node has; start or replace it first", id)
		}
	}
	return nil
}

// deletePage deletes the keys of one page, and advances q and progress.
func (d *Deleter) deletePage(ctx context.Context, q *unkai.List, keep func([]byte) bool, progress *Progress) (done bool, err error) {
	var page unkai.Page
	err = withRetries(ctx, func() (err error) {
		page, err = d.cfg.Cluster.ListPage(ctx, q)
		return err
	})
	if err != nil {
		return false, err
	}
	var keys [][]byte
	for i := range page.Keys {
		if key := page.Keys[i].Key; keep == nil || !keep(key[len(d.cfg.KeyPrefix):]) {
			keys = append(keys, key)
		}
	}
	for pending := range slices.Chunk(keys, batchKeys) {
		err = withRetries(ctx, func() (err error) {
			pending, err = d.deleteKeys(pending, progress)
			return err
		})
		if err != nil {
			return false, err
		}
	}
	q.First = page.Next
	progress.Fraction = float64(page.Next) / math.MaxUint64
	if page.Done {
		progress.Fraction = 1
	}
	return page.Done, nil
}

// deleteKeys returns the keys whose deletes failed or are in doubt, with one of the errors.
func (d *Deleter) deleteKeys(keys [][]byte, progress *Progress) (failed [][]byte, err error) {
	var b unkai.Batch
	for _, key := range keys {
		*b.Add() = unkai.Op{Kind: unkai.Delete, Key: key}
	}
	for len(b.Results) < len(b.Ops) {
		d.cfg.Cluster.Do(&b)
	}
	for i := range b.Results {
		switch res := &b.Results[i]; res.Status {
		case unkai.OK:
			progress.Deleted++
		case unkai.Miss:
		default:
			failed = append(failed, keys[i])
			err = fmt.Errorf("delete a key: %w", res.Err)
		}
	}
	return failed, err
}

// withRetries calls step until it succeeds, ctx ends or retryTimeout has passed.
func withRetries(ctx context.Context, step func() error) error {
	for start := time.Now(); ctx.Err() == nil; {
		err := step()
		if err == nil || time.Since(start) > retryTimeout || errors.Is(err, unkai.ErrQuestion) {
			return err
		}
		if wait.Sleep(ctx, retryInterval) != nil {
			break
		}
	}
	return context.Cause(ctx)
}
