package client

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"unkai/internal/core/kv"
)

// Keys iterates over the keys that start with prefix, in no particular order. It fetches one page
// at a time, so it is not a snapshot: a key that is created or deleted during the iteration may or
// may not appear. An error ends the iteration.
func (c *Client) Keys(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		err := c.visitKeys(ctx, prefix, kv.List{}, func(entry *kv.Listed) bool {
			return yield(string(entry.Key), nil)
		})
		if err != nil {
			yield("", err)
		}
	}
}

// Find iterates over the items whose keys start with prefix and whose JSON values satisfy all
// conditions, such as "user=joe" and "age>=18". Each field needs a secondary index. Without
// conditions, Find returns all items with the prefix. It iterates in the same way as Keys.
// Of a key with siblings, it returns one that matches.
//
// If the indexes cannot read some values with the prefix, ErrUnindexed follows the last item.
func (c *Client) Find(ctx context.Context, prefix string, conditions ...string) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		err := c.visitKeys(ctx, prefix, kv.List{Where: conditions, Values: true}, func(entry *kv.Listed) bool {
			item, err := c.addSiblings(ctx, newItem(string(entry.Key), &entry.Item))
			return yield(item, err) && err == nil
		})
		if err != nil {
			yield(Item{}, err)
		}
	}
}

// visitKeys calls visit for each key of a listing until it returns false.
func (c *Client) visitKeys(ctx context.Context, prefix string, q kv.List, visit func(*kv.Listed) bool) error {
	if len(prefix) > kv.MaxKeyLen {
		return fmt.Errorf("invalid prefix of %d bytes: must have at most %d", len(prefix), kv.MaxKeyLen)
	}
	if prefix != "" {
		q.Prefixes = [][]byte{[]byte(prefix)}
	}
	var incomplete error
	for {
		if err := c.checkUsable(ctx); err != nil {
			return err
		}
		page, err := c.backend.ListPage(ctx, &q)
		if errors.Is(err, kv.ErrQuestion) { // The query is invalid, so a retry cannot succeed
			return err
		}
		if err != nil {
			return wrapNotApplied(err)
		}
		for i := range page.Keys {
			if !visit(&page.Keys[i]) {
				return nil
			}
		}
		if page.HasUnindexed {
			incomplete = ErrUnindexed
		}
		if page.Done {
			return incomplete
		}
		q.First = page.Next
	}
}
