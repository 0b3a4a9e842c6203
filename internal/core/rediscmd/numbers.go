package rediscmd

import (
	"bytes"
	"math"
	"math/big"
	"strconv"

	"unkai/internal/core/resp"
)

// This file implements INCR, INCRBYFLOAT and their variants for strings and hash fields. The numbers are stored as
// decimal text.

// Redis computes with the long double of x86-64, and prints 17 decimal places.
// maxFloatLen bounds the cost of parsing. A text of that many bytes or more is not a valid float.
const (
	floatPrecision   = 64
	maxFloatExponent = 16384
	floatPlaces      = 17
	maxFloatLen      = 5 << 10
)

var (
	overflow  = resp.Error("ERR increment or decrement would overflow")
	notFloat  = resp.Error("ERR value is not a valid float")
	notFinite = resp.Error("ERR increment would produce NaN or Infinity")
)

// numberText returns the text of a string or field, which counts as 0 if it is missing.
func numberText(v resp.Value) []byte {
	if v.Kind == resp.KindNull {
		return []byte("0")
	}
	return v.Bytes
}

func addInts(a, b int64) (sum int64, ok bool) { return a + b, (a+b > a) == (b > 0) }

// runIncrement returns INCR and INCRBY for the sign 1, and DECR and DECRBY for -1.
func runIncrement(sign int64) RunFunc {
	return func(k *Key, args [][]byte) resp.Value {
		delta, ok := int64(1), true
		if len(args) > 2 {
			delta, ok = ParseInt(args[2])
		}
		switch {
		case !ok:
			return NotInteger
		case sign < 0 && delta == math.MinInt64:
			return resp.Error("ERR decrement would overflow")
		case !k.isString():
			return wrongType
		}
		n, ok := ParseInt(numberText(runGet(k, args)))
		if !ok {
			return NotInteger
		}
		n, ok = addInts(n, sign*delta)
		if !ok {
			return overflow
		}
		return k.update(strconv.AppendInt(nil, n, 10), resp.Int(n))
	}
}

func runHIncrBy(k *Key, args [][]byte) resp.Value {
	delta, ok := ParseInt(args[3])
	if !ok {
		return NotInteger
	}
	return k.withCollection(hashType, func(c *collection) resp.Value {
		position := c.Find(args[2])
		n, ok := ParseInt(numberText(c.detailAt(position)))
		if !ok {
			return resp.Error("ERR hash value is not an integer")
		}
		n, ok = addInts(n, delta)
		if !ok {
			return overflow
		}
		return c.setField(position, args[2], strconv.AppendInt(nil, n, 10), resp.Int(n))
	})
}

// parseFloat returns nil unless text is a decimal number in range, or infinity.
func parseFloat(text []byte) *big.Float {
	if len(text) >= maxFloatLen || bytes.ContainsAny(text, "pP") {
		return nil
	}
	f, _, err := big.ParseFloat(string(text), 10, floatPrecision, big.ToNearestEven)
	if err != nil || f.MantExp(nil) > maxFloatExponent || f.MantExp(nil) < -maxFloatExponent {
		return nil
	}
	return f
}

// addFloats returns the text of a+b, or nil if the sum is not finite.
func addFloats(a, b *big.Float) []byte {
	if a.IsInf() || b.IsInf() {
		return nil
	}
	sum := new(big.Float).Add(a, b)
	switch exponent := sum.MantExp(nil); {
	case exponent > maxFloatExponent:
		return nil
	case exponent < -floatPrecision: // It prints as 0, but slowly
		sum.SetInt64(0)
	}
	text := bytes.TrimSuffix(bytes.TrimRight(sum.Append(nil, 'f', floatPlaces), "0"), []byte("."))
	if string(text) == "-0" {
		return text[1:]
	}
	return text
}

func runIncrByFloat(k *Key, args [][]byte) resp.Value {
	if !k.isString() {
		return wrongType
	}
	n, delta := parseFloat(numberText(runGet(k, args))), parseFloat(args[2])
	if n == nil || delta == nil {
		return notFloat
	}
	sum := addFloats(n, delta)
	if sum == nil {
		return notFinite
	}
	return k.update(sum, resp.Bulk(sum))
}

func runHIncrByFloat(k *Key, args [][]byte) resp.Value {
	delta := parseFloat(args[3])
	switch {
	case delta == nil:
		return notFloat
	case delta.IsInf():
		return resp.Error("ERR value is NaN or Infinity")
	}
	return k.withCollection(hashType, func(c *collection) resp.Value {
		position := c.Find(args[2])
		n := parseFloat(numberText(c.detailAt(position)))
		if n == nil {
			return resp.Error("ERR hash value is not a float")
		}
		sum := addFloats(n, delta)
		if sum == nil {
			return notFinite
		}
		return c.setField(position, args[2], sum, resp.Bulk(sum))
	})
}
