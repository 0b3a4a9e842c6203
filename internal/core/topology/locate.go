package topology

import (
	"unkai"
	"unkai/internal/core/invariants"
)

// Place describes where and how a topology stores a key.
type Place struct {
	Route      *Route
	Namespace  *Namespace // Nil if the key has none
	Bucket     unkai.Bucket
	IsEventual bool
}

// Locate returns the place of op's key. It hashes the key and searches the namespaces once per
// operation and topology, and keeps the result in op.Placement.
func (t *Topology) Locate(op *unkai.Op) Place { return t.LocateKey(op.Key, &op.Placement) }

// LocateKey is Locate for a caller that outlives the operation.
func (t *Topology) LocateKey(key []byte, cache *unkai.Placement) (p Place) {
	if cache.Epoch != t.Epoch {
		*cache = t.lookUpKey(key)
	} else if invariants.Enabled && *cache != t.lookUpKey(key) {
		invariants.Fail("key %q has the placement of another key", key)
	}
	p.Bucket = t.Space().Bucket(cache.Hash)
	p.Route = t.routes[p.Bucket]
	if cache.Namespace > 0 {
		p.Namespace = &t.Namespaces[cache.Namespace-1]
		p.IsEventual = t.Mode(p.Namespace) == Eventual
	}
	return p
}

func (t *Topology) lookUpKey(key []byte) unkai.Placement {
	return unkai.Placement{Epoch: t.Epoch, Namespace: uint32(t.NamespaceNumber(key)), Hash: t.Space().Hash(key)}
}

// IsLocal reports whether the key is served in the zone of each client. Such a key has one coordinator
// per zone, and its home zone has no effect.
func (p Place) IsLocal() bool { return p.Namespace != nil && p.Namespace.Local }
