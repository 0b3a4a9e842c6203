package limits

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

type fixedStatsStore struct {
	store.Engine
	stats store.Stats
}

func (s fixedStatsStore) Stats() store.Stats { return s.stats }

type acceptingCoordinator struct{}

func (acceptingCoordinator) Do(b *kv.Batch) {
	b.Results = append(b.Results, kv.Result{Status: kv.OK})
}

// newCacheLimiter returns a limiter with the cache namespace "cache:" that has sampled its store once.
func newCacheLimiter(t *testing.T, stats store.Stats) *Limiter {
	l := New(Config{
		Self: 1, Topology: newCacheTopology(t, nil), Engine: fixedStatsStore{stats: stats},
		NamespaceBytes: func([]byte) replica.LocalBytes { return replica.LocalBytes{} },
	})
	l.runPass(l.currentPlan())
	return l
}

func TestNearlyFullDiskSlowsOnlyCacheWrites(t *testing.T) {
	nearlyFull := store.Stats{UsedBytes: 92e6, LimitBytes: 100e6} // Allows 1 MB per second
	for name, c := range map[string]struct {
		stats store.Stats
		key   string
		want  time.Duration
	}{
		"cache":           {nearlyFull, "cache:", 900 * time.Millisecond},
		"other namespace": {nearlyFull, "other:", 0},
		"enough space":    {store.Stats{UsedBytes: 70e6, LimitBytes: 100e6}, "cache:", 0},
		"memory":          {store.Stats{UsedBytes: 92e6, LimitBytes: 100e6, ReusesSpace: true}, "cache:", 0},
		"no space":        {store.Stats{UsedBytes: 100e6, LimitBytes: 100e6}, "cache:", 9 * maxWait},
		"full":            {store.Stats{UsedBytes: 101e6, LimitBytes: 100e6, Full: true}, "cache:", 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newCacheLimiter(t, c.stats)
			start := time.Now()
			for range 10 {
				l.Wrap(acceptingCoordinator{}).Do(&kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: []byte(c.key), Value: make([]byte, 1e5-len(c.key))}}})
			}
			if got := time.Since(start).Round(time.Millisecond); got != c.want {
				t.Errorf("%s: ten writes took %v, want %v", name, got, c.want)
			}
		})
	}
}

// growingCoordinator runs programs that each add 100 kB.
type growingCoordinator struct{}

func (growingCoordinator) Do(b *kv.Batch) {
	b.Results = append(b.Results, kv.Result{Status: kv.OK, Size: 1e5})
}

func TestShortProgramIsChargedForItsGrowth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newCacheLimiter(t, store.Stats{UsedBytes: 92e6, LimitBytes: 100e6}) // Allows 1 MB per second
		start := time.Now()
		for range 10 {
			l.Wrap(growingCoordinator{}).Do(&kv.Batch{Ops: []kv.Op{{Kind: kv.Program, Key: []byte("cache:")}}})
		}
		if got, want := time.Since(start).Round(time.Millisecond), 900*time.Millisecond; got != want {
			t.Errorf("ten programs took %v, want %v", got, want)
		}
	})
}

// A nearly full store runs a pipeline in parts, each of which ends before a key repeats.
func TestPipelineIsChargedOnceForEachWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newCacheLimiter(t, store.Stats{UsedBytes: 97e6, LimitBytes: 100e6}) // Allows 375 kB per second
		const key, size = "cache:", 3750
		var b kv.Batch
		for range 11 {
			*b.Add() = kv.Op{Kind: kv.Set, Key: []byte(key), Value: make([]byte, size-len(key))}
		}
		start := time.Now()
		l.Wrap(acceptingCoordinator{}).Do(&b)
		if got, want := time.Since(start).Round(time.Millisecond), 100*time.Millisecond; got != want {
			t.Errorf("the pipeline took %v, want %v", got, want)
		}
	})
}
