package listing

import (
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
)

// In a namespace with hash tags, a record holds a group of keys (package hashtag). A listing treats that record
// like any other until it knows its value, and then returns the members in its place. They all have the
// record's hash, so they are on the same page. Replicas always send the value of a group.

// predatesGroups reports whether a record remains from before its namespace got hash tags. It is not a key: a
// client that uses its name reaches a member of some group.
func predatesGroups(top *topology.View, record []byte) bool {
	return top.IsGrouped(record) && !top.IsGroupName(record)
}

// isSettledGroup reports whether a replica's item shows the members of a group without a read. As with other
// keys, only a read makes an expiration final.
func isSettledGroup(top *topology.View, it *item, now int64) bool {
	if !it.hasValue {
		return false
	}
	group, err := top.DecodeGroup(&it.Item)
	return err == nil && !group.RemoveExpired(now)
}

// readWholeGroup changes the read of a record into one that returns its group, if it holds one.
func readWholeGroup(top *topology.View, op *unkai.Op) {
	if top.IsGroupName(op.Key) {
		op.WholeGroup = true
		op.NoValue = false
		op.NoSize = false
	}
}

// expandGroups replaces each group among keys with its members that match the query's prefixes. It retains a
// group without an item, which is one that could not be read.
func expandGroups(top *topology.View, query *unkai.List, keys []unkai.Listed) ([]unkai.Listed, error) {
	isGroup := func(k unkai.Listed) bool { return k.Item.Exists() && top.IsGroupName(k.Key) }
	if !top.HasHashTags() || !slices.ContainsFunc(keys, isGroup) {
		return keys, nil
	}
	out := make([]unkai.Listed, 0, len(keys))
	for _, k := range keys {
		if !isGroup(k) {
			out = append(out, k)
			continue
		}
		group, err := top.DecodeGroup(&k.Item)
		if err != nil {
			return nil, fmt.Errorf("list the keys of a hash tag: %w", err)
		}
		for _, m := range group.Members {
			if !hasAnyPrefix(m.Key, query.Prefixes) || isExcepted(m.Key, query.Except) {
				continue
			}
			_, value := terms.SplitRawValue(m.Item.Value)
			if !query.Values {
				m.Item.Value = nil
			}
			out = append(out, unkai.Listed{Key: m.Key, Hash: k.Hash, Item: m.Item, Size: len(value)})
		}
	}
	return out, nil
}
