package replica_test

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// barrierRecorder is a store that only records its barriers.
type barrierRecorder struct {
	store.Engine
	forced []bool
}

func (*barrierRecorder) Stats() store.Stats { return store.Stats{} }

func (*barrierRecorder) MinBallot(kv.Bucket) kv.Ballot { return 7 }

func (e *barrierRecorder) Barrier(w *store.Write) {
	e.forced = append(e.forced, w.ForceSync)
	w.Callback.WriteDone(w)
}

// A listing must not cost an fsync under a weak sync policy, but the confirmation of a purge must. So must that of a
// minimum ballot, even if an earlier purge has already raised it.
func TestConfirmationsOverrideTheSyncPolicy(t *testing.T) {
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	engine := new(barrierRecorder)
	local := replica.New(engine, 1, func() *topology.View { return &top.View })
	raise := func() error { return local.RaiseMinBallot(0, 7) }
	for _, await := range []func() error{local.AwaitWrites, local.Sync, raise} {
		if err := await(); err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(engine.forced, []bool{false, true, true}) {
		t.Errorf("the barriers forced an fsync: %v", engine.forced)
	}
}
