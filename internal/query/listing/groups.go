package listing

import (
	"fmt"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
)

// A listing treats a group's record like any other until it knows its value, and then returns the members in its
// place. They all have the record's hash, so they are on the same page. A replica sends the value of each record
// that is a group in its own topology, even if the listing needs no values.

// predatesGroups reports whether a record remains from before its namespace got hash tags. It is not a key: a
// client that uses its name reaches a member of some group. IsGrouped tests for a namespace with hash tags,
// and IsGroupName also tests the form of the record's key.
func predatesGroups(top *topology.View, record []byte) bool {
	return top.IsGrouped(record) && !top.IsGroupName(record)
}

// isSettledGroup reports whether the listing may take a group's members from a replica's item. Otherwise the
// Lister reads the group through the router, as a client would.
//
// A group with a member that appears expired needs that read. The clocks of nodes differ, so another node
// could still return a member that this one has omitted. The read makes the expiration final for all nodes.
func isSettledGroup(top *topology.View, it *item, now int64) bool {
	if !it.hasValue {
		return false
	}
	group, err := top.DecodeGroup(&it.Item)
	return err == nil && !group.RemoveExpired(now)
}

// readWholeGroup changes the read of a record into one that returns its group, if it holds one.
func readWholeGroup(top *topology.View, op *kv.Op) {
	if top.IsGroupName(op.Key) {
		op.WholeGroup = true
		op.NoValue = false
		op.NoSize = false
	}
}

// expandGroups replaces each group among keys with its members that match the query's prefixes. It retains a
// group without an item, which is one that could not be read. ListReadable returns it as an unreadable key.
func expandGroups(top *topology.View, query *kv.List, content Content, keys []kv.Listed) ([]kv.Listed, error) {
	isGroup := func(k kv.Listed) bool { return k.Item.Exists() && top.IsGroupName(k.Key) }
	if !top.HasHashTags() || !slices.ContainsFunc(keys, isGroup) {
		return keys, nil
	}
	out := make([]kv.Listed, 0, len(keys))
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
			// A stored value may start with index terms. Size excludes them. The item keeps them for queries and
			// backups, and StripTerms removes them for clients.
			_, value := terms.SplitRawValue(m.Item.Value)
			if !query.Values {
				m.Item.Value = nil
			}
			if content == ValueDigests {
				m.Item.Value = digestValue(m.Item.Value)
			}
			out = append(out, kv.Listed{Key: m.Key, Hash: k.Hash, Item: m.Item, Size: len(value)})
		}
	}
	return out, nil
}
