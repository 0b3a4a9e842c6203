package join

import (
	"slices"
	"sync"
)

// queue holds the pending requests of one kind. The zero value is empty, and it is safe for concurrent use.
type queue[T comparable] struct {
	mu    sync.Mutex
	items []T
}

// add queues item until the returned function is called.
func (q *queue[T]) add(item T) (remove func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.items = append(q.items, item)
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		i := slices.Index(q.items, item)
		q.items = slices.Delete(q.items, i, i+1)
	}
}

// list returns a copy of the items.
func (q *queue[T]) list() []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Clone(q.items)
}
