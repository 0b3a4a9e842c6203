package node

import (
	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/eventual"
	"unkai/internal/datapath/replica"
	"unkai/internal/query/indexes"
	"unkai/internal/store"
	"unkai/internal/store/disk"
	"unkai/internal/store/memory"
)

func (n *instance) newEventual(p *components, minCounter uint64) *eventual.Coordinator {
	return eventual.New(eventual.Config{
		Self:            n.id,
		Local:           p.Replica,
		OpenHintStore:   n.openHints,
		MaxHintBytes:    n.hintLimit(),
		Topology:        n.members.View,
		Remote:          func(id unkai.NodeID) eventual.Peer { return n.remotes.Get(id) },
		Alive:           n.members.Network().IsAlive,
		Slow:            n.health.IsSlow,
		InHandover:      n.health.InHandover,
		RoundTrip:       n.members.Network().RoundTrip,
		Silence:         n.members.Network().Silence,
		OnNewerTopology: n.members.NotifyNewerTopology,
		Now:             n.process.clock.Earliest,
		WriteTime:       n.process.clock.Now,
		MaxValue:        n.cfg.MaxValue,
		Timeout:         n.cfg.RequestTimeout * 3 / 4,
		MinCounter:      minCounter,
		ReserveBallot:   p.Coordinator.ReserveBallot,
		IsStarting:      n.members.HasJustStarted,
		OnConflict:      p.KeyCounter.RecordConflict,
		Log:             n.cfg.Log,
	})
}

const (
	// Hints are limited to maxHintBytes. A memory store also limits them to 1/hintMemoryDivisor of
	// --memory, because they do not count toward that limit.
	maxHintBytes      = 1 << 30
	hintMemoryDivisor = 8
)

// hintLimit returns the maximum size in bytes of the hints that this node stores.
func (d *localData) hintLimit() int64 {
	if d.cfg.Store == StoreMemory && d.cfg.MemoryBytes > 0 {
		return min(maxHintBytes, d.cfg.MemoryBytes/hintMemoryDivisor)
	}
	return maxHintBytes
}

// openHints opens the store for hinted handoff, which is of the same kind as the main store.
func (d *localData) openHints() (store.Engine, error) {
	if d.cfg.OpenHints != nil {
		return d.cfg.OpenHints()
	}
	buckets := d.cluster.members.Topology().Buckets
	if d.cfg.Store == StoreMemory || d.cfg.Engine != nil {
		return d.carried.openHints(memory.Config{
			Buckets:    buckets,
			LimitBytes: max(memory.MinLimit, 2*d.hintLimit()),
			Now:        d.cfg.Now,
		})
	}
	policy, err := disk.ParseSyncPolicy(d.cfg.Sync)
	if err != nil {
		return nil, err
	}
	cfg := disk.Config{
		Dir:           d.dir.HintsPath(),
		SyncedFile:    d.dir.HintsSyncedPath(),
		Buckets:       buckets,
		Sync:          policy,
		CacheBytes:    hintCacheBytes,
		MemTableBytes: d.cfg.MemTableBytes,
		Log:           d.cfg.Log,
		OnFailure:     d.process.Fail,
		Now:           d.cfg.Now,
	}
	// Hints are only ever merged, so the readable ones are safe to deliver. Salvage keeps the rest.
	report, err := disk.Salvage(cfg)
	if err != nil {
		return nil, err
	}
	if report.Reason != "" {
		d.logSalvage(cfg.Dir, report)
	}
	return disk.Open(cfg)
}

const hintCacheBytes = 1 << 20

// replicateKeyFunc returns a function that makes all replicas of a key identical. The function
// returns the ballot promised for a strong key, and 0 for an always-writable key.
func replicateKeyFunc(p *components, top func() *topology.Topology) func([]byte) (unkai.Ballot, error) {
	return func(key []byte) (unkai.Ballot, error) {
		if top().IsEventual(key) {
			return 0, p.Eventual.EnsureReplicated([][]byte{key})
		}
		return p.Coordinator.EnsureKeyReplicated(key)
	}
}

// localBuckets is the local replica, extended to notify the eventual coordinator and the indexes of
// dropped buckets.
type localBuckets struct {
	*replica.Local
	eventual *eventual.Coordinator
	indexes  *indexes.Maintainer
}

func (h localBuckets) Drop(b unkai.Bucket) error {
	h.eventual.OnRecordsDropped(b)
	h.indexes.BeforeDrop(b)
	return h.Local.Drop(b)
}
