// Package topologytest builds the topologies of tests. It panics on an error, which is a mistake in the test.
package topologytest

import (
	"cmp"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// Shape describes a cluster. A zero field gets its default.
type Shape struct {
	ClusterID uint64 // Seeds the hashes of keys; the default is 42
	Buckets   int    // The default is 16
	N, R, W   int    // The default N is 3, and the default quorums are majorities
	// Nodes is the number of members, whose IDs start at 1. The default is N.
	Nodes int
	// Attached is the number of members that store data, from node 1 on. The default is all.
	Attached int
	Zones    []string // Of the first nodes
}

// New returns the sealed topology of a cluster in which no bucket migrates.
func New(s Shape) *topology.Topology {
	n := cmp.Or(s.N, 3)
	size := cmp.Or(s.Nodes, n)
	nodes := make([]topology.Node, size)
	for i := range nodes {
		nodes[i] = topology.Node{ID: kv.NodeID(i + 1), Weight: 1}
		if i < len(s.Zones) {
			nodes[i].Zone = s.Zones[i]
		}
	}
	r, w := cmp.Or(s.R, n/2+1), cmp.Or(s.W, n/2+1)
	top := Seal(topology.New(cmp.Or(s.ClusterID, 42), cmp.Or(s.Buckets, 16), n, r, w, nodes[0]), nil)
	for _, node := range nodes[1:] {
		top = Seal(top.Join(node))
	}
	attached := top.NodeIDs()[1:cmp.Or(s.Attached, size)]
	if len(attached) == 0 {
		return top
	}
	return FinishMigrations(Seal(top.Attach(attached...)))
}

// Seal seals the result of a change.
func Seal(top topology.Topology, err error) *topology.Topology {
	if err == nil {
		err = top.Seal()
	}
	if err != nil {
		panic(err)
	}
	return &top
}

// AllBuckets lists the buckets of a topology.
func AllBuckets(top *topology.Topology) []kv.Bucket {
	all := make([]kv.Bucket, top.Buckets)
	for b := range all {
		all[b] = kv.Bucket(b)
	}
	return all
}

// SwitchBuckets makes the joining replicas of all migrating buckets the current ones.
func SwitchBuckets(top *topology.Topology) *topology.Topology {
	return Seal(top.AdvanceMigrations(AllBuckets(top), nil, top.Buckets, nil), nil)
}

// ReleaseBuckets releases the old replicas of all switched buckets.
func ReleaseBuckets(top *topology.Topology) *topology.Topology {
	return Seal(top.AdvanceMigrations(nil, AllBuckets(top), top.Buckets, nil), nil)
}

// FinishMigrations completes the migrations of buckets that have no data to copy.
func FinishMigrations(top *topology.Topology) *topology.Topology {
	return ReleaseBuckets(SwitchBuckets(top))
}

// AddNamespace adds a namespace with the quorums r and w, whose prefix has no keys. now is in Unix milliseconds.
func AddNamespace(top *topology.Topology, prefix string, r, w int, now int64) *topology.Topology {
	top = Seal(top.UpdateNamespace([]byte(prefix), topology.NamespaceUpdate{R: r, W: w}, now))
	if top.ChangingNamespace() == nil {
		return top
	}
	var counts []topology.KeyCount
	for _, id := range top.NodeIDs() {
		counts = append(counts, topology.KeyCount{Node: id, Epoch: top.Epoch})
	}
	return Seal(top.CommitModeChange(counts))
}

// Detach starts migrating all buckets off a node.
func Detach(top *topology.Topology, id kv.NodeID) (topology.Topology, error) {
	return top.Apply(topology.Change{Kind: topology.KindDetach, Nodes: []kv.NodeID{id}})
}
