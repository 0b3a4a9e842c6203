package rediscmd

import (
	"bytes"
	"maps"
	"slices"

	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// This file implements the commands for Redis hashes, except the increments (numbers.go). A hash is a collection
// (collection.go) whose members are the names of its fields, in the order of insertion.

func requireHash(run func(*collection, [][]byte) resp.Value) RunFunc {
	return requireType(hashType, run)
}

// setField stores a field at its position, or at the end if that is -1. It returns reply or an error.
func (c *collection) setField(position int, name, value []byte, reply resp.Value) resp.Value {
	replaced := span{position, position + 1}
	if position < 0 {
		replaced = span{c.Len(), c.Len()}
	}
	return c.splice(replaced, rediskey.AppendHash(nil, rediskey.Field{Name: name, Value: value}), reply)
}

// setFields stores alternating names and values. It returns the number of new fields or an error.
func (c *collection) setFields(pairs [][]byte) resp.Value {
	names := make([][]byte, 0, len(pairs)/2)
	for pair := range slices.Chunk(pairs, 2) {
		names = append(names, pair[0])
	}
	changed := map[int]rediskey.Field{} // By position; new fields follow the existing ones
	added := map[string]int{}
	for i, position := range c.findEach(names) {
		if position < 0 {
			if _, ok := added[string(names[i])]; !ok {
				added[string(names[i])] = c.Len() + len(added)
			}
			position = added[string(names[i])]
		}
		changed[position] = rediskey.Field{Name: names[i], Value: pairs[2*i+1]}
	}
	parts, next := make([][]byte, 0, 2*len(changed)+1), 0
	for _, position := range slices.Sorted(maps.Keys(changed)) {
		parts = append(parts, c.Slice(next, min(position, c.Len())), rediskey.AppendHash(nil, changed[position]))
		next = min(position+1, c.Len())
	}
	parts = append(parts, c.Slice(next, c.Len()))
	return c.store(bytes.Join(parts, nil), resp.Int(int64(len(added))))
}

func runHSet(k *Key, args [][]byte) resp.Value {
	if len(args)%2 != 0 {
		return WrongArity(Keyword(args[0]))
	}
	return k.withCollection(hashType, func(c *collection) resp.Value { return c.setFields(args[2:]) })
}

func runHMSet(k *Key, args [][]byte) resp.Value {
	if failure := runHSet(k, args); failure.IsError() {
		return failure
	}
	return resp.OK
}

func runHSetNX(c *collection, args [][]byte) resp.Value {
	if c.Find(args[2]) >= 0 {
		return resp.Int(0)
	}
	return c.setField(-1, args[2], args[3], resp.Int(1))
}

func runHGetAll(c *collection, _ [][]byte) resp.Value {
	return resp.Map(c.asWholeReply().listSpan(c.all(), forward, true /* withDetails */).Elems...)
}

func runHKeys(c *collection, _ [][]byte) resp.Value {
	return c.asWholeReply().listSpan(c.all(), forward, false /* withDetails */)
}

func runHVals(c *collection, _ [][]byte) resp.Value {
	return resp.Array(c.asWholeReply().listElems(c.Len(), 0, c.detailAt)...)
}

func runHStrLen(c *collection, args [][]byte) resp.Value {
	return resp.Int(int64(len(runGetDetail(c, args).Bytes)))
}
