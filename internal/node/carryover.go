package node

import (
	"crypto/rand"
	"errors"
	"iter"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"

	"unkai/internal/security/audit"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// carryover holds what a node keeps from one instance to the next. The supervisor owns the carryover, and only one
// instance uses it at a time.
type carryover struct {
	loginKey string     // The password in the data directory's login file
	events   *audit.Log // Nil until the first instance creates it

	hasRestoredFlag bool // The first instance had Config.Restored, which declares the data directory a snapshot
	hasRestarted    bool // The current instance is not the first

	// store and hints are set only if they are in memory, where closing them would lose their records.
	store, hints store.Engine
	hasStore     atomic.Bool // store is open, and localData.closeEngine must leave it open

	// mustRebuildHints tells the next instance that the hint store on disk has corrupt records.
	mustRebuildHints bool
	hintRestartAt    time.Time // The last restart for that reason
}

func newCarryover() *carryover { return &carryover{loginKey: rand.Text()} }

func (c *carryover) openStore(cfg memory.Config) (store.Engine, error) {
	err := openOnce(&c.store, cfg)
	c.hasStore.Store(err == nil)
	return c.store, err
}

// listRecords yields the readable records of the memory store.
func (c *carryover) listRecords(buckets int) iter.Seq[store.Entry] {
	return func(yield func(store.Entry) bool) {
		for b := range buckets {
			for e, err := range c.store.Scan(kv.Bucket(b)) {
				if err == nil && !yield(e) {
					return
				}
			}
		}
	}
}

// dropStore discards the memory store, if there is one.
func (c *carryover) dropStore() error {
	engine := c.store
	c.store = nil
	c.hasStore.Store(false)
	if engine == nil {
		return nil
	}
	return engine.Close()
}

// openHints returns the memory store for hints.
func (c *carryover) openHints(cfg memory.Config) (store.Engine, error) {
	err := openOnce(&c.hints, cfg)
	return borrowedEngine{c.hints}, err
}

// openOnce opens a memory store into *engine, unless an earlier instance has done so.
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
