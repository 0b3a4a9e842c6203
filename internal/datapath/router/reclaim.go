package router

import (
	"errors"
	"slices"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// A full store may hold expired records that the sweeper has not removed yet. The dispatcher has them
// removed when the store rejects a write, and retries the write before the client sees the error.

// quotaError is an error that matches store.ErrFull although the store may have space.
type quotaError interface {
	error
	IsQuota() bool
}

func isRejectedAsFull(res *kv.Result) bool {
	if res.Status != kv.Failed || !errors.Is(res.Err, store.ErrFull) {
		return false
	}
	quota, ok := errors.AsType[quotaError](res.Err)
	return !ok || !quota.IsQuota()
}

// retryAfterReclaim reruns the operations from index first on that a full store rejected, while
// d.Reclaim removes expired records. Reclaim calls the function between its steps. It stops when the function
// returns true, nothing is left to remove, or it times out.
func (d *Dispatcher) retryAfterReclaim(b *kv.Batch, first int) {
	if !slices.ContainsFunc(b.Results[first:], func(res kv.Result) bool { return isRejectedAsFull(&res) }) {
		return // Before the declaration of indexes, which escapes to the heap
	}
	indexes := appendRetryable(nil, b, first)
	if len(indexes) == 0 {
		return
	}
	d.Reclaim(func() bool {
		retry := kv.Batch{Last: b.Last}
		for _, i := range indexes {
			*retry.Add() = b.Ops[i]
		}
		d.Dispatch(&retry)
		b.Last = retry.Last
		for k, i := range indexes {
			b.Results[i] = retry.Results[k]
		}
		indexes = appendRetryable(indexes[:0], b, first)
		return len(indexes) == 0
	})
}

// appendRetryable appends, in order, the indexes of the rejected operations and of the later reads
// of their keys, which must see the retried write. It omits an operation that a later write of its
// key has overtaken. It also omits one that several reads follow, because the retry has no limit on
// the size of their values.
func appendRetryable(indexes []int, b *kv.Batch, first int) []int {
	for first < len(b.Results) && !isRejectedAsFull(&b.Results[first]) {
		first++
	}
	if first == len(b.Results) {
		return indexes
	}
	firstAllowed := map[string]int{} // Per key: the lowest index that may be retried
	followsRead := map[string]bool{} // Per key: its previous operation is a read
	for i := first; i < len(b.Results); i++ {
		key, isRead := string(b.Ops[i].Key), command.IsReadOnly(&b.Ops[i])
		isSecondRead := isRead && followsRead[key]
		isOvertakingWrite := !isRead && !isRejectedAsFull(&b.Results[i])
		if isSecondRead || isOvertakingWrite {
			firstAllowed[key] = i + 1
		}
		followsRead[key] = isRead
	}
	retried := map[string]bool{}
	indexes = slices.Grow(indexes, len(b.Results)-first)
	for i := first; i < len(b.Results); i++ {
		key := string(b.Ops[i].Key)
		if i >= firstAllowed[key] && (retried[key] || isRejectedAsFull(&b.Results[i])) {
			retried[key] = true
			indexes = append(indexes, i)
		}
	}
	return indexes
}
