// Package atomicutil extends the standard package sync/atomic.
package atomicutil

import "cmp"

type variable[T any] interface {
	Load() T
	CompareAndSwap(old, next T) bool
}

// StoreMax atomically raises v to at least n, and returns the resulting value.
func StoreMax[T cmp.Ordered](v variable[T], n T) T {
	for {
		if old := v.Load(); old >= n || v.CompareAndSwap(old, n) {
			return max(old, n)
		}
	}
}
