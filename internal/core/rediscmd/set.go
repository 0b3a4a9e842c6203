package rediscmd

import (
	"bytes"
	"slices"

	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// This file implements the commands for Redis sets. A set is a collection (collection.go) with distinct members in
// the order of insertion. mergeSets combines the members of several keys for SUNION.

func runSAdd(c *collection, args [][]byte) resp.Value {
	members := args[2:]
	added := map[string]bool{}
	var encoded []byte
	for i, position := range c.findEach(members) {
		if member := members[i]; position < 0 && !added[string(member)] {
			added[string(member)] = true
			encoded = rediskey.AppendMembers(encoded, member)
		}
	}
	return c.splice(span{c.Len(), c.Len()}, encoded, resp.Int(int64(len(added))))
}

func runSMIsMember(c *collection, args [][]byte) resp.Value {
	return c.listEach(args[2:], func(position int) resp.Value { return resp.Bool(position >= 0) })
}

func runSMembers(c *collection, _ [][]byte) resp.Value {
	return resp.Set(c.asWholeReply().listSpan(c.all(), forward, false /* withDetails */).Elems...)
}

func runSScan(c *collection, args [][]byte) resp.Value {
	return scanElements(c.listSpan(c.all(), forward, false /* withDetails */).Elems, 1 /* width */, "", args)
}

func runSPop(k *Key, args [][]byte) resp.Value {
	count, failure := parseCount(args)
	if failure.IsError() {
		return failure
	}
	return k.withCollection(setType, func(c *collection) resp.Value {
		positions := k.pickRandom(c.Len(), count)
		reply := resp.Set(c.listPositions(positions, false /* withDetails */).Elems...)
		if len(args) == 2 {
			reply = firstOrNull(reply)
		}
		return c.removeAt(positions, reply)
	})
}

func mergeSets(replies []resp.Value) resp.Value {
	members := mergeArrays(replies).Elems
	slices.SortFunc(members, func(a, b resp.Value) int { return bytes.Compare(a.Bytes, b.Bytes) })
	return resp.Set(slices.CompactFunc(members, func(a, b resp.Value) bool { return bytes.Equal(a.Bytes, b.Bytes) })...)
}
