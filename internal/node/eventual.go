package node

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/eventual"
	"unkai/internal/datapath/replica"
	"unkai/internal/query/indexes"
)

// This file connects the coordinator of always-writable keys (package eventual) to the node. It also has
// the adapters through which repair and migration treat both consistency modes alike.

// newEventual creates the coordinator of always-writable keys. The node has used no ballot counter above minCounter.
func (n *instance) newEventual(p *components, minCounter uint64) *eventual.Coordinator {
	return eventual.New(eventual.Config{
		Self:            n.id,
		Local:           p.Replica,
		StoredSize:      n.storedSizeFunc(p.Replica),
		OpenHintStore:   n.data.openHints,
		MaxHintBytes:    n.data.hintLimit(),
		Topology:        n.members.View,
		Remote:          func(id kv.NodeID) eventual.Peer { return n.remotes.Get(id) },
		Peers:           n.health.Peers,
		SlowDisruptions: n.health.Disruptions,
		RoundTrip:       n.members.Network().RoundTrip,
		Silence:         n.members.Network().Silence,
		OnNewerTopology: n.members.NotifyNewerTopology,
		Now:             n.process.clock.Earliest, // A lower bound, so that no item expires early
		WriteTime:       n.process.clock.Now,      // The best estimate, which orders siblings
		MaxValue:        n.cfg.MaxValue,
		Timeout:         n.cfg.RequestTimeout * 3 / 4, // Shorter than the calling router's timeout
		MinCounter:      minCounter,
		ReserveBallot:   p.Coordinator.ReserveBallot,
		IsStarting:      n.members.HasJustStarted,
		OnConflict:      p.KeyCounter.RecordConflict,
		Rand:            n.cfg.Rand,
		Log:             n.cfg.Log,
		Retries:         &n.retries,
	})
}

// replicateKeyFunc returns a function that stores a strong key's chosen value on a quorum, or makes an
// always-writable key identical on the reachable replicas. The function returns the ballot promised for a strong
// key, and 0 for an always-writable key.
func replicateKeyFunc(p *components, top func() *topology.View) func([]byte) (kv.Ballot, error) {
	return func(key []byte) (kv.Ballot, error) {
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

func (h localBuckets) Drop(b kv.Bucket, changed kv.Epoch) error {
	h.eventual.OnRecordsDropped(b)
	h.indexes.BeforeDrop(b)
	return h.Local.Drop(b, changed)
}
