package limits

import (
	"testing"
	"time"

	"unkai/internal/store"
)

// laggingDisk is a store whose space in use does not fall after deletes.
type laggingDisk struct {
	budget        storeBudget
	now           time.Time
	stats         store.Stats
	others, cache int64
}

// run evicts what the budget asks for, during the given time.
func (d *laggingDisk) run(duration time.Duration, eachSample func()) {
	for end := d.now.Add(duration); d.now.Before(end); d.now = d.now.Add(pollInterval) {
		d.stats.Bytes = d.others + d.cache
		d.cache -= d.budget.computeExcess(d.now, &d.stats, d.cache)
		if eachSample != nil {
			eachSample()
		}
	}
}

func TestStoreBudget(t *testing.T) {
	for name, c := range map[string]struct {
		stats              store.Stats
		others, cache      int64
		minCache, maxCache int64
	}{
		"enough space":           {store.Stats{UsedBytes: 890, LimitBytes: 1000}, 0, 800, 800, 800},
		"no limit":               {store.Stats{UsedBytes: 890}, 0, 800, 800, 800},
		"space lags":             {store.Stats{UsedBytes: 910, LimitBytes: 1000}, 100, 700, 590, 610},
		"stays full":             {store.Stats{UsedBytes: 1010, LimitBytes: 1000, Full: true}, 100, 800, 300, 400},
		"others nearly fill it":  {store.Stats{UsedBytes: 990, LimitBytes: 1000}, 920, 70, 39, 41},
		"others fill it":         {store.Stats{UsedBytes: 1100, LimitBytes: 1000, Full: true}, 1050, 50, 50, 50},
		"another program did":    {store.Stats{UsedBytes: 200, Full: true}, 50, 150, 150, 150},
		"memory with free slots": {store.Stats{UsedBytes: 995, LimitBytes: 1000, Full: true, ReusesSpace: true}, 100, 800, 610, 630},
	} {
		const scale = 1 << 20
		c.stats.UsedBytes, c.stats.LimitBytes = c.stats.UsedBytes*scale, c.stats.LimitBytes*scale
		d := laggingDisk{stats: c.stats, others: c.others * scale, cache: c.cache * scale}
		if d.run(time.Hour, nil); d.cache < c.minCache*scale || d.cache > c.maxCache*scale {
			t.Errorf("%s: the cache keeps %d, want %d to %d", name, d.cache/scale, c.minCache, c.maxCache)
		}
	}
}

// Another program takes all the space that eviction frees.
func TestBudgetKeepsPartOfCacheOnFullDisk(t *testing.T) {
	d := laggingDisk{cache: 1e9, stats: store.Stats{UsedBytes: 1e9, LimitBytes: 0.99e9, Full: true}}
	d.run(time.Hour, func() { d.stats.UsedBytes, d.stats.LimitBytes = d.cache, d.cache-1e7 })
	if d.cache < 0.35e9 || d.cache > 0.8e9 {
		t.Errorf("the cache keeps %d bytes", d.cache)
	}
}

// After a compaction has filled the disk, the cache does not return to its old size at once.
func TestBudgetRemembersAPeak(t *testing.T) {
	d := laggingDisk{cache: 0.8e9, stats: store.Stats{UsedBytes: 1e9, LimitBytes: 1e9}}
	d.run(time.Second, nil)
	refill := func() { d.stats.UsedBytes, d.cache = d.cache, d.cache+1e6 }
	if d.run(30*time.Second, refill); d.cache > 0.66e9 {
		t.Errorf("the cache has %d bytes soon after the peak", d.cache)
	}
	if d.run(time.Hour, refill); d.cache < 0.79e9 || d.cache > 0.95e9 {
		t.Errorf("the cache has %d bytes an hour later", d.cache)
	}
}

// Cached pages compress to a quarter, and the other data does not compress. The cache must shrink
// before the disk rejects writes of the other data.
func TestBudgetFollowsCompressionRatio(t *testing.T) {
	d := laggingDisk{cache: 3.2e9, others: 0.1e9, stats: store.Stats{UsedBytes: 0.9e9, LimitBytes: 1e9}}
	d.run(7*time.Minute, func() {
		d.others, d.cache = d.others+0.18e6, d.cache+1e6
		if d.stats.UsedBytes = d.others + d.cache/4; d.stats.UsedBytes >= d.stats.LimitBytes {
			t.Fatalf("the disk is full, and the cache still uses %d bytes of it", d.cache/4)
		}
	})
	if d.cache < 0.1e9 {
		t.Errorf("the cache keeps only %d bytes beside %d of other data", d.cache, d.others)
	}
}

func TestBudgetEvictsMoreAfterMemoryRejectsAWrite(t *testing.T) {
	d := laggingDisk{cache: 1e9, stats: store.Stats{UsedBytes: 1e9, LimitBytes: 1e9, Full: true, ReusesSpace: true}}
	d.run(time.Minute, nil)
	before := d.cache
	d.stats.Rejected++
	if d.run(time.Minute, nil); before-d.cache != 1e7 {
		t.Errorf("evicted %d bytes, want one step", before-d.cache)
	}
}

// Purging tombstones shrinks hash tables, and the smaller tables can need new pages.
func TestBudgetIgnoresMemoryPeakWithoutWrites(t *testing.T) {
	d := laggingDisk{cache: 0.8e9, stats: store.Stats{UsedBytes: 0.95e9, LimitBytes: 1e9, ReusesSpace: true}}
	d.run(time.Second, nil)
	before := d.cache
	d.stats.UsedBytes = 0.99e9
	if d.run(time.Minute, nil); d.cache != before {
		t.Errorf("evicted %d bytes without a write", before-d.cache)
	}
	d.cache++
	if d.run(time.Second, nil); d.cache >= before {
		t.Error("the budget still ignores the peak after a write")
	}
}
