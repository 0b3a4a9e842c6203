package groupcmd

import (
	"bytes"
	"hash/fnv"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// A namespace with a longer prefix takes its keys out of the groups of the enclosing namespace, but those groups
// keep their names. A sender that reads a whole group and concludes that a key is absent therefore depends on its
// own list of namespaces. It sends a digest of that list in Op.Delta, which such an operation does not otherwise use.

// LayoutDigest returns a digest of the namespaces that determine which keys belong to the group with this name.
// It is never 0.
func LayoutDigest(top *topology.View, name []byte) uint64 {
	own := top.Namespace(name)
	if own == nil {
		return 1
	}
	first, _ := slices.BinarySearchFunc(top.Namespaces, own.Prefix, func(ns topology.Namespace, prefix []byte) int {
		return bytes.Compare(ns.Prefix, prefix)
	})
	digest := fnv.New64a()
	for i := first; i < len(top.Namespaces) && bytes.HasPrefix(top.Namespaces[i].Prefix, own.Prefix); i++ {
		ns := &top.Namespaces[i]
		isBeingCreated := ns.Change != nil && ns.Change.New
		if !isBeingCreated {
			digest.Write(ns.Prefix)
			digest.Write([]byte{' '}) // No prefix contains a space
		}
	}
	return digest.Sum64() | 1
}

// CheckSenderLayout returns ErrLayoutChanged if op, which addresses a whole group, has a LayoutDigest that differs
// from that of top. Programs and listings have none: the coordinator resolves the keys of a program, and a listing
// uses only the members that it finds.
func CheckSenderLayout(top *topology.View, op *kv.Op) error {
	if op.Kind != kv.Program && op.Delta != 0 && op.Delta != LayoutDigest(top, op.Key) {
		return ErrLayoutChanged
	}
	return nil
}
