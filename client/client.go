package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
)

// Backend runs the operations of a Client. Its methods must be safe for concurrent use. Their arguments have internal
// types, for which the root package unkai declares public names.
type Backend interface {
	// Do runs all operations of b and appends one result for each to b.Results. It returns soon
	// after ctx ends, and does not use b or its keys and values after it returns. It may modify
	// b.Ops.
	//
	// A negative Op.Expiry is a TTL: the item expires -Expiry milliseconds after the cluster's
	// current time.
	Do(ctx context.Context, b *kv.Batch)
	// ListPage returns one page of a listing. The error for an invalid query wraps
	// unkai.ErrQuestion.
	ListPage(ctx context.Context, q *kv.List) (kv.Page, error)
	// Close releases the backend's resources. Calls that run during or after Close must fail.
	Close() error
}

// Client reads and writes the keys of a cluster. It is safe for concurrent use, and a program
// normally needs only one. Add, CompareAndSwap, Incr and Update are linearizable only for strong keys,
// which are the default. For an always-writable key, they can succeed on both sides of a network partition.
type Client struct {
	backend Backend
	closed  atomic.Bool
}

// New returns a Client that runs its operations on backend. Most programs call Dial or embed.Open
// instead.
func New(backend Backend) *Client { return &Client{backend: backend} }

// Close releases the client's resources. Calls in progress may fail, and later calls return
// ErrNotApplied. Closing a client again does nothing.
func (c *Client) Close() error {
	if c.closed.Swap(true) {
		return nil
	}
	return c.backend.Close()
}

// Get returns the item of a key, or ErrNotFound. If the key has siblings, Get normally returns the one that was
// written last, with the others in Item.Siblings.
func (c *Client) Get(ctx context.Context, key string) (Item, error) {
	call := newCall()
	defer call.release()
	res, err := c.runOp(ctx, call, key, &kv.Op{Kind: kv.Get})
	if err != nil {
		return Item{}, err
	}
	return c.addSiblings(ctx, newItem(key, &res.Item))
}

// maxBatchKeys limits the keys that GetMulti passes to the backend at once.
const maxBatchKeys = 1024

// GetMulti returns the items of the keys that exist. The reads are independent, not a snapshot. If
// any read fails, GetMulti returns no items, so that a failure cannot look like a missing key.
func (c *Client) GetMulti(ctx context.Context, keys []string) (map[string]Item, error) {
	call := newCall()
	defer call.release()
	items := make(map[string]Item, len(keys))
	for chunk := range slices.Chunk(keys, maxBatchKeys) {
		call.reset()
		for _, key := range chunk {
			if err := call.addOp(key, &kv.Op{Kind: kv.Get}); err != nil {
				return nil, err
			}
		}
		if err := c.runBatch(ctx, &call.batch); err != nil {
			return nil, err
		}
		for i, key := range chunk {
			switch res := &call.batch.Results[i]; res.Status {
			case kv.OK:
				item, err := c.addSiblings(ctx, newItem(key, &res.Item))
				if err != nil {
					return nil, err
				}
				items[key] = item
			case kv.Miss:
			default:
				return nil, resultError(kv.Get, res)
			}
		}
	}
	return items, nil
}

// Set stores an item and replaces any existing value.
func (c *Client) Set(ctx context.Context, item Item) error {
	_, err := c.storeItem(ctx, &item, kv.Op{Kind: kv.Set})
	return err
}

// Add stores an item if its key does not exist. Otherwise it returns ErrConflict.
func (c *Client) Add(ctx context.Context, item Item) error {
	_, err := c.storeItem(ctx, &item, kv.Op{Kind: kv.Add})
	return err
}

// CompareAndSwap stores an item if its key still has the version item.CAS, which a read returned.
// It returns ErrConflict if the key has changed, and ErrNotFound if the key no longer exists.
//
// It replaces only the value that was read, and keeps the siblings of that value.
//
// A Touch after the read stays in effect, unless the caller has set TTL or changed Expires.
func (c *Client) CompareAndSwap(ctx context.Context, item Item) error {
	if item.CAS == 0 {
		return errors.New("invalid CAS 0: pass an item that Get returned, or create the key with Add")
	}
	op := kv.Op{Kind: kv.Set, Compare: true, CAS: item.CAS, ReadExpiry: item.readExpiry}
	// A Touch does not change the CAS unique. If the caller has left the expiration time as it was read, DetectTouch
	// makes the key keep its current one.
	op.DetectTouch = item.TTL == 0 && encodeTime(item.Expires) == item.readExpiry
	_, err := c.storeItem(ctx, &item, op)
	return err
}

// storeItem writes an item with the kind and conditions of op, and returns its new metadata.
func (c *Client) storeItem(ctx context.Context, item *Item, op kv.Op) (kv.Item, error) {
	expiry, err := item.encodeExpiry()
	if err != nil {
		return kv.Item{}, err
	}
	// A value that no node can accept is cut to one byte over the limit, so the node still rejects it. It is sent
	// anyway, because a cache namespace removes the key's old value when it rejects a Set.
	op.Value = item.Value[:min(len(item.Value), kv.MaxValueLen+1)]
	op.Flags = item.Flags
	op.Expiry = expiry
	call := newCall()
	defer call.release()
	res, err := c.runOp(ctx, call, item.Key, &op)
	if err != nil {
		return kv.Item{}, err
	}
	return res.Item, nil
}

// Delete removes a key. It returns ErrNotFound if the key does not exist.
func (c *Client) Delete(ctx context.Context, key string) error {
	call := newCall()
	defer call.release()
	_, err := c.runOp(ctx, call, key, &kv.Op{Kind: kv.Delete})
	return err
}

// Incr atomically adds delta to a counter and returns the result. A counter is an unsigned 64-bit
// decimal number. As in memcached, it wraps around on overflow, and a negative delta stops at 0.
// Incr returns ErrNotFound for a missing key: create the counter with Add and the value "0".
func (c *Client) Incr(ctx context.Context, key string, delta int64) (uint64, error) {
	op := kv.Op{Kind: kv.Increment, Delta: uint64(delta)}
	if delta < 0 {
		op.Kind, op.Delta = kv.Decrement, -uint64(delta)
	}
	call := newCall()
	defer call.release()
	res, err := c.runOp(ctx, call, key, &op)
	if err != nil {
		return 0, err
	}
	return res.Number, nil
}

// Touch makes a key expire after ttl, or never if ttl is 0. The namespace's maximum TTL caps both. Touch
// returns ErrNotFound if the key does not exist.
func (c *Client) Touch(ctx context.Context, key string, ttl time.Duration) error {
	expiry, err := encodeTTL(ttl)
	if err != nil {
		return err
	}
	call := newCall()
	defer call.release()
	_, err = c.runOp(ctx, call, key, &kv.Op{Kind: kv.Touch, Expiry: expiry})
	return err
}

// runOp runs one operation on key. The result is valid until call is released.
func (c *Client) runOp(ctx context.Context, call *call, key string, op *kv.Op) (*kv.Result, error) {
	if err := call.addOp(key, op); err != nil {
		return nil, err
	}
	if err := c.runBatch(ctx, &call.batch); err != nil {
		return nil, err
	}
	res := &call.batch.Results[0]
	return res, resultError(op.Kind, res)
}

func (c *Client) runBatch(ctx context.Context, b *kv.Batch) error {
	if err := c.checkUsable(ctx); err != nil {
		return err
	}
	c.backend.Do(ctx, b)
	return nil
}

func (c *Client) checkUsable(ctx context.Context) error {
	if c.closed.Load() {
		return errClosed
	}
	if err := ctx.Err(); err != nil {
		return wrapNotApplied(err)
	}
	return nil
}

// call holds the reusable buffers of one method call.
type call struct {
	batch kv.Batch
	keys  []byte // Backs the keys of batch.Ops
}

// maxPooledBytes is the largest value buffer that is kept for reuse.
const maxPooledBytes = 256 << 10

var callPool = sync.Pool{New: func() any { return new(call) }}

func newCall() *call { return callPool.Get().(*call) }

func (c *call) addOp(key string, op *kv.Op) error {
	if err := checkKey(key); err != nil {
		return err
	}
	start := len(c.keys)
	c.keys = append(c.keys, key...)
	c.batch.Ops = append(c.batch.Ops, *op)
	c.batch.Ops[len(c.batch.Ops)-1].Key = slices.Clip(c.keys[start:])
	return nil
}

// reset empties the batch and drops its references to the caller's values.
func (c *call) reset() {
	clear(c.batch.Ops)
	clear(c.batch.Results)
	c.batch.Reset()
	c.keys = c.keys[:0]
}

func (c *call) release() {
	if cap(c.batch.Values) <= maxPooledBytes {
		c.reset()
		callPool.Put(c)
	}
}
