package causal

import (
	"cmp"
	"slices"

	"unkai/internal/core/kv"
)

// When a node does not respond to a set, the router retries the set at another node. The first
// node may have applied it, with a dot that no other node knows. A later delete would not cover
// that dot, and the value would return when the first node does. So the retry records in the
// context that it cancels the earlier attempts, and Merge turns their values into tombstones.

// Attempt identifies one attempt at a write. Its low byte counts the earlier attempts, and the
// other bits identify the write.
type Attempt uint64

const attemptBits = 8

// NewAttempt returns the ID of an attempt at a write, given the number of earlier attempts. It uses
// the low 56 bits of write.
func NewAttempt(write uint64, earlier uint8) Attempt {
	return Attempt(write<<attemptBits | uint64(earlier))
}

func (a Attempt) writeID() uint64 { return uint64(a >> attemptBits) }

func (a Attempt) isRetry() bool { return uint8(a) > 0 }

// Retry records that the change Dot retried a write and cancels the earlier attempts.
type Retry struct {
	Attempt Attempt
	Dot     Dot
}

// maxRetries is how many retries a context keeps until a watermark covers them. Each is a set of
// this one key that was in flight when a node failed. Beyond the limit the oldest are dropped.
// The value of an attempt that a dropped retry had canceled can then return.
const maxRetries = 1024

func compareRetries(a, b Retry) int {
	return cmp.Or(cmp.Compare(a.Dot, b.Dot), cmp.Compare(a.Attempt, b.Attempt))
}

// Cancels reports whether the context has a later attempt at the same write.
func (c *Context) Cancels(a Attempt) bool {
	return a != 0 && slices.ContainsFunc(c.Retries, func(r Retry) bool {
		return r.Attempt.writeID() == a.writeID() && r.Attempt > a
	})
}

// unionRetries returns the retries that are in either list.
func unionRetries(a, b []Retry) []Retry {
	switch {
	case len(b) == 0 || slices.Equal(a, b):
		return a
	case len(a) == 0:
		return b
	}
	all := slices.Concat(a, b)
	slices.SortFunc(all, compareRetries)
	all = slices.Compact(all)
	return all[max(0, len(all)-maxRetries):]
}

// retriesAbove omits the retries that w covers. Every replica has merged their earlier attempts by
// then; see the invariant of package purge.
func retriesAbove(retries []Retry, w kv.Watermark) []Retry {
	return omitCovered(retries, func(r Retry) bool { return w.Covers(r.Dot) })
}

// omitCovered returns list without the covered elements, or nil if none remains. It never changes list, which
// other records may share.
func omitCovered[T any](list []T, isCovered func(T) bool) []T {
	if !slices.ContainsFunc(list, isCovered) {
		return list
	}
	if left := slices.DeleteFunc(slices.Clone(list), isCovered); len(left) > 0 {
		return left
	}
	return nil
}

// tombstoneCanceled replaces the values of canceled attempts with tombstones. A tombstone changes
// the digest, so repair carries it to every replica, and it stays until a watermark covers its dot.
func (r *Record) tombstoneCanceled() {
	isCanceled := func(v Version) bool { return r.Seen.Cancels(v.Attempt) }
	if len(r.Seen.Retries) == 0 || !slices.ContainsFunc(r.Versions, isCanceled) {
		return
	}
	r.Versions = slices.Clone(r.Versions)
	for i, v := range r.Versions {
		if isCanceled(v) {
			r.Versions[i] = v.asTombstone()
		}
	}
}
