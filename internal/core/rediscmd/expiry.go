package rediscmd

import (
	"fmt"
	"math"

	"unkai/internal/core/kv"
	"unkai/internal/core/resp"
)

// This file implements EXPIRE, TTL, PERSIST and their variants.

// timeUnit is the meaning of a time in a request or reply.
type timeUnit struct {
	milliseconds int64
	isAbsolute   bool
}

var (
	seconds          = timeUnit{milliseconds: 1000}
	milliseconds     = timeUnit{milliseconds: 1}
	unixSeconds      = timeUnit{milliseconds: 1000, isAbsolute: true}
	unixMilliseconds = timeUnit{milliseconds: 1, isAbsolute: true}
)

// parseExpiry converts an argument of at least minimum to an expiration time, which is never 0.
// A positive TTL counts from t.Now + t.TTLLead. The lead is 0 unless the system clock has jumped ahead; see [Time].
func (u timeUnit) parseExpiry(command, arg []byte, minimum int64, t Time) (expiry int64, failure resp.Value) {
	n, ok := ParseInt(arg)
	if !ok {
		return 0, NotInteger
	}
	base := t.Now
	if u.isAbsolute {
		base = 0
	} else if n > 0 { // Any other TTL has already ended
		base += t.TTLLead
	}
	if n < minimum || n < math.MinInt64/u.milliseconds || n > (math.MaxInt64-base)/u.milliseconds {
		return 0, resp.Error("ERR invalid expire time in '" + Keyword(command) + "' command")
	}
	return max(base+n*u.milliseconds, 1), resp.Null
}

// expireConditions are the options of EXPIRE.
type expireConditions struct{ nx, xx, gt, lt bool }

func parseExpireConditions(args [][]byte) (c expireConditions, failure resp.Value) {
	for _, arg := range args {
		switch Keyword(arg) {
		case "nx":
			c.nx = true
		case "xx":
			c.xx = true
		case "gt":
			c.gt = true
		case "lt":
			c.lt = true
		default:
			return c, resp.Error(fmt.Sprintf("ERR Unsupported option %.128s", arg))
		}
	}
	switch {
	case c.nx && (c.xx || c.gt || c.lt):
		return c, resp.Error("ERR NX and XX, GT or LT options at the same time are not compatible")
	case c.gt && c.lt:
		return c, resp.Error("ERR GT and LT options at the same time are not compatible")
	}
	return c, resp.Null
}

func (c expireConditions) allow(current, next int64) bool {
	if current == 0 {
		return !c.xx && !c.gt
	}
	return !c.nx && (!c.gt || next > current) && (!c.lt || next < current)
}

func runExpire(unit timeUnit) RunFunc {
	return func(k *Key, args [][]byte) resp.Value {
		conditions, failure := parseExpireConditions(args[3:])
		if failure.IsError() {
			return failure
		}
		expiry, failure := unit.parseExpiry(args[0], args[2], math.MinInt64, k.time())
		if failure.IsError() {
			return failure
		}
		applies := k.Exists && conditions.allow(k.Expiry, expiry)
		if applies {
			k.setExpiry(expiry)
		} else if expiry <= k.Now && conditions == (expireConditions{}) {
			k.delete() // After a loss of data, a tombstone keeps a backup from restoring the absent key
		}
		return resp.Bool(applies)
	}
}

// expireToOp translates a request without options. As in Redis, a time that has passed deletes the key.
func expireToOp(unit timeUnit) opFunc {
	return func(op *kv.Op, args [][]byte, clock func() Time) bool {
		t := clock()
		expiry, failure := unit.parseExpiry(args[0], args[2], math.MinInt64, t)
		if expiry <= t.Now {
			op.Kind = kv.Delete
		} else {
			op.Kind, op.Expiry = kv.Touch, expiry
		}
		return len(args) == 3 && !failure.IsError()
	}
}

func runTTL(unit timeUnit) RunFunc {
	return func(k *Key, _ [][]byte) resp.Value {
		t := k.Expiry
		switch {
		case !k.Exists:
			return resp.Int(-2)
		case t == 0:
			return resp.Int(-1)
		case !unit.isAbsolute:
			t = max(t-k.Now, 0)
		}
		// Round to the nearest unit without overflowing.
		return resp.Int(t/unit.milliseconds + t%unit.milliseconds*2/unit.milliseconds)
	}
}

func runPersist(k *Key, _ [][]byte) resp.Value {
	hadTTL := k.Expiry != 0
	if hadTTL {
		k.setExpiry(0)
	}
	return resp.Bool(hadTTL)
}

func persistToOp(op *kv.Op, _ [][]byte, _ func() Time) bool {
	op.Kind = kv.Touch
	return true
}

func replyPersisted(res *kv.Result, _ [][]byte) resp.Value {
	return resp.Bool(res.Status == kv.OK && res.ExpiryBefore != 0)
}
