package client

import (
	"context"
	"errors"
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// getSiblings returns all current items of a key, or none if it does not exist. Each has the CAS unique that
// covers all of them.
func (c *Client) getSiblings(ctx context.Context, key string) ([]Item, error) {
	call := newCall()
	defer call.release()
	res, err := c.runOp(ctx, call, key, &kv.Op{Kind: kv.Get, Siblings: true})
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	items := []Item{newItem(key, &res.Item)}
	for i := range res.Siblings {
		items = append(items, newItem(key, &res.Siblings[i]))
	}
	return items, nil
}

// addSiblings returns an item that a read has returned, with its Siblings. Only a key that may have some costs a
// second read. If the key has changed since the first, the item stays as it is, and its CompareAndSwap will fail.
func (c *Client) addSiblings(ctx context.Context, item Item) (Item, error) {
	if !causal.MayHaveSiblings(item.CAS) {
		return item, nil
	}
	all, err := c.getSiblings(ctx, item.Key)
	if err != nil {
		return Item{}, err
	}
	if len(all) < 2 {
		return item, nil
	}
	// The first read returned one sibling, with a CAS unique that identifies only that one. Compute that unique for
	// each sibling, to find the item among them.
	for i := range all {
		all[i].CAS = causal.SiblingCAS(all[i].CAS, i, len(all))
	}
	own := slices.IndexFunc(all, func(it Item) bool { return it.CAS == item.CAS })
	if own >= 0 {
		item.Siblings = slices.Delete(all, own, own+1)
	}
	return item, nil
}
