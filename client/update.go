package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
)

// Bounds of the backoff between the attempts of Update.
const (
	minUpdateBackoff = time.Millisecond
	maxUpdateBackoff = 100 * time.Millisecond
)

// Update changes a key by read-modify-write, and returns the item that it stored.
//
// Update reads the key and calls modify with its current items. There is no item if the key does not exist. There
// are several if an always-writable key has siblings, and the one that Get returns comes first. The item that
// modify returns replaces all of them; its Key and CAS are ignored. To keep the flags and the expiration time,
// modify and return a current item. If modify returns an error, Update writes nothing and returns that error. Like
// Set, Update removes any index terms that another client supplied with the old value.
//
// If another client changes the key first, Update starts again, until ctx ends. modify can
// therefore run several times, but at most one of its results is stored. Update does not retry
// after ErrInDoubt.
//
// A concurrent Touch stays in effect if modify keeps the expiration time. If modify sets Expires to another
// time, Update starts again. If modify sets TTL or clears Expires, Update overwrites the Touch.
func (c *Client) Update(ctx context.Context, key string, modify func(current []Item) (Item, error)) (Item, error) {
	backoff := wait.Backoff{Min: minUpdateBackoff, Max: maxUpdateBackoff}
	for {
		current, err := c.getSiblings(ctx, key)
		if err != nil {
			return Item{}, err
		}
		op := kv.Op{Kind: kv.Add}
		if len(current) > 0 {
			op = kv.Op{Kind: kv.Set, Compare: true, CAS: current[0].CAS, ReadExpiry: current[0].readExpiry}
		}
		item, err := modify(current)
		if err != nil {
			return Item{}, err
		}
		item.Key = key
		// A Touch does not change the CAS unique, so the comparison alone would miss it. With DetectTouch, the write
		// keeps the time that a Touch has set, or fails with ErrConflict if modify has changed Expires too.
		removesExpiry := item.Expires.IsZero() && op.ReadExpiry != 0
		replacesExpiry := item.TTL != 0 || removesExpiry
		op.DetectTouch = op.Compare && !replacesExpiry
		stored, err := c.storeItem(ctx, &item, op)
		if err == nil {
			stored.Value, stored.Flags = item.Value, item.Flags
			return newItem(key, &stored), nil
		}
		if !errors.Is(err, ErrConflict) && !errors.Is(err, ErrNotFound) {
			return Item{}, err
		}
		if err := wait.Sleep(ctx, rand.N(backoff.Next())); err != nil {
			return Item{}, wrapNotApplied(err)
		}
	}
}
