package node

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
	"unkai/internal/telemetry/activity"
	"unkai/internal/test/frontendtest"
)

// failDeletes is a handler that fails deletes and accepts all other operations.
type failDeletes struct{}

func (failDeletes) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		r := kv.Result{Status: kv.OK}
		if b.Ops[len(b.Results)].Kind == kv.Delete {
			r = kv.Result{Status: kv.Failed, Err: errors.New("no")}
		}
		b.Results = append(b.Results, r)
	}
}

// Each sample holds the counts and latencies since the previous sample.
func TestSamplerRecordsDeltas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &components{Frontend: frontendtest.New(frontend.Config{
			Handler: failDeletes{}, Now: func() int64 { return 0 },
		})}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go p.runSampler(ctx, func() int64 { return time.Now().UnixMilli() }, func(int64) {})
		do := func(times int, kind kv.Kind) {
			for range times {
				x := p.Frontend.NewSession()
				x.Do(&kv.Op{Kind: kind, Key: []byte("k")})
				x.Close()
			}
		}
		time.Sleep(time.Second)
		do(3, kv.Get)
		do(2, kv.Set)
		do(1, kv.Delete)
		b := p.Latencies.Start(true)
		time.Sleep(20 * time.Millisecond)
		p.Latencies.End(b)
		time.Sleep(activity.SampleSeconds * time.Second)
		do(7, kv.Get)
		time.Sleep(activity.SampleSeconds * time.Second)
		got := p.History.All()
		if len(got.Samples) != 2 || got.EndedAt != time.Now().Add(-1020*time.Millisecond).UnixMilli() {
			t.Fatalf("%+v", got)
		}
		first, second := got.Samples[0], got.Samples[1]
		if p99 := first[4]; first != (activity.Sample{3, 3, 1, 0, p99}) || p99 < 17500 || p99 > 22500 {
			t.Errorf("first %v", first)
		}
		if second != (activity.Sample{7}) {
			t.Errorf("second %v", second)
		}
	})
}
