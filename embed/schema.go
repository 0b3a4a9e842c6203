package embed

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
)

// Bounds of the interval at which AddIndex polls the progress of a build.
const (
	minIndexPoll = 5 * time.Millisecond
	maxIndexPoll = time.Second
)

// AddIndex creates a secondary index on a field of the JSON values whose keys start with prefix,
// unless the index exists. It returns once Find can use the index. If ctx ends first, the build
// continues in the background. It corresponds to "unkai index add PREFIX FIELD --wait".
func (n *Node) AddIndex(ctx context.Context, prefix, field string) error {
	return n.backend.runCall(ctx, func(ctx context.Context) error {
		operator := n.backend.node.Operator()
		_, addErr := operator.ChangeIndexes(ctx, api.IndexRequest{Action: "add", Prefix: prefix, Field: field})
		if addErr != nil && !errors.Is(addErr, api.ErrConflict) { // An existing index is a conflict
			return fmt.Errorf("add the index: %w", addErr)
		}
		backoff := wait.Backoff{Min: minIndexPoll, Max: maxIndexPoll}
		for {
			list, err := operator.Indexes(ctx)
			if err != nil {
				return fmt.Errorf("check the index: %w", err)
			}
			i := slices.IndexFunc(list.Indexes, func(index api.Index) bool {
				return index.Prefix == prefix && index.Field == field
			})
			if i < 0 {
				return errors.Join(errors.New("the index was not added, or was removed during its build"), addErr)
			}
			if list.Indexes[i].Progress >= 1 {
				return nil
			}
			if err := wait.Sleep(ctx, backoff.Next()); err != nil {
				return fmt.Errorf("wait for the index: %w", err)
			}
		}
	})
}

// NamespaceLimits are the limits of the keys that start with a prefix. A zero field means no limit.
type NamespaceLimits struct {
	// MaxTTL caps the TTL that a write can give a key. It is rounded up to whole seconds.
	MaxTTL time.Duration
	// MaxBytes limits the total size of the keys and values.
	MaxBytes int64
	// Evict makes the namespace a cache. Its keys, including existing ones, are deleted when the
	// namespace or the store is full. The least recently and least often used keys are evicted first.
	Evict bool
}

// SetNamespaceLimits replaces all limits of the keys that start with prefix, which may already
// exist. Their consistency mode does not change. Repeating a call has no effect. It corresponds to
// "unkai namespace set PREFIX --max-ttl TTL --max-bytes SIZE --evict".
func (n *Node) SetNamespaceLimits(ctx context.Context, prefix string, limits NamespaceLimits) error {
	if limits.MaxTTL < 0 {
		return errors.New("set the namespace limits: MaxTTL must not be negative")
	}
	seconds := int64(math.Ceil(limits.MaxTTL.Seconds()))
	req := api.NamespaceRequest{
		Action:        "set",
		Prefix:        prefix,
		MaxTTLSeconds: &seconds,
		MaxBytes:      &limits.MaxBytes,
		Evict:         &limits.Evict,
	}
	return n.backend.runCall(ctx, func(ctx context.Context) error {
		if _, err := n.backend.node.Operator().SetNamespace(ctx, req); err != nil {
			return fmt.Errorf("set the namespace limits: %w", err)
		}
		return nil
	})
}

// SetNamespace sets the read quorum r and the write quorum w of the keys that start with prefix.
// With r = w = 1 they are always writable (eventually consistent) and can have siblings. Their
// consistency mode can change only while no such key exists. Repeating a call has no effect. It
// corresponds to "unkai namespace set PREFIX --r R --w W".
func (n *Node) SetNamespace(ctx context.Context, prefix string, r, w int) error {
	return n.backend.runCall(ctx, func(ctx context.Context) error {
		req := api.NamespaceRequest{Action: "set", Prefix: prefix, R: r, W: w}
		if _, err := n.backend.node.Operator().SetNamespace(ctx, req); err != nil {
			return fmt.Errorf("set the namespace: %w", err)
		}
		return nil
	})
}
