package rediscmd

import (
	"bytes"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// This file implements GET and other simple commands for Redis strings; string_options.go has SET and its variants.
// A run function sees only one key. MGET with different keys is split before it runs, so runMGet gets only requests
// such as MGET a a, and repeats one value. Key.isString is also true for an absent key. Key.update and Key.replace
// store a value, and return their last argument or an error. update keeps the flags and the expiration time, and
// replace resets them.

func runGet(k *Key, _ [][]byte) resp.Value {
	switch {
	case !k.Exists:
		return resp.Null
	case !k.isString():
		return wrongType
	}
	return resp.Bulk(k.Value)
}

// replyValue returns the reply to a GET or GETEX that has run as a kv.Op.
func replyValue(res *kv.Result, _ [][]byte) resp.Value {
	switch {
	case res.Status != kv.OK:
		return resp.Null
	case !rediskey.IsString(res.Item.Flags):
		return wrongType
	}
	return resp.Bulk(res.Item.Value)
}

func runMGet(k *Key, args [][]byte) resp.Value {
	value := resp.Null
	if k.isString() {
		value = runGet(k, args)
	}
	return resp.Array(slices.Repeat([]resp.Value{value}, len(args)-1)...)
}

func runGetSet(k *Key, args [][]byte) resp.Value {
	if !k.isString() {
		return wrongType
	}
	return k.replace(args[2], 0 /* expiry */, runGet(k, args))
}

func runGetDel(k *Key, args [][]byte) resp.Value {
	value := runGet(k, args)
	if !value.IsError() {
		k.delete()
	}
	return value
}

func runDelIfEq(k *Key, args [][]byte) resp.Value {
	switch {
	case !k.isString():
		return wrongType
	case !k.Exists || !bytes.Equal(k.Value, args[2]):
		return resp.Int(0)
	}
	return runDel(k, args)
}

func runAppend(k *Key, args [][]byte) resp.Value {
	if !k.isString() {
		return wrongType
	}
	value := slices.Concat(k.Value, args[2])
	return k.update(value, resp.Int(int64(len(value))))
}

func runStrLen(k *Key, _ [][]byte) resp.Value {
	if !k.isString() {
		return wrongType
	}
	return resp.Int(int64(len(k.Value)))
}

func runGetRange(k *Key, args [][]byte) resp.Value {
	first, firstOK := ParseInt(args[2])
	last, lastOK := ParseInt(args[3])
	switch {
	case !firstOK || !lastOK:
		return NotInteger
	case !k.isString():
		return wrongType
	case last < first && first < 0: // Both positions could otherwise be clamped to 0, which selects one byte
		return resp.Bulk(nil)
	}
	length := int64(len(k.Value))
	if first < 0 {
		first = max(length+first, 0)
	}
	if last < 0 {
		last = max(length+last, 0)
	}
	end := min(last, length-1) + 1
	return resp.Bulk(k.Value[min(first, end):end])
}

func runSetRange(k *Key, args [][]byte) resp.Value {
	offset, ok := ParseInt(args[2])
	patch := args[3]
	switch {
	case !ok:
		return NotInteger
	case offset < 0:
		return resp.Error("ERR offset is out of range")
	case !k.isString(), len(patch) == 0:
		return runStrLen(k, args) // The error for a wrong type, or the unchanged length
	case offset > int64(k.MaxValueLen-len(patch)):
		return TooLarge
	}
	value := make([]byte, max(len(k.Value), int(offset)+len(patch)))
	copy(value, k.Value)
	copy(value[offset:], patch)
	return k.update(value, resp.Int(int64(len(value))))
}
