package hostile_test

import (
	"slices"
	"strconv"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/topologytest"
)

const buckets = 16

// cluster is a topology and a key. Runs share it.
type cluster struct {
	first *topology.Topology
	// migration, if not nil, is a topology in which only the key's bucket has a joining set.
	migration  *topology.Topology
	isEventual bool

	key    []byte
	hash   uint64
	bucket kv.Bucket
}

// shape describes a cluster. A migration attaches the nodes that store no data at first.
type shape struct {
	replicas, attached, size int
	migrates                 bool
	// detaches makes the migration detach the last node instead.
	detaches bool
	// namespace, unless it is zero, is the namespace of the key.
	namespace topology.Namespace
}

func nodeIDs(from, to int) (ids []kv.NodeID) {
	for i := from; i < to; i++ {
		ids = append(ids, kv.NodeID(i+1))
	}
	return ids
}

// completeMigrations moves all buckets but one to their joining sets. They hold no data.
func completeMigrations(top *topology.Topology, except int) *topology.Topology {
	var moved []kv.Bucket
	for b := range buckets {
		if b != except {
			moved = append(moved, kv.Bucket(b))
		}
	}
	top = topologytest.Seal(top.AdvanceMigrations(moved, nil, buckets, nil), nil)
	return topologytest.Seal(top.AdvanceMigrations(nil, moved, buckets, nil), nil)
}

func newCluster(s shape) *cluster {
	next := *topologytest.New(topologytest.Shape{
		Buckets: buckets, N: s.replicas, Nodes: s.size, Attached: max(s.attached, 1),
	})
	if s.namespace.W != 0 {
		s.namespace.Prefix = []byte("k")
		next.Namespaces = []topology.Namespace{s.namespace}
	}
	c := &cluster{first: topologytest.Seal(next, nil)}
	target := c.first
	if s.detaches {
		target = topologytest.Seal(topologytest.Detach(c.first, kv.NodeID(s.size)))
	} else if s.migrates {
		target = topologytest.Seal(c.first.Attach(nodeIDs(s.attached, s.size)...))
	}
	for i := 0; c.key == nil || (s.migrates && !target.Route(c.bucket).Joining); i++ {
		c.key = []byte("k" + strconv.Itoa(i))
		c.hash = target.Space().Hash(c.key)
		c.bucket = target.Space().Bucket(c.hash)
	}
	if s.migrates {
		c.migration = completeMigrations(target, int(c.bucket))
	}
	c.isEventual = c.first.IsEventual(c.key)
	return c
}

// newClusters returns the clusters of the shapes, and the first one several times.
func newClusters(weightOfFirst int, shapes ...shape) []*cluster {
	clusters := slices.Repeat([]*cluster{newCluster(shapes[0])}, weightOfFirst)
	for _, s := range shapes[1:] {
		clusters = append(clusters, newCluster(s))
	}
	return clusters
}
