package limits

import (
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/store"
)

// headroomSeconds is the shortest time in which cache writes may use up a disk's remaining space.
// Compactions need time to return the space of evicted keys.
const headroomSeconds = 8

// backpressure slows down the writes to caches while a disk is nearly full. The space of evicted keys
// returns only after a compaction. Fast writers would fill the disk before then, and it would reject
// the writes of all namespaces. The zero value has no limit.
//
// The limit applies above the fraction storeLow of the disk's limit.
type backpressure struct {
	rate atomic.Int64 // Bytes per second; 0 means unlimited

	mu   sync.Mutex
	next time.Time // When the next write may start
}

// updateRate sets the rate from a sample of the store. A full store rejects writes without a delay.
func (b *backpressure) updateRate(s *store.Stats) {
	var rate int64
	isLimitedDisk := s.LimitBytes > 0 && !s.ReusesSpace
	if isLimitedDisk && !s.Full && s.UsedBytes > fraction(s.LimitBytes, storeLow) {
		rate = max(1, (s.LimitBytes-s.UsedBytes)/headroomSeconds)
	}
	b.rate.Store(rate)
}

// reserveDelay accounts for a write, and returns how long it must wait. That is at most maxWait.
func (b *backpressure) reserveDelay(bytes int64) time.Duration {
	rate := b.rate.Load()
	if rate == 0 || bytes == 0 {
		return 0
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	delay := min(max(0, b.next.Sub(now)), maxWait)
	cost := time.Duration(min(float64(bytes)/float64(rate), maxWait.Seconds()) * float64(time.Second))
	b.next = now.Add(delay + cost)
	return delay
}
