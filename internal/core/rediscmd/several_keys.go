package rediscmd

import (
	"slices"

	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// This file defines the effect of a command on several keys at once. The server uses it for keys that share
// a record, which are those with the same hash tag.

// KeyNames returns the keys of a request for a Keyed command, in order and with repetitions.
// Keys.Step is the distance between two keys, such as 2 for MSET. Keys.Last is the position of the last key, or -1 if
// the keys continue to the end of the request.
func (c *Command) KeyNames(args [][]byte) [][]byte {
	switch {
	case c.Keys.Step == 0: // The command has one key
		return args[1:2]
	case c.Keys.Last > 0:
		return args[1 : c.Keys.Last+1]
	case c.Keys.Step == 1:
		return args[1:]
	}
	var names [][]byte
	for part := range slices.Chunk(args[1:], c.Keys.Step) {
		names = append(names, part[0])
	}
	return names
}

// RunOnKeys is Run for a request whose keys may differ. keys has one entry for each of KeyNames, and equal
// keys have the same entry. After an error, the caller must discard the changes to all keys.
func (c *Command) RunOnKeys(keys []*Key, args [][]byte) resp.Value {
	if !slices.ContainsFunc(keys, func(k *Key) bool { return k != keys[0] }) {
		return c.Run(keys[0], args)
	}
	if c.runOnKeys != nil {
		return c.runOnKeys(keys, args)
	}
	replies := make([]resp.Value, len(keys))
	for i, request := range c.Split(args) {
		replies[i] = c.Run(keys[i], request)
		if replies[i].IsError() {
			return replies[i]
		}
	}
	return c.Merge(replies)
}

func runMSetNXOnKeys(keys []*Key, args [][]byte) resp.Value {
	if slices.ContainsFunc(keys, func(k *Key) bool { return k.Exists }) {
		return resp.Int(0)
	}
	for i, k := range keys {
		if reply := k.replace(args[2*i+2], 0 /* expiry */, resp.OK); reply.IsError() {
			return reply
		}
	}
	return resp.Int(1)
}

// onSameKey returns the Run of a command whose source and destination are the same key.
func onSameKey(run func([]*Key, [][]byte) resp.Value) RunFunc {
	return func(k *Key, args [][]byte) resp.Value { return run([]*Key{k, k}, args) }
}

func runRename(keys []*Key, _ [][]byte) resp.Value { return keys[0].moveTo(keys[1], resp.OK) }

func runRenameNX(keys []*Key, _ [][]byte) resp.Value {
	if keys[0].Exists && keys[1].Exists {
		return resp.Int(0)
	}
	return keys[0].moveTo(keys[1], resp.Int(1))
}

// moveTo replaces target with the item of k, deletes k, and returns reply or an error.
func (k *Key) moveTo(target *Key, reply resp.Value) resp.Value {
	if !k.Exists {
		return NoSuchKey
	}
	if k == target {
		return reply
	}
	reply = target.replace(k.Value, 0 /* expiry */, reply)
	if reply.IsError() {
		return reply
	}
	target.Flags = k.Flags
	target.Expiry = k.Expiry
	k.remove()
	return reply
}

func runLMove(keys []*Key, args [][]byte) resp.Value {
	from, fromOK := listEnds[Keyword(args[3])]
	to, toOK := listEnds[Keyword(args[4])]
	if !fromOK || !toOK {
		return SyntaxError
	}
	return keys[0].moveMember(from, keys[1], to)
}

func runRPopLPush(keys []*Key, _ [][]byte) resp.Value {
	return keys[0].moveMember(backward, keys[1], forward)
}

// moveMember moves the member at one end of the list k to an end of the list target.
func (k *Key) moveMember(from direction, target *Key, to direction) resp.Value {
	if k == target {
		return k.rotateList(from, to)
	}
	if !k.Exists {
		return resp.Null
	}
	return k.withCollection(listType, func(source *collection) resp.Value {
		if source.Len() == 0 { // A memcached client has stored an empty value with a list's flags
			return resp.Null
		}
		moved := source.all().takeEnd(1, from)
		member := source.Member(moved.start)
		reply := target.withCollection(listType, func(c *collection) resp.Value {
			return c.splice(c.all().takeEnd(0, to), rediskey.AppendMembers(nil, member), resp.Bulk(member))
		})
		if reply.IsError() {
			return reply
		}
		return source.splice(moved, nil, reply)
	})
}
