package node

import (
	"crypto/rand"
	"errors"
	"sync/atomic"
	"time"

	"unkai/internal/security/audit"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// carryover holds what a node keeps from one instance to the next.
type carryover struct {
	loginKey string
	events   *audit.Log
	// hasRestoredFlag is Config.Restored of the first instance, and hasRestarted is true for later ones.
	hasRestoredFlag, hasRestarted bool
	// store and hints are set only if they are in memory.
	store, hints store.Engine
	hasStore     atomic.Bool
	// See watchHints.
	mustRebuildHints bool
	hintRestartAt    time.Time
}

func newCarryover() *carryover { return &carryover{loginKey: rand.Text()} }

func (c *carryover) openStore(cfg memory.Config) (store.Engine, error) {
	err := openOnce(&c.store, cfg)
	c.hasStore.Store(err == nil)
	return c.store, err
}

func (c *carryover) openHints(cfg memory.Config) (store.Engine, error) {
	err := openOnce(&c.hints, cfg)
	return borrowedEngine{c.hints}, err
}

func openOnce(engine *store.Engine, cfg memory.Config) error {
	if *engine != nil {
		return nil
	}
	opened, err := memory.Open(cfg)
	if err == nil {
		*engine = opened
	}
	return err
}

func (c *carryover) close() (err error) {
	for _, engine := range []store.Engine{c.store, c.hints} {
		if engine != nil {
			err = errors.Join(err, engine.Close())
		}
	}
	return err
}

// borrowedEngine is an engine that its user must not close.
type borrowedEngine struct{ store.Engine }

func (borrowedEngine) Close() error { return nil }
