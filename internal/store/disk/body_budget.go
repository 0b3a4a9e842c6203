package disk

import (
	"context"

	"golang.org/x/sync/semaphore"

	"unkai/internal/store"
)

// bodyBudget limits the bytes of the large bodies that lookups load at a time. Pebble allocates a body's block
// before it waits for the device, so a slow device would otherwise hold one per caller.
type bodyBudget struct {
	limit int64
	bytes *semaphore.Weighted
}

func newBodyBudget(limit int64) bodyBudget {
	return bodyBudget{limit: limit, bytes: semaphore.NewWeighted(limit)}
}

// reserve waits until the body that belongs to a header may be loaded. It returns the argument for release.
// A small body needs no reservation. A body above the limit takes the whole budget.
func (b bodyBudget) reserve(key, header []byte) int64 {
	var x store.Extension
	err := decodeStored(new(store.Record), &x, key, header, false /* withBody */)
	if err != nil || x.StoredLen() <= maxUncachedBlock { // The caller reports a corrupt header
		return 0
	}
	size := min(int64(x.StoredLen()), b.limit)
	_ = b.bytes.Acquire(context.Background(), size) // It fails only with its context
	return size
}

// drain waits for the lookups that hold or await a reservation.
func (b bodyBudget) drain() {
	_ = b.bytes.Acquire(context.Background(), b.limit) // Waiters are served in order
	b.bytes.Release(b.limit)
}

// release ends a reservation that reserve has made.
func (b bodyBudget) release(size int64) {
	if size > 0 {
		b.bytes.Release(size)
	}
}
