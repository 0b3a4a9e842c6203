// Package routes defines the routing table that a node sends to cluster-aware clients.
package routes

import (
	"errors"
	"slices"

	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
)

// Table tells a client which nodes store each bucket. Any node forwards requests, so an outdated
// table costs only one extra hop.
type Table struct {
	// Version is a digest of the other JSON fields.
	Version uint64 `json:"version,string"`
	Epoch   uint32 `json:"epoch"`
	// Seed is the seed of the key hash.
	Seed  uint64 `json:"seed,string"`
	Nodes []Node `json:"nodes"`
	// Buckets lists each bucket's replicas as indexes into Nodes. [Table.PickCoordinator] chooses among them.
	Buckets [][]int `json:"buckets"`
	// Namespaces is sorted by prefix, and the longest matching prefix applies to a key. It is empty
	// if no namespace affects routing.
	Namespaces []Namespace `json:"namespaces,omitempty"`
	// DiscoveryVersion is the version for "config get cluster". It increases when Nodes changes.
	DiscoveryVersion int64 `json:"-"`
}

// Namespace holds the routing settings of the keys with a prefix.
type Namespace struct {
	Prefix string `json:"prefix"`
	// Home is the zone whose replicas are preferred as coordinators, or empty.
	Home string `json:"home,omitempty"`
	// Local means that each zone has its own coordinator for a key.
	Local bool `json:"local,omitempty"`
	// HashTags means that a key is stored under the name of its group; see RecordOf.
	HashTags bool `json:"hash_tags,omitempty"`
}

// Namespace returns the routing settings of key, or the zero value if it has none.
func (t *Table) Namespace(key []byte) Namespace {
	for _, ns := range slices.Backward(t.Namespaces) { // The longest match comes last
		if p := ns.Prefix; len(p) <= len(key) && string(key[:len(p)]) == p {
			return ns
		}
	}
	return Namespace{}
}

// RecordOf returns the key whose hash selects the bucket of key. A nil table has no namespaces.
func (t *Table) RecordOf(key []byte) []byte {
	if t == nil {
		return key
	}
	if ns := t.Namespace(key); ns.HashTags {
		return hashtag.GroupName(key, len(ns.Prefix))
	}
	return key
}

// PickCoordinator returns the index in Nodes of the first usable coordinator of a bucket's keys with
// the given home zone, or -1 if there is none.
func (t *Table) PickCoordinator(b kv.Bucket, home string, usable func(node int) bool) int {
	var inZone func(int) bool
	if home != "" {
		inZone = func(node int) bool { return t.Nodes[node].Zone == home }
	}
	if i := ring.PickCoordinator(t.Buckets[b], inZone, usable); i >= 0 {
		return t.Buckets[b][i]
	}
	return -1
}

// Node is the memcached address of a member.
type Node struct {
	// Host is the node's configured host name, if it has one.
	Host string `json:"host,omitempty"`
	// IP is empty, like Host, if the node listens on all addresses of the responding node's machine.
	IP string `json:"ip,omitempty"`
	// Port is 0 if the node has no memcached port, or if its address is unknown.
	Port int    `json:"port"`
	Live bool   `json:"live"`
	Zone string `json:"zone,omitempty"`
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
