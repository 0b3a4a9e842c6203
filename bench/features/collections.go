package main

import (
	"fmt"

	"unkai/bench/internal/wire"
)

// collections holds a dataset of each type.
type collections struct{ hash, set, sorted, list *dataset }

func newCollectionsOfEachType(members int) collections {
	key := func(kind string) string { return fmt.Sprint(kind, members, ":", wire.Key) }
	return collections{
		hash:   newCollections("HSET", key("hash"), members),
		set:    newCollections("SADD", key("set"), members),
		sorted: newCollections("ZADD", key("sorted"), members),
		list:   newCollections("RPUSH", key("list"), members),
	}
}

// on returns a command whose first argument is a random key of the dataset.
func (d *dataset) on(command string, args ...string) wire.Request {
	return wire.Command(command+" "+d.key, args...)
}

// listCollectionFeatures returns the most common reads and edits of collections.
func listCollectionFeatures(members int) []feature {
	c := newCollectionsOfEachType(members)
	suffix := fmt.Sprintf(", %d members", members)
	return []feature{
		overWire("HGET"+suffix, c.hash, c.hash.on("HGET", member)),
		overWire("SISMEMBER"+suffix, c.set, c.set.on("SISMEMBER", member)),
		overWire("ZREVRANGE 0 9"+suffix, c.sorted, c.sorted.on("ZREVRANGE", "0", "9")),
		overWire("LRANGE 0 9"+suffix, c.list, c.list.on("LRANGE", "0", "9")),
		overWire("HINCRBY"+suffix, c.hash, c.hash.on("HINCRBY", member, "1")),
		overWire("ZINCRBY"+suffix, c.sorted, c.sorted.on("ZINCRBY", "1", member)),
	}
}

// listMixedFeatures returns other commands, and reads that follow edits. The latter defeat a cache of parsed values.
func listMixedFeatures(members int) []feature {
	c := newCollectionsOfEachType(members)
	suffix := fmt.Sprintf(", %d members", members)
	hget := c.hash.on("HGET", member)
	zincrby := c.sorted.on("ZINCRBY", "17", member)
	return []feature{
		overWire("HGETALL"+suffix, c.hash, c.hash.on("HGETALL")),
		overWire("ZSCORE"+suffix, c.sorted, c.sorted.on("ZSCORE", member)),
		overWire("LINDEX -1"+suffix, c.list, c.list.on("LINDEX", "-1")),
		overWire("HSET and 3 HGETs"+suffix, c.hash, c.hash.on("HSET", member, wire.Unique), hget, hget, hget),
		overWire("ZINCRBY and ZRANK"+suffix, c.sorted, zincrby, c.sorted.on("ZRANK", member)),
		overWire("LPUSH and RPOP"+suffix, c.list, c.list.on("LPUSH", wire.Unique), c.list.on("RPOP")),
		overWire("SADD and SPOP"+suffix, c.set, c.set.on("SADD", wire.Unique), c.set.on("SPOP")),
	}
}

// listHashTagFeatures returns requests on groups of keys. Each group has a hash and a sorted set.
func listHashTagFeatures() []feature {
	const (
		members = 1000
		hash    = "tag:{" + wire.Key + "}:hash"
		sorted  = "tag:{" + wire.Key + "}:sorted"
	)
	d := newCollections("HSET", hash, members)
	d.settings = []string{"namespace set tag: --hash-tags"}
	d.neighbor = newCollections("ZADD", sorted, members)
	const newGroup = "tag:{" + wire.Unique + "}:"
	mset := wire.Command("MSET", newGroup+"a", "1", newGroup+"b", "2", newGroup+"c", "3")
	return []feature{
		overWire("HGET, hash tag, 1000 members", d, d.on("HGET", member)),
		overWire("ZREVRANGE 0 9, hash tag, 1000 members", d, d.neighbor.on("ZREVRANGE", "0", "9")),
		overWire("HINCRBY, hash tag, 1000 members", d, d.on("HINCRBY", member, "1")),
		overWire("MSET, hash tag, 3 keys", d, mset),
	}
}
