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

// fieldAt returns the value at a position, which may be -1.
func (c *collection) fieldAt(position int) resp.Value {
	if position < 0 {
		return resp.Null
	}
	return resp.Bulk(c.FieldValue(position))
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

func runHGet(c *collection, args [][]byte) resp.Value { return c.fieldAt(c.Find(args[2])) }

func runHMGet(c *collection, args [][]byte) resp.Value {
	names := args[2:]
	if !c.key.reserveElems(len(names), 0) {
		return resp.Null
	}
	values := make([]resp.Value, len(names))
	for i, position := range c.findEach(names) {
		values[i] = c.fieldAt(position)
	}
	return resp.Array(values...)
}

// listFields returns the names of n fields, their values, or both. at supplies their positions.
func (c *collection) listFields(n int, withNames, withValues bool, at func(int) int) []resp.Value {
	width := 1
	if withNames && withValues {
		width = 2
	}
	return c.listElems(n*width, 0, func(i int) resp.Value {
		if withNames && i%width == 0 {
			return resp.Bulk(c.Member(at(i / width)))
		}
		return c.fieldAt(at(i / width))
	})
}

func (c *collection) listAllFields(withNames, withValues bool) []resp.Value {
	return c.listFields(c.Len(), withNames, withValues, func(i int) int { return i })
}

func runHGetAll(c *collection, _ [][]byte) resp.Value {
	return resp.Map(c.asWholeReply().listAllFields(true, true)...)
}

func runHKeys(c *collection, _ [][]byte) resp.Value {
	return resp.Array(c.asWholeReply().listAllFields(true, false)...)
}

func runHVals(c *collection, _ [][]byte) resp.Value {
	return resp.Array(c.asWholeReply().listAllFields(false, true)...)
}

func runHExists(c *collection, args [][]byte) resp.Value { return resp.Bool(c.Find(args[2]) >= 0) }

func runHStrLen(c *collection, args [][]byte) resp.Value {
	return resp.Int(int64(len(runHGet(c, args).Bytes)))
}

func runHScan(c *collection, args [][]byte) resp.Value {
	return scanElements(c.listAllFields(true, true), 2, "novalues", args)
}

func runHRandField(k *Key, args [][]byte) resp.Value {
	withValues := len(args) == 4 && Keyword(args[3]) == "withvalues"
	count, failure := parsePicks(args, withValues)
	if failure.IsError() {
		return failure
	}
	return k.withCollection(hashType, func(c *collection) resp.Value {
		positions := k.pickRandom(c.Len(), count)
		picked := resp.Array()
		if withValues {
			picked = resp.Pairs()
		}
		picked.Elems = c.listFields(len(positions), true, withValues, func(i int) int { return positions[i] })
		if len(args) == 2 {
			return firstOrNull(picked)
		}
		return picked
	})
}
