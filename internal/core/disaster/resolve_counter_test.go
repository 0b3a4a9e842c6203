package disaster_test

import (
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

// One survivor has a flushed counter. The other has missed the flush, and has incremented that counter since.
func TestMergeOmitsFlushedIncrements(t *testing.T) {
	const flushTime, lateSeat = 1_800_000_000_000, 2
	apply := func(r causal.Record, seat kv.Seat, millis int64, op kv.Op) causal.Record {
		clock := register.ClockCounter(flushTime + millis)
		env := causal.Env{
			Now: flushTime + millis, MaxValueLen: 100, Dot: kv.MakeBallot(clock, seat), Epoch: 1, Clock: clock,
		}
		out, _ := env.Apply(r, &op, nil)
		return out.Record
	}
	flushed := apply(causal.Record{}, 1, -3200, kv.Op{Kind: kv.Add, Value: []byte("0")})
	flushed = apply(flushed, 1, -1600, kv.Op{Kind: kv.Increment, Delta: 9})
	late := apply(flushed, lateSeat, 1600, kv.Op{Kind: kv.Increment, Delta: 5})
	flush := causal.Flush{Epoch: 2, Late: causal.LateWrites{After: flushTime, AnySeatFrom: 1}}
	b := disaster.Bucket{Copies: make([]disaster.Copy, 2)}
	for _, records := range [][]causal.Record{{flushed, late}, {late, flushed}} {
		merged := b.ResolveEventual(records, flush)
		if items := merged.Siblings(nil, flush); len(items) != 1 || string(items[0].Value) != "5" {
			t.Errorf("the counter is %+v, want 5", items)
		}
	}
}
