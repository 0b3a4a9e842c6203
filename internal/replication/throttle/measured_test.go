package throttle

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/activity"
)

// coordinates takes its time, and says itself why a Set did.
type coordinates struct{}

func (coordinates) Do(b *unkai.Batch) {
	time.Sleep(200 * time.Millisecond)
	b.Last = 7
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, unkai.Result{Status: unkai.OK, Noted: b.Ops[0].Kind == unkai.Set})
	}
}

// What took long is remembered once, also where the coordinator has not seen that.
func TestSlowBatchesAreRememberedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slow activity.SlowLog
		m := &MeasuredCoordinator{Coordinator: coordinates{}, Latencies: new(Latencies), OnOps: func([]unkai.Op) {}, SlowLog: &slow}
		for _, kind := range []unkai.Kind{unkai.Set, unkai.Get} {
			m.Do(&unkai.Batch{Ops: []unkai.Op{{Kind: kind, Key: []byte("k")}, {Kind: kind}}})
		}
		got := slow.Recent()
		if len(got) != 1 || got[0].Kind != "get" || got[0].Duration != 200 || got[0].Timings != (activity.Timings{Replicas: 200, LastNode: 7}) {
			t.Errorf("%+v", got)
		}
	})
}
