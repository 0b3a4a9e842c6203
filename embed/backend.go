package embed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/node"
)

const (
	// closeTimeout limits how long Close waits for the clients of the node's ports.
	closeTimeout = 10 * time.Second
	// listTimeout limits the time for one page of a listing.
	listTimeout = 30 * time.Second
)

var errClosed = errors.New("the node is closed")

// backend implements client.Backend with a node in this process. It replaces the network, so it also does
// what a server's port would do. It checks the size of values, and converts TTLs to expiration times.
type backend struct {
	node     *node.Node
	maxValue int // In bytes
	// calls is read-locked by every call that uses the node. drainCalls locks it permanently, so
	// that no call uses the store after it has closed.
	calls sync.RWMutex
	// stopping ends when the node starts to stop. It cancels the calls that can run for long.
	stopping context.Context
	cancel   context.CancelFunc

	closeOnce sync.Once
	closeErr  error
}

func newBackend(maxValue int) *backend {
	b := &backend{maxValue: maxValue}
	b.stopping, b.cancel = context.WithCancel(context.Background())
	return b
}

// Do implements client.Backend.
func (b *backend) Do(ctx context.Context, batch *kv.Batch) {
	readOnly := true
	for i := range batch.Ops {
		op := &batch.Ops[i]
		if len(op.Value) > b.maxValue { // A Client sends each write in its own batch, so no other operation fails
			// As in memcached, a cache drops the old value, so that readers miss instead of getting an outdated one.
			if command.IsPlainSet(op) && b.node.IsEvictable(op.Key) {
				b.Do(ctx, &kv.Batch{Ops: []kv.Op{command.RemoveOldValue(op.Key)}})
			}
			failBatch(batch, kv.TooLarge, nil)
			return
		}
		if op.Expiry < 0 { // A TTL; see client.Backend
			op.Expiry = b.node.TTLBase() - op.Expiry
		}
		readOnly = readOnly && op.Kind == kv.Get
	}
	if !b.calls.TryRLock() {
		failBatch(batch, kv.Failed, b.stopReason())
		return
	}
	// The node cannot abandon a batch, so Do can return when ctx ends only if a second goroutine runs the batch. Do
	// omits that goroutine if ctx cannot end, and for a local read, which costs less than the goroutine would.
	if ctx.Done() == nil || (readOnly && b.isStandalone()) {
		b.runAndUnlock(batch)
		return
	}
	private := cloneBatch(batch)
	done := make(chan struct{})
	go func() {
		b.runAndUnlock(private)
		close(done)
	}()
	select {
	case <-done:
		batch.Results = append(batch.Results, private.Results...)
	case <-ctx.Done():
		failBatch(batch, kv.InDoubt, ctx.Err())
	}
}

func (b *backend) isStandalone() bool { return len(b.node.Topology().Nodes) == 1 }

// runAndUnlock runs all operations of batch, and releases the caller's read lock on b.calls.
func (b *backend) runAndUnlock(batch *kv.Batch) {
	defer b.calls.RUnlock()
	batch.Run(b.node.Do)
}

// cloneBatch returns a copy of the operations that may outlive the caller's keys and values.
func cloneBatch(batch *kv.Batch) *kv.Batch {
	ops := slices.Clone(batch.Ops)
	for i := range ops {
		ops[i].Key, ops[i].Value = bytes.Clone(ops[i].Key), bytes.Clone(ops[i].Value)
	}
	return &kv.Batch{Ops: ops}
}

func failBatch(batch *kv.Batch, status kv.Status, err error) {
	for range batch.Ops {
		batch.Results = append(batch.Results, kv.Result{Status: status, Err: err})
	}
}

// ListPage implements client.Backend.
func (b *backend) ListPage(ctx context.Context, q *kv.List) (page kv.Page, err error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	err = b.runCall(ctx, func(ctx context.Context) error {
		page, err = b.node.ListPage(ctx, q)
		return err
	})
	return page, err
}

// runCall runs call unless the node has stopped. The context of call also ends when the node stops.
func (b *backend) runCall(ctx context.Context, call func(context.Context) error) error {
	if !b.calls.TryRLock() {
		return b.stopReason()
	}
	defer b.calls.RUnlock()
	callCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(b.stopping, cancel)()
	switch err := call(callCtx); {
	case err == nil:
		return nil
	case b.stopping.Err() != nil:
		return b.stopReason()
	case ctx.Err() != nil && !errors.Is(err, ctx.Err()):
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	default:
		return err
	}
}

// drainCalls rejects new calls and waits for those in progress. The node calls it once, before it
// stops for any reason.
func (b *backend) drainCalls() {
	b.cancel()
	b.calls.Lock()
}

func (b *backend) stopReason() error {
	if err := b.node.Err(); err != nil {
		return fmt.Errorf("the node has stopped: %w", wrapOptionError(err))
	}
	return errClosed
}

// Close implements client.Backend.
func (b *backend) Close() error {
	b.closeOnce.Do(func() {
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		err := b.node.Stop(ctx)
		// ErrDrained is not a failure: the node stopped because it was detached from the cluster.
		if failure := b.node.Err(); !errors.Is(failure, node.ErrDrained) {
			err = errors.Join(failure, err)
		}
		b.closeErr = wrapOptionError(err)
	})
	return b.closeErr
}
