// Package bulkdelete removes all keys with a prefix, on a node or a gateway. See
// docs/decisions/deletes-and-expiration.md#deleting-a-prefix.
//
// There are two methods. A flush of the prefix ([topology.FlushTable]) takes one topology change. A delete lists
// the keys and deletes them. If it cannot check every replica of always-writable keys, it falls back to a flush
// where that is possible, and otherwise fails. A [Survey] supplies the facts for that check. The check is needed
// because a single replica or hint may hold the only copy of such a key.
//
// The package starts no goroutines.
package bulkdelete

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// Cluster runs operations and listings. Its keys include Config.KeyPrefix.
type Cluster interface {
	Do(*kv.Batch)
	ListPage(context.Context, *kv.List) (kv.Page, error)
	Replicas
}

// Replicas has the operations that involve all replicas. A gateway forwards them to a node.
type Replicas interface {
	SurveyNodes(context.Context) (Survey, error)
	// DeleteEverywhere deletes always-writable keys on all their replicas. It returns the number of
	// keys that existed, even with an error.
	DeleteEverywhere(ctx context.Context, keys [][]byte) (int64, error)
}

// Survey lists the nodes that are unreachable, may hold writes that no replica has, or have missed the last prefix
// flush. Gateways receive it as gob, which sends the field names.
type Survey struct {
	Nodes       int
	Unreachable []kv.NodeID
	// HandoffPending lists the reachable nodes that may hold writes that no replica has.
	HandoffPending []kv.NodeID
	// MissedFlush lists the reachable nodes that do not know of the last prefix flush.
	MissedFlush []kv.NodeID
	// IsOutdated means that the surveying node lacks the newest topology, so MissedFlush may be incomplete.
	IsOutdated bool
	// PlacementEpoch is the last epoch in which the replicas of any bucket changed.
	PlacementEpoch kv.Epoch
}

// Config configures a Deleter.
type Config struct {
	Cluster  Cluster
	Topology func() *topology.View
	// Flush commits a flush at a time in Unix milliseconds, or immediately if at is 0.
	Flush func(scope topology.FlushScope, at int64) error
	// KeyPrefix is a gateway's --prefix, which Delete adds to its argument.
	KeyPrefix string
}

// Deleter removes keys by prefix. It is safe for concurrent use.
type Deleter struct {
	cfg    Config
	ctx    context.Context // Canceled by Close
	cancel func()

	slots     *semaphore.Weighted // One for each running delete; Close takes all of them
	closeOnce sync.Once
}

// Progress describes a running or finished delete.
type Progress struct {
	Deleted int64
	// Fraction is the part of the hash space that has been searched, from 0 to 1.
	Fraction float64
	// Unreachable lists the nodes that missed the delete's final flush. They serve the old keys until
	// they learn of it.
	Unreachable []kv.NodeID
}

const (
	// maxRunning limits the concurrent deletes. Further ones are rejected. Any client can start a delete, and
	// each holds a page of keys in memory.
	maxRunning = 64
	// pageKeys is the number of keys that a delete lists at a time, and batchKeys the number that it deletes in one
	// batch. A delete reports its progress once per page.
	pageKeys  = 2048
	batchKeys = 256
	// retryTimeout is long enough for a failover.
	retryTimeout  = 5 * time.Second
	retryInterval = 100 * time.Millisecond
	// maxDeleteFlushes keeps deletes, whose prefixes any client can choose, from using up the
	// topology's entries for flushed prefixes.
	// Beyond it, a delete that cannot check every replica fails instead of falling back to a flush.
	maxDeleteFlushes = topology.MaxPrefixFlushes / 4
)

// ErrNotStarted marks the errors after which nothing has changed.
var ErrNotStarted = errors.New("no key was deleted")

var errBackupMayHoldKeys = errors.New("the existing keys are deleted, but the merge of a backup would restore those " +
	"that the cluster has lost; merge the backup, run 'unkai recover --acknowledge', and repeat this command")

var errStopping = errors.New("this server is stopping")

// New returns a Deleter.
func New(cfg Config) *Deleter {
	d := &Deleter{cfg: cfg, slots: semaphore.NewWeighted(maxRunning)}
	d.ctx, d.cancel = context.WithCancel(context.Background())
	return d
}

// Close interrupts the running deletes, waits for them, and rejects new ones.
func (d *Deleter) Close() {
	d.cancel()
	d.closeOnce.Do(func() { _ = d.slots.Acquire(context.Background(), maxRunning) }) // Only a context makes it fail
}

// Delete deletes the keys with a prefix, and calls report after each step. After an error some keys
// may remain, and the call can be repeated.
func (d *Deleter) Delete(ctx context.Context, prefix []byte, report func(Progress)) error {
	return d.runDelete(ctx, topology.FlushScope{Prefix: d.addKeyPrefix(prefix)}, report)
}

// PredictUnreachable returns the Progress.Unreachable that a delete would report now.
func (d *Deleter) PredictUnreachable(ctx context.Context, prefix []byte) ([]kv.NodeID, error) {
	if !d.mayEndWithFlush(topology.FlushScope{Prefix: d.addKeyPrefix(prefix)}) {
		return nil, nil
	}
	s, err := d.cfg.Cluster.SurveyNodes(ctx)
	return s.Unreachable, err
}

func (d *Deleter) addKeyPrefix(prefix []byte) []byte {
	return slices.Concat([]byte(d.cfg.KeyPrefix), prefix)
}

// acquireSlot registers a delete, without waiting. After a success, the caller must release its slot.
func (d *Deleter) acquireSlot() error {
	if d.ctx.Err() != nil {
		return errStopping
	}
	if !d.slots.TryAcquire(1) {
		return errors.New("too many prefixes are being deleted; try again")
	}
	return nil
}

// untilClosed returns a context that Close cancels too.
func (d *Deleter) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(d.ctx, func() { cancel(errStopping) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// runDelete lists and deletes the keys. scope includes Config.KeyPrefix.
func (d *Deleter) runDelete(ctx context.Context, scope topology.FlushScope, report func(Progress)) error {
	if err := d.acquireSlot(); err != nil {
		return fmt.Errorf("%w: %w", ErrNotStarted, err)
	}
	defer d.slots.Release(1)
	ctx, cancel := d.untilClosed(ctx)
	defer cancel()

	del := &deletion{
		Cluster:  d.cfg.Cluster,
		scope:    scope,
		topology: d.cfg.Topology,
		report:   report,
		query:    listPrefix(scope.Prefix),
	}
	// A scope can spare the keys under some longer prefixes, and deletePage filters those out. The listing can omit one
	// such prefix itself. The last part is safe to omit: the parts are sorted, so no other one lies within it.
	if n := len(scope.Parts); n > 0 && scope.Parts[n-1].IsSpared {
		del.query.Except = scope.Parts[n-1].Prefix
	}
	var err error
	if _, hasEventual := d.cfg.Topology().ModesOfPrefix(scope.Prefix); hasEventual {
		err = del.deleteFromAllReplicas(ctx)
	} else if err := del.deletePages(ctx, false /* allReplicas */); err != nil {
		return err
	}
	// From here on, err means that some keys may remain, which a flush can still hide.
	if err == nil && awaitsMerge(d.cfg.Topology()) {
		err = errBackupMayHoldKeys
	}
	if err == nil || ctx.Err() != nil || !d.mayEndWithFlush(scope) {
		return err
	}
	// Not all copies could be checked. Continue with the reachable replicas, and then flush.
	if err := del.deletePages(ctx, false /* allReplicas */); err != nil {
		return err
	}
	return d.endWithFlush(ctx, del)
}

// awaitsMerge reports whether the merge of a backup may restore keys that the cluster has lost. A listing cannot
// find them, but the merge obeys a flush.
func awaitsMerge(top *topology.View) bool { return top.DataLoss.Epoch != 0 }

// mayEndWithFlush reports whether a delete may need a flush, and the topology permits one.
func (d *Deleter) mayEndWithFlush(scope topology.FlushScope) bool {
	top := d.cfg.Topology()
	_, hasEventual := top.ModesOfPrefix(scope.Prefix)
	mayNeedFlush := hasEventual || awaitsMerge(top)
	return mayNeedFlush && !scope.IsEverything() && top.CheckFlush(scope, 0, maxDeleteFlushes) == nil
}

// endWithFlush hides the writes that the listing may have missed, and reports the nodes that do not
// know of it. A flush that returns an error may still take effect, so it reports them then too.
func (d *Deleter) endWithFlush(ctx context.Context, del *deletion) error {
	flushErr := d.flushKeepingSchedule(del.scope)
	err := withRetries(ctx, func() error {
		s, err := del.SurveyNodes(ctx)
		del.progress.Unreachable = slices.Concat(s.Unreachable, s.MissedFlush)
		if s.IsOutdated {
			return errors.New("cannot check that all nodes know of the delete, because the topology keeps changing")
		}
		return err
	})
	del.report(del.progress)
	return cmp.Or(flushErr, err)
}

// flushKeepingSchedule flushes a scope, and restores the delayed flush that this replaces.
func (d *Deleter) flushKeepingSchedule(scope topology.FlushScope) error {
	scheduled := d.cfg.Topology().ScheduledFlushes
	if err := d.cfg.Flush(scope, 0); err != nil {
		return err
	}
	for _, s := range scheduled {
		if s.Equals(scope) {
			return d.cfg.Flush(s.FlushScope, s.At)
		}
	}
	return nil
}

// listPrefix returns the listing of the keys with a prefix, which may be empty.
func listPrefix(prefix []byte) kv.List {
	q := kv.List{Limit: pageKeys, KeysOnly: true}
	if len(prefix) > 0 {
		q.Prefixes = [][]byte{prefix}
	}
	return q
}

// withRetries calls step until it succeeds, ctx ends or retryTimeout has passed.
// It does not retry an invalid query (kv.ErrQuestion).
func withRetries(ctx context.Context, step func() error) error {
	for start := time.Now(); ctx.Err() == nil; {
		err := step()
		if err == nil || time.Since(start) > retryTimeout || errors.Is(err, kv.ErrQuestion) {
			return err
		}
		if wait.Sleep(ctx, retryInterval) != nil {
			break
		}
	}
	return context.Cause(ctx)
}
