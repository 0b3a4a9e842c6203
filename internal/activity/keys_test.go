package activity

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
)

// names are the keys of what was told, in order.
func names(all []HotKey) (out []string) {
	for _, k := range all {
		out = append(out, string(k.Key))
	}
	return out
}

// ask asks for keys by batches, each key so many times.
func ask(k *KeyTracker, times map[string]int) {
	for key, n := range times {
		for range n {
			k.RecordOps([]unkai.Op{{Key: []byte(key)}})
		}
	}
}

// While there are few operations all are counted.
func TestFewOperationsAreCountedExactly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var k KeyTracker
		if got := k.Hottest(); got == nil || len(got) != 0 {
			t.Errorf("%v at first", got)
		}
		ask(&k, map[string]int{"a": 20, "b": 40, "c": few - 1})
		k.RecordRead([]byte("b"))
		time.Sleep(2 * time.Second)
		if got := k.Hottest(); fmt.Sprint(names(got)) != "[b a]" || got[0].Rate != 20.5 || got[1].Rate != 10 {
			t.Errorf("%s", fmt.Sprint(got))
		}
		time.Sleep(window)
		ask(&k, map[string]int{"a": 100})
		if got := k.Hottest(); fmt.Sprint(names(got)) != "[a b]" || got[0].Rate != 10 {
			t.Errorf("a window later: %v", got)
		}
		time.Sleep(2 * window)
		if got := k.Hottest(); len(got) != 0 {
			t.Errorf("%v, long after", got)
		}
	})
}

// Among many keys of which each is asked for now and then, the hot ones are found, and how hot
// they are; no other one is taken for hot. Meanwhile few operations are looked at.
func TestHotKeysAreFoundAmongMany(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var k KeyTracker
		const operations, batch = 1 << 20, 16
		for i := range operations / batch {
			ops := make([]unkai.Op, batch)
			for j := range ops {
				ops[j].Key = fmt.Appendf(nil, "key:%d", rand.IntN(1e6))
			}
			ops[0].Key = []byte("hottest")
			if i%2 == 0 {
				ops[7].Key = []byte("hot")
			}
			k.RecordOps(ops)
		}
		time.Sleep(time.Second)
		got := k.Hottest()
		if fmt.Sprint(names(got)) != "[hottest hot]" {
			t.Fatalf("%s", fmt.Sprint(names(got)))
		}
		for i, want := range []float64{operations / 16, operations / 32} {
			if got[i].Rate < want/2 || got[i].Rate > want*2 {
				t.Errorf("%s: %.0f operations a second, want about %.0f", got[i].Key, got[i].Rate, want)
			}
		}
		if k.now.samples > 16*enough || len(k.now.counters) != maxCounters {
			t.Errorf("%d samples, %d counters", k.now.samples, len(k.now.counters))
		}
		time.Sleep(window)
		k.Hottest()
		if skip := k.skip.Load() + 1; operations/skip > enough || operations/skip < enough/2 {
			t.Errorf("then one of %d operations is looked at", skip)
		}
	})
}

// BenchmarkRan is what counting costs a batch.
func BenchmarkRan(b *testing.B) {
	for _, batch := range []int{1, 16} {
		b.Run(fmt.Sprint(batch), func(b *testing.B) {
			var k KeyTracker
			ops := make([]unkai.Op, batch)
			for i := range ops {
				ops[i].Key = fmt.Appendf(nil, "key:%d", i)
			}
			b.ReportAllocs()
			b.RunParallel(func(p *testing.PB) {
				for p.Next() {
					k.RecordOps(ops)
				}
			})
		})
	}
}
