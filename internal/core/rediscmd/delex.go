package rediscmd

import (
	"bytes"
	"fmt"

	"unkai/internal/core/kv"
	"unkai/internal/core/resp"
	"unkai/internal/core/ring"
)

// This file implements DIGEST, which returns a hash of a string, and DELEX. DELEX deletes a key, optionally only if
// its value or digest meets a condition.

// digestLen is the number of hexadecimal digits in a digest.
const digestLen = 16

// formatDigest returns the XXH3 hash with seed 0, which clients also compute themselves. Package ring supplies that
// hash function, and its bucket count has no effect on the result.
func formatDigest(value []byte) []byte {
	return fmt.Appendf(nil, "%0*x", digestLen, ring.NewSpace(0, ring.MinBuckets).Hash(value))
}

func runDigest(k *Key, args [][]byte) resp.Value {
	value := runGet(k, args)
	if value.Kind != resp.KindBulk {
		return value
	}
	return resp.Bulk(formatDigest(value.Bytes))
}

// runDelEx follows Redis 8.4, also in the order of its checks.
func runDelEx(k *Key, args [][]byte) resp.Value {
	switch {
	case len(args) == 2:
		return runDel(k, args)
	case len(args) != 4:
		return WrongArity("delex")
	case !k.Exists:
		return resp.Int(0)
	case !k.isString():
		return resp.Error("ERR Key should be of string type if conditions are specified")
	}
	switch holds, failure := k.meetsCondition(args[2], args[3]); {
	case failure.IsError():
		return failure
	case !holds:
		return resp.Int(0)
	}
	return runDel(k, args[:2])
}

// meetsCondition evaluates a condition of DELEX or SET. An absent key equals nothing.
func (k *Key) meetsCondition(name, operand []byte) (holds bool, failure resp.Value) {
	switch condition := Keyword(name); condition {
	case "ifeq", "ifne":
		isEqual := k.Exists && bytes.Equal(k.Value, operand)
		return isEqual == (condition == "ifeq"), resp.Null
	case "ifdeq", "ifdne":
		if len(operand) != digestLen {
			return false, resp.Error(fmt.Sprintf("ERR must be exactly %d hexadecimal characters", digestLen))
		}
		isEqual := k.Exists && bytes.EqualFold(formatDigest(k.Value), operand)
		return isEqual == (condition == "ifdeq"), resp.Null
	}
	return false, resp.Error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")
}

func delExToOp(op *kv.Op, args [][]byte, now func() Time) bool {
	return len(args) == 2 && delToOp(op, args, now)
}
