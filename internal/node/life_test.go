package node

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"unkai"
	"unkai/internal/peer"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// nobody is the network of a node that has no other.
type nobody struct{ peer.Network }

func (nobody) Handle(peer.Kind, peer.Handler) {}
func (nobody) IsAlive(unkai.NodeID) bool      { return false }
func (nobody) BootID(unkai.NodeID) uint64     { return 1 }
func (nobody) SetAddr(unkai.NodeID, string)   {}

// closing is a store that knows whether it is closed.
type closing struct {
	store.Engine
	closed atomic.Bool
}

func (c *closing) Close() error {
	c.closed.Store(true)
	return c.Engine.Close()
}

// atLast hears the last thing that a node says when it starts.
type atLast struct {
	slog.Handler
	then func()
}

func (atLast) Enabled(context.Context, slog.Level) bool { return true }

func (l atLast) Handle(_ context.Context, r slog.Record) error {
	if r.Message == "serving" {
		l.then()
	}
	return nil
}

// What fails while a node starts stops it when all parts are open: nothing is closed while
// it is being opened.
func TestAPartFailsDuringTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine := &closing{}
		cfg := DefaultConfig()
		cfg.DataDir, cfg.Store, cfg.Buckets, cfg.Listen, cfg.HTTP = t.TempDir(), StoreMemory, 64, "", ""
		cfg.Network = func(unkai.NodeID) peer.Network { return nobody{} }
		cfg.Engine = engine
		cfg.Log = slog.New(atLast{slog.DiscardHandler, func() {
			synctest.Wait() // as long as anybody does anything
			if engine.closed.Load() {
				t.Error("the store was closed before the node had started")
			}
		}})
		var err error
		if engine.Engine, err = memory.Open(memory.Config{Buckets: cfg.Buckets, LimitBytes: cfg.MemoryBytes, Now: cfg.Now}); err != nil {
			t.Fatal(err)
		}
		n := newNode(cfg)
		broken := errors.New("broken")
		n.life.Fail(broken)
		if err := n.life.Start(t.Context(), n.open); err != nil {
			t.Fatal(err)
		}
		<-n.Done()
		if err := n.Err(); !errors.Is(err, broken) || !engine.closed.Load() {
			t.Errorf("it stopped for another reason: %v", err)
		}
	})
}
