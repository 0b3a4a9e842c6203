package topology

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/kv"
)

// This file builds a topology in a given state, without the changes that would lead to it.

type nodeList = []kv.NodeID

// The epochs of a cluster from clusterOf, and of its replica sets.
const (
	clusterEpoch = 10
	setEpoch     = 5
)

// clusterOf returns an unsealed 3:2:2 cluster at the highest feature level. Its attached nodes have the IDs from 1
// on, and node 1 is the manager. Each node's seat equals its ID, and the other seats up to 9 are retired. The given
// replica sets (see parseSet) repeat over the 16 buckets.
func clusterOf(nodes int, sets ...string) Topology {
	top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	top.Epoch, top.MaxSeat = clusterEpoch, 9
	for id := 2; id <= nodes; id++ {
		n := Node{ID: kv.NodeID(id), Incarnation: 1, Seat: kv.Seat(id), State: Attached, Weight: 1}
		top.Nodes = append(top.Nodes, n)
	}
	for b := range top.ReplicaSets {
		if b < len(sets) {
			top.ReplicaSets[b] = parseSet(sets[b])
		} else {
			top.ReplicaSets[b] = top.ReplicaSets[b-len(sets)]
		}
	}
	return top
}

// listNames are the names of a replica set's lists, in the order of seatLists.
var listNames = []string{"replicas", "joining", "leaving", "queued", "deleting"}

// parseSet parses a replica set such as "123 joining 124 deleting 5". Each digit is a seat.
func parseSet(text string) ReplicaSet {
	s := ReplicaSet{Epoch: setEpoch}
	for pair := range slices.Chunk(strings.Fields("replicas "+text), 2) {
		list := s.seatLists()[slices.Index(listNames, pair[0])]
		for _, digit := range pair[1] {
			*list = append(*list, kv.Seat(digit-'0'))
		}
	}
	return s
}

// formatSet is the inverse of parseSet.
func formatSet(s ReplicaSet) (text string) {
	for i, list := range s.seatLists() {
		if i > 0 && len(*list) > 0 {
			text += " " + listNames[i] + " "
		}
		for _, seat := range *list {
			text += fmt.Sprint(uint16(seat))
		}
	}
	return text
}

func sealed(t *testing.T, top Topology) *Topology {
	t.Helper()
	return new(mustSeal(t)(top, nil))
}

// subsetsOf returns all subsets of a list.
func subsetsOf[T any](list ...T) [][]T {
	subsets := [][]T{nil}
	for _, element := range list {
		for _, subset := range subsets {
			subsets = append(subsets, append(slices.Clone(subset), element))
		}
	}
	return subsets
}

// withPrefix returns a copy of ns that has the prefix.
func withPrefix(prefix string, ns Namespace) Namespace {
	ns.Prefix = []byte(prefix)
	return ns
}

// Namespaces for a 3:2:2 cluster.
var (
	strongNamespace    = Namespace{R: 1, W: 3}
	eventualNamespace  = Namespace{R: 1, W: 1}
	followingNamespace = Namespace{R: 2, W: 2, ClusterQuorum: true}
)

// namespaceTables returns each sorted list in which the prefixes "", "a", "ab" and "b" are absent or have one of two
// kinds of namespace.
func namespaceTables(first, second Namespace) [][]Namespace {
	tables := [][]Namespace{nil}
	for _, prefix := range []string{"", "a", "ab", "b"} {
		for _, table := range tables {
			tables = append(tables,
				append(slices.Clone(table), withPrefix(prefix, first)),
				append(slices.Clone(table), withPrefix(prefix, second)))
		}
	}
	return tables
}

// sampleKeys has a key inside and outside each prefix of namespaceTables.
var sampleKeys = bytes.Split([]byte(",a,ab,abx,ax,b,bx,c"), []byte(","))

// longestMatch returns the namespace of key in a sorted list, or the zero value.
func longestMatch(list []Namespace, key []byte) (match Namespace) {
	for _, ns := range list {
		if bytes.HasPrefix(key, ns.Prefix) {
			match = ns
		}
	}
	return match
}

// hasErrorText reports whether the text of err contains want. An empty want matches only nil.
func hasErrorText(err error, want string) bool {
	if want == "" {
		return err == nil
	}
	return err != nil && strings.Contains(err.Error(), want)
}
