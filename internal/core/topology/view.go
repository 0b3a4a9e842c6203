package topology

import (
	"unkai/internal/core/invariants"
	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
)

// View is the read-only part of a sealed Topology that the data path uses. It locates keys and decides
// which records are visible: a flush hides older records without deleting them (FlushTable.IsFlushed).
type View struct {
	Epoch     kv.Epoch `json:"epoch"`   // The topology's version, from 1 on
	ClusterID uint64   `json:"cluster"` // Also the seed of the key hash
	Buckets   int      `json:"buckets"`
	Recovery  Recovery `json:"recovery,omitzero"`  // The last recovery from a permanently lost quorum, if any
	DataLoss  DataLoss `json:"data_loss,omitzero"` // The buckets in which an operator has accepted a loss
	// HomeNode coordinates the strong keys that it stores and that have no home zone (HomeOf). It is 0 if there is
	// none, and it may have left the cluster. Package homing sets it.
	HomeNode kv.NodeID `json:"home_node,omitempty"`

	NodeTable      // The members
	NamespaceTable // The settings of key prefixes
	FlushTable     // The past and the scheduled flushes
	Features       // The formats that all nodes understand

	routes []*Route // Indexed by bucket; set by Seal
	digest uint64   // A checksum of the entire topology, with which nodes compare their copies; set by Seal
}

// Space returns the cluster's hash space.
func (v *View) Space() ring.Space { return ring.NewSpace(v.ClusterID, v.Buckets) }

// Place describes where and how a topology stores a key.
type Place struct {
	Route      *Route
	Namespace  *Namespace // Nil if the key has none
	Bucket     kv.Bucket
	IsEventual bool
}

// Locate returns the place of op's key. It hashes the key and searches the namespaces once per
// operation and topology, and keeps the result in op.Placement.
func (v *View) Locate(op *kv.Op) Place { return v.LocateKey(op.Key, &op.Placement) }

// LocateKey is Locate for a caller that has no operation, or that keeps the result for longer than one.
// cache must be zero, or come from an earlier call with the same key. No view has epoch 0, so a zero
// cache is never used.
func (v *View) LocateKey(key []byte, cache *kv.Placement) (p Place) {
	if cache.Epoch != v.Epoch {
		*cache = v.lookUpKey(key)
	} else if invariants.Enabled && *cache != v.lookUpKey(key) {
		invariants.Fail("key %q has the placement of another key", key)
	}
	p.Bucket = v.Space().Bucket(cache.Hash)
	p.Route = v.routes[p.Bucket]
	if cache.Namespace > 0 {
		p.Namespace = &v.Namespaces[cache.Namespace-1]
		p.IsEventual = v.Mode(p.Namespace) == Eventual
	}
	return p
}

func (v *View) lookUpKey(key []byte) kv.Placement {
	return kv.Placement{Epoch: v.Epoch, Namespace: uint32(v.NamespaceNumber(key)), Hash: v.Space().Hash(key)}
}

// IsLocal reports whether the key is served in the zone of each client. Such a key has one coordinator
// per zone. Any other key has a single coordinator, preferably at its [Home].
func (p Place) IsLocal() bool { return p.Namespace != nil && p.Namespace.Local }
