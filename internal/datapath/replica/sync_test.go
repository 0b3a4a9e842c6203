package replica_test

import (
	"testing"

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

func (e *barrierRecorder) Barrier(w *store.Write) {
	e.forced = append(e.forced, w.ForceSync)
	w.Callback.WriteDone(w)
}

// A listing must not cost an fsync under a weak sync policy, but the confirmation of a purge must.
func TestOnlySyncOverridesThePolicy(t *testing.T) {
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	engine := new(barrierRecorder)
	local := replica.New(engine, 1, func() *topology.View { return &top.View })
	for _, await := range []func() error{local.Sync, local.AwaitWrites} {
		if err := await(); err != nil {
			t.Fatal(err)
		}
	}
	if !engine.forced[0] || engine.forced[1] {
		t.Errorf("Sync and AwaitWrites forced an fsync: %v", engine.forced)
	}
}
