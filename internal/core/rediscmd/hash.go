package rediscmd

import (
	"bytes"
	"slices"

	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// This file implements the commands for Redis hashes, except the increments (numbers.go). A hash is a single value
// with rediskey.HashFlags, so a write stores all fields again.

// checkHash returns an error unless the key is a valid hash or absent.
func (k *Key) checkHash() (failure resp.Value) {
	if k.Exists && k.Flags != rediskey.HashFlags {
		return wrongType
	}
	for rest := k.Value; len(rest) > 0; {
		var err error
		if _, rest, err = rediskey.CutField(rest); err != nil {
			return resp.Error("ERR " + err.Error())
		}
	}
	return resp.Null
}

func requireHash(run RunFunc) RunFunc {
	return func(k *Key, args [][]byte) resp.Value {
		if failure := k.checkHash(); failure.IsError() {
			return failure
		}
		return run(k, args)
	}
}

// fields iterates over a hash that has passed checkHash, in the order of insertion.
func (k *Key) fields(yield func(rediskey.Field) bool) {
	for rest := k.Value; len(rest) > 0; {
		var field rediskey.Field
		field, rest, _ = rediskey.CutField(rest)
		if !yield(field) {
			return
		}
	}
}

// setFields stores alternating names and values. It returns the number of new fields or an error.
func (k *Key) setFields(pairs ...[]byte) resp.Value {
	pending := make(map[string][]byte, len(pairs)/2)
	size := len(k.Value)
	for pair := range slices.Chunk(pairs, 2) {
		pending[string(pair[0])] = pair[1]
		size += len(pair[0]) + len(pair[1]) + 4
	}
	hash := make([]byte, 0, size)
	for field := range k.fields {
		if value, ok := pending[string(field.Name)]; ok {
			field.Value = value
			delete(pending, string(field.Name))
		}
		hash = rediskey.AppendHash(hash, field)
	}
	added := len(pending)
	for pair := range slices.Chunk(pairs, 2) {
		if value, ok := pending[string(pair[0])]; ok {
			hash = rediskey.AppendHash(hash, rediskey.Field{Name: pair[0], Value: value})
			delete(pending, string(pair[0]))
		}
	}
	reply := k.update(hash, resp.Int(int64(added)))
	if !reply.IsError() {
		k.Flags = rediskey.HashFlags
	}
	return reply
}

// setField stores one field, and returns reply or an error.
func (k *Key) setField(name, value []byte, reply resp.Value) resp.Value {
	if failure := k.setFields(name, value); failure.IsError() {
		return failure
	}
	return reply
}

func runHSet(k *Key, args [][]byte) resp.Value {
	if len(args)%2 != 0 {
		return WrongArity(Keyword(args[0]))
	}
	if failure := k.checkHash(); failure.IsError() {
		return failure
	}
	return k.setFields(args[2:]...)
}

func runHMSet(k *Key, args [][]byte) resp.Value {
	if failure := runHSet(k, args); failure.IsError() {
		return failure
	}
	return resp.OK
}

func runHSetNX(k *Key, args [][]byte) resp.Value {
	if runHGet(k, args).Kind != resp.KindNull {
		return resp.Int(0)
	}
	return k.setFields(args[2:]...)
}

func runHDel(k *Key, args [][]byte) resp.Value {
	names := make(map[string]bool, len(args)-2)
	for _, name := range args[2:] {
		names[string(name)] = true
	}
	var removed int64
	hash := make([]byte, 0, len(k.Value))
	for field := range k.fields {
		if names[string(field.Name)] {
			removed++
		} else {
			hash = rediskey.AppendHash(hash, field)
		}
	}
	switch {
	case len(hash) == 0:
		k.remove()
	case removed > 0:
		return k.update(hash, resp.Int(removed))
	}
	return resp.Int(removed)
}

func runHGet(k *Key, args [][]byte) resp.Value {
	for field := range k.fields {
		if bytes.Equal(field.Name, args[2]) {
			return resp.Bulk(field.Value)
		}
	}
	return resp.Null
}

func runHMGet(k *Key, args [][]byte) resp.Value {
	names := args[2:]
	if !k.reserveElems(len(names), 0) {
		return resp.Null
	}
	positions := make(map[string]int, len(names))
	for i, name := range names {
		positions[string(name)] = i
	}
	values := make([]resp.Value, len(names))
	for field := range k.fields {
		if i, ok := positions[string(field.Name)]; ok {
			values[i] = resp.Bulk(field.Value)
		}
	}
	for i, name := range names { // A name may be repeated
		values[i] = values[positions[string(name)]]
	}
	return resp.Array(values...)
}

// listFields returns the names of all fields, their values, or both.
func (k *Key) listFields(withNames, withValues bool) []resp.Value {
	n := int(k.countFields())
	if withNames && withValues {
		n *= 2
	}
	if !k.reserveElems(n, 0) {
		return nil
	}
	elems := make([]resp.Value, 0, n)
	for field := range k.fields {
		if withNames {
			elems = append(elems, resp.Bulk(field.Name))
		}
		if withValues {
			elems = append(elems, resp.Bulk(field.Value))
		}
	}
	return elems
}

func runHGetAll(k *Key, _ [][]byte) resp.Value { return resp.Map(k.listFields(true, true)...) }

func runHKeys(k *Key, _ [][]byte) resp.Value { return resp.Array(k.listFields(true, false)...) }

func runHVals(k *Key, _ [][]byte) resp.Value { return resp.Array(k.listFields(false, true)...) }

func (k *Key) countFields() (n int64) {
	for range k.fields {
		n++
	}
	return n
}

func runHLen(k *Key, _ [][]byte) resp.Value { return resp.Int(k.countFields()) }

func runHExists(k *Key, args [][]byte) resp.Value {
	return resp.Bool(runHGet(k, args).Kind != resp.KindNull)
}

func runHStrLen(k *Key, args [][]byte) resp.Value {
	return resp.Int(int64(len(runHGet(k, args).Bytes)))
}

func runHScan(k *Key, args [][]byte) resp.Value {
	return scanElements(runHGetAll(k, args).Elems, 2, args)
}

func runHRandField(k *Key, args [][]byte) resp.Value {
	withValues := len(args) == 4 && Keyword(args[3]) == "withvalues"
	count, failure := parsePicks(args, withValues)
	if !failure.IsError() {
		failure = k.checkHash()
	}
	if failure.IsError() {
		return failure
	}
	pairs := k.listFields(true, true)
	positions := k.pickRandom(len(pairs)/2, count)
	picked, width := resp.Array(), 1
	if withValues {
		picked, width = resp.Pairs(), 2
	}
	if !k.reserveElems(width*len(positions), 0) {
		return resp.Null
	}
	picked.Elems = make([]resp.Value, 0, width*len(positions))
	for _, i := range positions {
		picked.Elems = append(picked.Elems, pairs[2*i:][:width]...)
	}
	if len(args) == 2 {
		return firstOrNull(picked)
	}
	return picked
}
