package topology

import (
	"unkai"
	"unkai/internal/core/invariants"
	"unkai/internal/core/ring"
)

// View is the read-only part of a sealed Topology that the data path uses. It locates keys and decides
// which records are visible.
type View struct {
	Epoch     unkai.Epoch `json:"epoch"`
	ClusterID uint64      `json:"cluster"` // Also the seed of the key hash
	Buckets   int         `json:"buckets"`
	Recovery  Recovery    `json:"recovery,omitzero"`
	DataLoss  DataLoss    `json:"data_loss,omitzero"`
	NodeTable
	NamespaceTable
	FlushTable
	Features

	routes []*Route // Indexed by bucket; set by Seal
	digest uint64   // Set by Seal
}

// Space returns the cluster's hash space.
func (v *View) Space() ring.Space { return ring.NewSpace(v.ClusterID, v.Buckets) }

// Place describes where and how a topology stores a key.
type Place struct {
	Route      *Route
	Namespace  *Namespace // Nil if the key has none
	Bucket     unkai.Bucket
	IsEventual bool
}

// Locate returns the place of op's key. It hashes the key and searches the namespaces once per
// operation and topology, and keeps the result in op.Placement.
func (v *View) Locate(op *unkai.Op) Place { return v.LocateKey(op.Key, &op.Placement) }

// LocateKey is Locate for a caller that outlives the operation.
func (v *View) LocateKey(key []byte, cache *unkai.Placement) (p Place) {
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

func (v *View) lookUpKey(key []byte) unkai.Placement {
	return unkai.Placement{Epoch: v.Epoch, Namespace: uint32(v.NamespaceNumber(key)), Hash: v.Space().Hash(key)}
}

// IsLocal reports whether the key is served in the zone of each client. Such a key has one coordinator
// per zone, and its home zone has no effect.
func (p Place) IsLocal() bool { return p.Namespace != nil && p.Namespace.Local }
