package node

import (
	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/eventual"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/store/disk"
	"unkai/internal/store/memory"
)

// newAlways makes the coordinator of always writable keys.
func (n *Node) newAlways(p *components, floor uint64) *eventual.Coordinator {
	return eventual.New(eventual.Config{
		Self: n.id, Local: p.Replica, OpenHintStore: n.openHints, MaxHintBytes: n.hintLimit(), Topology: n.members.Topology,
		Remote: func(id unkai.NodeID) eventual.Peer { return n.remotes.Get(id) },
		Alive:  n.members.Network().IsAlive, RoundTrip: n.members.RoundTripTime, OnNewerTopology: n.members.NotifyNewerTopology,
		Now: n.life.clock.Earliest, WriteTime: n.life.clock.Now, MaxValue: n.cfg.MaxValue,
		Timeout: n.cfg.RequestTimeout * 3 / 4, MinCounter: floor, ReserveBallot: p.Coordinator.ReserveBallot, OnConflict: p.KeyCounter.RecordConflict, Log: n.cfg.Log,
	})
}

const (
	// mostHints is how many bytes a node keeps for others, and hintShare by which part of
	// --memory that is bounded, too: it comes on top.
	mostHints = 1 << 30
	hintShare = 8
)

// hintLimit is how many bytes this node keeps for others.
func (n *Node) hintLimit() int64 {
	if n.cfg.Store == StoreMemory && n.cfg.MemoryBytes > 0 {
		return min(mostHints, n.cfg.MemoryBytes/hintShare)
	}
	return mostHints
}

// openHints opens what is kept for other nodes, beside the store and of its kind.
func (n *Node) openHints() (store.Engine, error) {
	if n.cfg.OpenHints != nil {
		return n.cfg.OpenHints()
	}
	buckets := n.members.Topology().Buckets
	if n.cfg.Store == StoreMemory || n.cfg.Engine != nil {
		return memory.Open(memory.Config{Buckets: buckets, LimitBytes: 2 * n.hintLimit(), Now: n.cfg.Now})
	}
	policy, err := disk.ParseSyncPolicy(n.cfg.Sync)
	if err != nil {
		return nil, err
	}
	return disk.Open(disk.Config{
		Dir: n.dir.HintsPath(), Buckets: buckets, Sync: policy, CacheBytes: hintCache, Log: n.cfg.Log, OnFailure: n.life.Fail, Now: n.cfg.Now,
	})
}

// hintCache is how many bytes of hints are kept in memory.
const hintCache = 1 << 20

// ensureKey has all replicas of a key hold the same, and tells which ballot was promised for
// that if it is a strong one.
func ensureKey(p *components, top func() *topology.Topology) func([]byte) (unkai.Ballot, error) {
	return func(key []byte) (unkai.Ballot, error) {
		if top().IsEventual(key) {
			return 0, p.Eventual.EnsureReplicated([][]byte{key})
		}
		return p.Coordinator.EnsureKeyReplicated(key)
	}
}

// held is what a node holds, also of always writable keys.
type held struct {
	*replica.Local
	always *eventual.Coordinator
}

// Drop forgets a bucket.
func (h held) Drop(b unkai.Bucket) error {
	h.always.OnRecordsDropped(b)
	return h.Local.Drop(b)
}
