package bulkdelete

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// deletion is one running delete. It lists the keys of a prefix page by page, and deletes each page
// in batches. One goroutine uses it.
//
// A write of an always-writable key may exist on only one replica, or only as a hint. A listing could miss it, and
// the key would return after the delete. A [Survey] shows whether that is possible.
type deletion struct {
	Cluster
	scope    topology.FlushScope
	topology func() *topology.View
	report   func(Progress)
	query    kv.List // Requests the next page
	progress Progress
	done     bool // The last page is deleted
}

var errBucketsMoved = errors.New("buckets migrated during the delete, so always-writable keys may remain; try again when the running job has finished")

// deleteFromAllReplicas returns nil only if no node or hint holds an earlier write. While no hints
// exist, every acknowledged write is on a replica. It stays there unless its bucket migrates.
func (d *deletion) deleteFromAllReplicas(ctx context.Context) error {
	before, err := d.awaitHandoff(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNotStarted, err)
	}
	if err := d.deletePages(ctx, true /* allReplicas */); err != nil {
		return err
	}
	after, err := d.awaitHandoff(ctx)
	if err == nil && after.PlacementEpoch != before.PlacementEpoch {
		return errBucketsMoved
	}
	return err
}

// awaitHandoff waits briefly until all nodes have delivered their hints. It does not wait for an
// unreachable node.
func (d *deletion) awaitHandoff(ctx context.Context) (s Survey, err error) {
	err = withRetries(ctx, func() (err error) {
		s, err = d.SurveyNodes(ctx)
		if err == nil && len(s.Unreachable) == 0 && len(s.HandoffPending) > 0 {
			return fmt.Errorf("node %v may still hold always-writable keys for other nodes; try again",
				s.HandoffPending[0])
		}
		return err
	})
	if err == nil && len(s.Unreachable) > 0 {
		err = fmt.Errorf("node %v is unreachable and may hold always-writable keys that no other node has; start or replace it first",
			s.Unreachable[0])
	}
	return s, err
}

// deletePages deletes the keys of the remaining pages.
func (d *deletion) deletePages(ctx context.Context, allReplicas bool) (err error) {
	d.query.AllReplicas = allReplicas
	for err == nil && !d.done {
		err = d.deletePage(ctx)
		d.report(d.progress)
	}
	return err
}

// deletePage lists and deletes one page, except for the keys under a prefix that the scope spares. If many of the keys
// share a hash tag, deleteLargeGroups removes them together, because each single delete would rewrite their record.
func (d *deletion) deletePage(ctx context.Context) error {
	var page kv.Page
	err := withRetries(ctx, func() (err error) {
		page, err = d.ListPage(ctx, &d.query)
		return err
	})
	if err != nil {
		return err
	}
	keys := slices.DeleteFunc(page.Keys, func(k kv.Listed) bool { return !d.scope.Covers(k.Key) })
	keys, err = d.deleteLargeGroups(ctx, keys)
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(keys, batchKeys) {
		if err := d.deleteBatch(ctx, batch); err != nil {
			return err
		}
	}
	d.query.First = page.Next
	d.done = page.Done
	d.progress.Fraction = float64(page.Next) / math.MaxUint64
	if page.Done {
		d.progress.Fraction = 1
	}
	return nil
}

// deleteBatch deletes the listed keys. If all replicas were listed, it deletes the always-writable
// keys on all of them. A retry omits the ordinary keys that are already deleted.
func (d *deletion) deleteBatch(ctx context.Context, batch []kv.Listed) error {
	var ordinary, everywhere [][]byte
	for i := range batch {
		if key := batch[i].Key; d.query.AllReplicas && d.topology().IsEventual(key) {
			everywhere = append(everywhere, key)
		} else {
			ordinary = append(ordinary, key)
		}
	}
	return withRetries(ctx, func() (err error) {
		ordinary, err = d.deleteKeys(ordinary)
		if err != nil || len(everywhere) == 0 {
			return err
		}
		n, err := d.DeleteEverywhere(ctx, everywhere)
		d.progress.Deleted += n
		return err
	})
}

// deleteKeys returns the keys whose deletes failed or are in doubt, with one of the errors.
func (d *deletion) deleteKeys(keys [][]byte) (failed [][]byte, err error) {
	var b kv.Batch
	for _, key := range keys {
		*b.Add() = kv.Op{Kind: kv.Delete, Key: key}
	}
	b.Run(d.Do)
	for i := range b.Results {
		switch res := &b.Results[i]; res.Status {
		case kv.OK:
			d.progress.Deleted++
		case kv.Miss:
		default:
			failed = append(failed, keys[i])
			err = fmt.Errorf("delete a key: %w", res.Err)
		}
	}
	return failed, err
}
