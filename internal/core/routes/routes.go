// Package routes defines the routing table that a node sends to cluster-aware clients.
package routes

import (
	"errors"

	"unkai/internal/core/ring"
)

// Table tells a client which nodes store each bucket. Any node forwards requests, so an outdated
// table costs only one extra hop.
type Table struct {
	// Version is a digest of the other JSON fields.
	Version uint64 `json:"version,string"`
	Epoch   uint32 `json:"epoch"`
	// Seed is the seed of the key hash, which is also the cluster ID.
	Seed  uint64 `json:"seed,string"`
	Nodes []Node `json:"nodes"`
	// Buckets lists each bucket's replicas as indexes into Nodes. The first live replica is the
	// coordinator.
	Buckets [][]int `json:"buckets"`
	// DiscoveryVersion is the version for "config get cluster". It increases when Nodes changes.
	DiscoveryVersion int64 `json:"-"`
}

// Node is the memcached address of a member.
type Node struct {
	// Host is the node's configured host name, if it has one.
	Host string `json:"host,omitempty"`
	// IP is empty, like Host, if the node listens on all addresses of the responding node's machine.
	IP string `json:"ip,omitempty"`
	// Port is 0 if the node has no memcached port, or if its address is unknown.
	Port int  `json:"port"`
	Live bool `json:"live"`
}

// Validate returns an error if a client cannot route by the table.
func (t *Table) Validate() error {
	if !ring.IsValidBucketCount(len(t.Buckets)) {
		return errors.New("invalid number of buckets")
	}
	for _, replicas := range t.Buckets {
		for _, i := range replicas {
			if i < 0 || i >= len(t.Nodes) {
				return errors.New("a bucket refers to an unknown node")
			}
		}
	}
	return nil
}
