package node

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
	"unkai/internal/store"
	"unkai/internal/store/memory"
	"unkai/internal/test/peertest"
)

// closeTracker is a store that records whether it was closed.
type closeTracker struct {
	store.Engine
	closed atomic.Bool
}

func (c *closeTracker) Close() error {
	c.closed.Store(true)
	return c.Engine.Close()
}

// servingHook is a log handler that calls onServing at the last log message of the startup.
type servingHook struct {
	slog.Handler
	onServing func()
}

func (servingHook) Enabled(context.Context, slog.Level) bool { return true }

func (l servingHook) Handle(_ context.Context, r slog.Record) error {
	if r.Message == "serving" {
		l.onServing()
	}
	return nil
}

// A failure during startup stops the node only after all components are open, so that closing never
// races with opening.
func TestFailureDuringStartIsDeferred(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine := &closeTracker{}
		cfg := DefaultConfig()
		cfg.DataDir, cfg.Store, cfg.Buckets, cfg.Listen, cfg.HTTP = t.TempDir(), StoreMemory, 64, "", ""
		cfg.Network = func(id kv.NodeID) peer.Network { return peertest.New(peertest.Node{BootID: 1}, id) }
		cfg.Engine = engine
		cfg.Log = slog.New(servingHook{slog.DiscardHandler, func() {
			synctest.Wait() // Let any premature shutdown run
			if engine.closed.Load() {
				t.Error("the store was closed before the node had started")
			}
		}})
		var err error
		if engine.Engine, err = memory.Open(memory.Config{Buckets: cfg.Buckets, LimitBytes: cfg.MemoryBytes, Now: cfg.Now}); err != nil {
			t.Fatal(err)
		}
		n := newInstance(cfg, newCarryover())
		broken := errors.New("broken")
		n.process.Fail(broken)
		if err := n.process.Start(t.Context(), n.open); err != nil {
			t.Fatal(err)
		}
		<-n.process.Done()
		if err := n.process.Err(); !errors.Is(err, broken) || !engine.closed.Load() {
			t.Errorf("got error %v, want the injected failure and a closed store", err)
		}
	})
}
