package router

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// In a namespace with hash tags, a key is stored in the record of its group (package hashtag). The router
// readdresses each operation on such a key, so the layers below route, order and count it by that record. The
// coordinator applies it to the member, after it has checked the mapping against its own topology.

// addressGroups makes the operations on members refer to their groups. It returns the keys that it has
// replaced, in order.
func addressGroups(top *topology.View, ops []kv.Op) (keys [][]byte) {
	for i := range ops {
		op := &ops[i]
		// The key of such an operation is already the name of a group.
		if op.WholeGroup {
			continue
		}
		if name := top.GroupOf(op.Key); name != nil {
			keys = append(keys, op.Key)
			op.Member = string(op.Key)
			op.Key = name
		}
	}
	return keys
}

// restoreKeys reverses addressGroups.
func restoreKeys(ops []kv.Op, keys [][]byte) {
	for i := 0; len(keys) > 0; i++ {
		if op := &ops[i]; op.Member != "" {
			op.Key, keys = keys[0], keys[1:]
			op.Member = ""
			op.Placement = kv.Placement{}
		}
	}
}
