package redis

import (
	"unkai"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
)

// HandleRename handles RENAME and RENAMENX with two different keys.
func (c *conn) HandleRename(args [][]byte) {
	cmd := rediscmd.Lookup(args[0])
	var keys [2][]byte
	for i, name := range args[1:] {
		key, failure := c.resolveKey(name, cmd.Permission)
		switch {
		case failure.IsError():
		case c.s.isEventual(key):
			failure = notStrong
		case !c.s.allowsNonAtomic(key):
			failure = notAtomic
		}
		if failure.IsError() {
			c.addReply(failure)
			return
		}
		keys[i] = key
	}
	if c.runSteps(); cmd.Name == "renamenx" {
		c.addReply(c.moveKey(keys[0], keys[1], unkai.Add, resp.Int(1)))
	} else {
		c.addReply(c.moveKey(keys[0], keys[1], unkai.Set, resp.OK))
	}
}

// moveKey writes the new key, and then deletes the old one unless it has changed. A failure can leave
// both keys, but never neither.
func (c *conn) moveKey(from, to []byte, write unkai.Kind, success resp.Value) resp.Value {
	var memory reservation
	defer memory.release(c.s.front)
	read := c.runOp(unkai.Op{Key: from, Kept: true})
	switch {
	case read.Err != nil:
		return notApplied(read.Err)
	case read.Status != unkai.OK:
		return rediscmd.NoSuchKey
	case !memory.grow(c.s.front, len(read.Item.Value)):
		return noMemory
	}
	item := read.Item
	switch stored := c.runOp(unkai.Op{Kind: write, Key: to, Value: item.Value, Flags: item.Flags, Expiry: item.Expiry, Kept: true}); {
	case stored.Err != nil:
		return describeFailure(&stored)
	case stored.Status == unkai.TooLarge:
		return rediscmd.TooLarge
	case stored.Status != unkai.OK:
		return resp.Int(0)
	}
	deleted := c.runOp(unkai.Op{Kind: unkai.Delete, Key: from, Compare: true, CAS: item.CAS, CompareExpiry: true, ReadExpiry: item.Expiry})
	if deleted.Err != nil {
		return partlyApplied(describeFailure(&deleted))
	}
	return success
}
