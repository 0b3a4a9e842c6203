package limits

import (
	"time"

	"unkai/internal/store"
)

// These are fractions of the store's limit. The space above storeHigh takes the writes that arrive until
// eviction has returned space.
const (
	storeLow   = 0.80 // Eviction aims for this
	storeHigh  = 0.90 // Eviction starts here
	storeTight = 0.96 // Writers wait for eviction from here on
)

const (
	// settleTime is how long the store gets to return space before the budget is corrected.
	// An earlier correction would shrink the budget again for space that is about to be freed.
	settleTime = 5 * time.Second
	// The budget grows only if the store has not been above storeTight for stableTime. It is discarded
	// once the store has been below storeLow for resetTime, or at once if the store is less than half full.
	// Compactions cause brief peaks, and a budget that forgot them sooner would let the disk fill at each one.
	stableTime = time.Minute
	resetTime  = 10 * time.Minute
	// evictionStep is the least that is evicted at a time, as a fraction of the capacity.
	evictionStep = 0.01
	// After each settleTime, the budget shrinks by a tenth if a disk is still full. It grows by a hundredth
	// if the store is stable and at most growthMargin above storeHigh.
	shrinkFactor = 0.9
	growthFactor = 1.01
	growthMargin = 0.02
)

// storeBudget decides how many bytes the caches may keep in a nearly full store.
//
// The space in use falls long after a delete: a disk needs a compaction, and a page of memory is
// free only when it is empty. Evicting until it falls would empty the caches. The budget therefore
// converts the limit into a capacity for keys and values, whose size falls at once. The conversion
// uses the size of the data at the time when the most space was in use.
//
// These rules adjust the budget:
//
//   - Expired keys of any namespace are removed before anything is evicted.
//   - The budget shrinks when the space in use reaches a new peak, or the disk stays full. It grows slowly once the
//     store has had room for a while.
//   - If a disk empties and fills again, the conversion is measured again, because newer data may compress less.
//   - If the memory store rejects a write, more is evicted, because its free slots have the wrong size.
//   - If other data fills most of the store, the caches keep half of the remaining room. Nothing is evicted if the
//     store would be full without them.
//
// Limiter.Run evicts the bytes by which the caches exceed the budget.
type storeBudget struct {
	// peakUsed is the most space in use since the store exceeded storeHigh, or 0 if there is no
	// budget. peakData is the size of the data that is assumed to need that much space.
	peakUsed, peakData float64
	// hasRecovered means that the space in use has been below storeHigh since the peak.
	hasRecovered bool
	// floor is the least that the caches keep while a disk is continuously full, or 0.
	floor      int64
	evicting   bool      // The caches have exceeded their budget and not yet returned to it
	hasEvicted bool      // Since adjustedAt
	adjustedAt time.Time // When the budget was created or last corrected
	// When the store was last above storeLow and storeTight.
	aboveLowAt, tightAt time.Time
	rejected, bytes     int64 // The previous values in store.Stats
	// relief is the size down to which the caches are evicted after a rejected write, if relieving.
	relief    int64
	relieving bool
}

// computeExcess takes a sample of the store, and returns how many bytes must be evicted.
// s.Bytes is the size of the data, and s.UsedBytes is the space in use. The memory store sets s.ReusesSpace,
// because it can reuse a deleted record's space at once, even if s.UsedBytes does not fall.
func (b *storeBudget) computeExcess(now time.Time, s *store.Stats, cacheBytes int64) int64 {
	used, limit := float64(s.UsedBytes), float64(s.LimitBytes)
	hasRejected := s.Rejected > b.rejected
	hasGrown := s.Bytes > b.bytes
	b.rejected, b.bytes = s.Rejected, s.Bytes
	if s.Full || used >= storeLow*limit {
		b.aboveLowAt = now
	}
	if s.Full || used >= storeTight*limit {
		b.tightAt = now
	}
	if !b.isNeeded(now, s) {
		*b = storeBudget{rejected: s.Rejected, bytes: s.Bytes}
		return 0
	}
	if b.peakUsed == 0 {
		b.adjustedAt = now
	}
	b.recordPeak(s, hasGrown)
	diskFull := s.Full && !s.ReusesSpace
	if now.Sub(b.adjustedAt) >= settleTime {
		b.correctEstimate(now, s, cacheBytes, diskFull)
	}
	capacity := limit * b.peakData / b.peakUsed
	step := int64(evictionStep * capacity)
	excess := b.computeOverBudget(capacity, float64(s.Bytes-cacheBytes), cacheBytes, diskFull)

	// Free memory can be in slots of the wrong size. Only further eviction frees whole pages.
	if s.ReusesSpace && hasRejected && !b.relieving {
		b.relief = max(0, cacheBytes-max(step, 1))
		b.relieving = true
	}
	b.relieving = b.relieving && cacheBytes > b.relief
	if b.relieving {
		excess = max(excess, cacheBytes-b.relief)
	}
	b.hasEvicted = b.hasEvicted || excess > 0
	return excess
}

// isNeeded reports whether the store is full enough to create or keep a budget.
func (b *storeBudget) isNeeded(now time.Time, s *store.Stats) bool {
	used, limit := float64(s.UsedBytes), float64(s.LimitBytes)
	switch {
	case used == 0:
		return false
	case s.Full:
		return true
	case limit == 0, used < limit/2, now.Sub(b.aboveLowAt) >= resetTime:
		return false
	}
	hasBudget := b.peakUsed != 0
	return hasBudget || used >= storeHigh*limit
}

// recordPeak updates the ratio of the data to the space in use, if that space has reached a new peak.
func (b *storeBudget) recordPeak(s *store.Stats, hasGrown bool) {
	used, limit := float64(s.UsedBytes), float64(s.LimitBytes)
	switch {
	case used < storeHigh*limit:
		b.hasRecovered = true
	case b.hasRecovered && used >= storeTight*limit && !s.ReusesSpace:
		// The disk is filling up again although the caches keep to their budget. The data needs more
		// space than at the last peak, for example because newer values compress less.
		b.peakData = min(float64(s.Bytes), b.peakData*used/b.peakUsed)
		b.peakUsed = used
		b.hasRecovered = false
	}
	// Deletes can take new pages of memory too. That is no reason to evict until the data grows.
	if used > b.peakUsed && (!s.ReusesSpace || hasGrown || b.peakUsed == 0) {
		b.peakUsed = used
		b.peakData = max(b.peakData, float64(s.Bytes))
	}
}

// correctEstimate shrinks the budget if a disk stays full, and lets it grow if the store has space to spare.
func (b *storeBudget) correctEstimate(now time.Time, s *store.Stats, cacheBytes int64, diskFull bool) {
	used, limit := float64(s.UsedBytes), float64(s.LimitBytes)
	isStable := now.Sub(b.tightAt) >= stableTime && used < (storeHigh+growthMargin)*limit
	switch {
	case diskFull && cacheBytes > b.floor && b.floor > 0:
		b.peakData *= shrinkFactor
	case b.hasEvicted && isStable: // The estimate may include garbage.
		b.peakData *= growthFactor
	}
	b.adjustedAt = now
	b.hasEvicted = false
}

// computeOverBudget returns by how much the caches exceed the capacity that other data leaves.
func (b *storeBudget) computeOverBudget(capacity, others float64, cacheBytes int64, diskFull bool) int64 {
	if !diskFull {
		b.floor = 0
	}
	if others >= capacity { // The store would be full even without the caches.
		b.evicting = false
		return 0
	}
	// If other data alone exceeds storeLow, the caches keep half of the remaining space.
	allowed := int64(max(storeLow*capacity-others, (capacity-others)/2))
	if diskFull {
		if b.floor == 0 {
			b.floor = min(allowed, cacheBytes) / 2
		}
		allowed = max(allowed, b.floor)
	}
	// Eviction starts a margin above the allowed size, and continues down to that size.
	margin := min(int64(evictionStep*capacity), allowed/4)
	b.evicting = cacheBytes > allowed && (b.evicting || cacheBytes > allowed+margin)
	if !b.evicting {
		return 0
	}
	return cacheBytes - allowed
}
