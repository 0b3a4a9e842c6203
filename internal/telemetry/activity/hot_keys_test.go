package activity

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
)

func keyNames(all []HotKey) (out []string) {
	for _, k := range all {
		out = append(out, string(k.Key))
	}
	return out
}

// recordKeys records each key the given number of times.
func recordKeys(k *KeyTracker, times map[string]int) {
	for key, n := range times {
		for range n {
			k.RecordOps([]kv.Op{{Key: []byte(key)}}, make([]kv.Result, 1))
		}
	}
}

func TestFewOperationsAreCountedExactly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var k KeyTracker
		if got := k.Hottest(); got == nil || len(got) != 0 {
			t.Errorf("got %v, want an empty non-nil list", got)
		}
		recordKeys(&k, map[string]int{"a": 20, "b": 40, "c": minKeySamples - 1})
		k.RecordRead([]byte("b"))
		time.Sleep(2 * time.Second)
		if got := k.Hottest(); fmt.Sprint(keyNames(got)) != "[b a]" || got[0].Rate != 20.5 || got[1].Rate != 10 {
			t.Errorf("%s", fmt.Sprint(got))
		}
		time.Sleep(window)
		recordKeys(&k, map[string]int{"a": 100})
		if got := k.Hottest(); fmt.Sprint(keyNames(got)) != "[a b]" || got[0].Rate != 10 {
			t.Errorf("a window later: %v", got)
		}
		time.Sleep(2 * window)
		if got := k.Hottest(); len(got) != 0 {
			t.Errorf("got %v after two windows, want none", got)
		}
	})
}

func TestConflictsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var k KeyTracker
		key := []byte("a")
		for range 10 {
			k.RecordOps([]kv.Op{{Key: key, Kind: kv.Set}}, []kv.Result{{Status: kv.Exists}})
			k.RecordOps([]kv.Op{{Key: key, Kind: kv.Program}}, []kv.Result{{Status: kv.OK, Number: 2}})
			k.RecordOps([]kv.Op{{Key: key, Kind: kv.Increment}}, []kv.Result{{Status: kv.OK, Number: 9}})
		}
		time.Sleep(2 * time.Second)
		if got := k.Hottest(); len(got) != 1 || got[0].ConflictRate != 15 {
			t.Errorf("got %+v, want 15 conflicts per second", got)
		}
	})
}

// Among many cold keys, the tracker finds exactly the hot ones and their rates from a small sample.
func TestHotKeysAreFoundAmongMany(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var k KeyTracker
		const operations, batch = 1 << 20, 16
		for i := range operations / batch {
			ops := make([]kv.Op, batch)
			for j := range ops {
				ops[j].Key = fmt.Appendf(nil, "key:%d", rand.IntN(1e6))
			}
			ops[0].Key = []byte("hottest")
			if i%2 == 0 {
				ops[7].Key = []byte("hot")
			}
			k.RecordOps(ops, make([]kv.Result, batch))
		}
		time.Sleep(time.Second)
		got := k.Hottest()
		if fmt.Sprint(keyNames(got)) != "[hottest hot]" {
			t.Fatalf("%s", fmt.Sprint(keyNames(got)))
		}
		for i, want := range []float64{operations / 16, operations / 32} {
			if got[i].Rate < want/2 || got[i].Rate > want*2 {
				t.Errorf("%s: %.0f operations a second, want about %.0f", got[i].Key, got[i].Rate, want)
			}
		}
		if k.current.samples > 16*targetSamples || len(k.current.counters) != maxCounters {
			t.Errorf("%d samples, %d counters", k.current.samples, len(k.current.counters))
		}
		time.Sleep(window)
		k.Hottest()
		if interval := k.sampleMask.Load() + 1; operations/interval > targetSamples || operations/interval < targetSamples/2 {
			t.Errorf("the next window samples one in %d operations", interval)
		}
	})
}

func BenchmarkRecordOps(b *testing.B) {
	for _, batch := range []int{1, 16} {
		b.Run(fmt.Sprint(batch), func(b *testing.B) {
			var k KeyTracker
			ops := make([]kv.Op, batch)
			for i := range ops {
				ops[i].Key = fmt.Appendf(nil, "key:%d", i)
			}
			results := make([]kv.Result, batch)
			b.ReportAllocs()
			b.RunParallel(func(p *testing.PB) {
				for p.Next() {
					k.RecordOps(ops, results)
				}
			})
		})
	}
}
