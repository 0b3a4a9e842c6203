// Package managertest opens a manager.Manager for tests that need only a part of its configuration.
package managertest

import (
	"math/rand/v2"

	"unkai/internal/cluster/manager"
	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// Open is like manager.Open, but supplies the callbacks that cfg omits.
func Open(cfg manager.Config, initial func() (topology.Topology, error)) (*manager.Manager, error) {
	if cfg.Earliest == nil {
		cfg.Earliest = cfg.Now
	}
	if cfg.PredictLateWrites == nil {
		cfg.PredictLateWrites = func(*topology.Topology) causal.LateWrites { return causal.LateWrites{} }
	}
	if cfg.OnUnsavedTopology == nil {
		cfg.OnUnsavedTopology = func(kv.Epoch, error, func() error) {}
	}
	if cfg.OnUnsavedVote == nil {
		cfg.OnUnsavedVote = func(error, func() error) {}
	}
	if cfg.Rand == nil {
		cfg.Rand = rand.Uint64
	}
	return manager.Open(cfg, initial)
}
