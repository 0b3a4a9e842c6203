package rediscmd

import (
	"bytes"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// This file implements SET, its variants and GETEX.

// option is a set of options of SET and GETEX.
type option uint16

const (
	optionNX option = 1 << iota
	optionXX
	optionIf // One of the conditions of DELEX, which compare the value
	optionGet
	optionKeepTTL
	optionPersist
	optionEX
	optionPX
	optionEXAT
	optionPXAT

	conditionOptions = optionNX | optionXX | optionIf
	timeOptions      = optionEX | optionPX | optionEXAT | optionPXAT
	expiryOptions    = timeOptions | optionKeepTTL | optionPersist
	setOptions       = conditionOptions | timeOptions | optionKeepTTL | optionGet
	getExOptions     = timeOptions | optionPersist
)

// options holds the options of one request.
type options struct {
	given  option
	unit   timeUnit
	time   []byte
	ifArgs [][]byte // The name and the operand of optionIf
}

func (o *options) has(oneOf option) bool { return o.given&oneOf != 0 }

func (o *options) hasOtherIf(name []byte) bool {
	return o.has(optionIf) && !bytes.EqualFold(o.ifArgs[0], name)
}

// parse returns false after a syntax error.
func (o *options) parse(args [][]byte, allowed option) bool {
	for i := 0; i < len(args); i++ {
		var next option
		switch Keyword(args[i]) {
		case "nx":
			next = optionNX
		case "xx":
			next = optionXX
		case "ifeq", "ifne", "ifdeq", "ifdne":
			next = optionIf
		case "get":
			next = optionGet
		case "keepttl":
			next = optionKeepTTL
		case "persist":
			next = optionPersist
		case "ex":
			next, o.unit = optionEX, seconds
		case "px":
			next, o.unit = optionPX, milliseconds
		case "exat":
			next, o.unit = optionEXAT, unixSeconds
		case "pxat":
			next, o.unit = optionPXAT, unixMilliseconds
		}
		if next&(timeOptions|optionIf) != 0 {
			i++
		}
		switch {
		case next&allowed == 0, i == len(args), next == optionIf && o.hasOtherIf(args[i-1]):
			return false
		case next == optionIf:
			o.ifArgs = args[i-1 : i+1]
		case next&timeOptions != 0:
			o.time = args[i]
		}
		o.given |= next
	}
	return hasAtMostOne(o.given&conditionOptions) && hasAtMostOne(o.given&expiryOptions)
}

func hasAtMostOne(set option) bool { return set&(set-1) == 0 }

// parseExpiry returns the expiration time, or 0 if the options have none.
func (o *options) parseExpiry(command []byte, t Time) (expiry int64, failure resp.Value) {
	if !o.has(timeOptions) {
		return 0, resp.Null
	}
	return o.unit.parseExpiry(command, o.time, 1 /* minimum */, t)
}

func runSet(k *Key, args [][]byte) resp.Value {
	var o options
	if !o.parse(args[3:], setOptions) {
		return SyntaxError
	}
	expiry, failure := o.parseExpiry(args[0], k.time())
	switch {
	case failure.IsError():
		return failure
	case o.has(optionGet|optionIf) && !k.isString():
		return wrongType
	case o.has(optionKeepTTL):
		expiry = k.Expiry
	}
	stored, skipped := resp.OK, resp.Null
	if o.has(optionGet) {
		stored = runGet(k, args)
		skipped = stored
	}
	holds := !o.has(optionNX|optionXX) || o.has(optionXX) == k.Exists
	if o.has(optionIf) {
		holds, failure = k.meetsCondition(o.ifArgs[0], o.ifArgs[1])
	}
	switch {
	case failure.IsError():
		return failure
	case !holds:
		return skipped
	}
	return k.replace(args[2], expiry, stored)
}

func setToOp(op *kv.Op, args [][]byte, now func() Time) bool {
	op.Kind, op.Value = kv.Set, args[2]
	if len(args) == 3 {
		return true
	}
	var o options
	switch {
	case !o.parse(args[3:], timeOptions|optionNX|optionXX):
		return false
	case o.has(optionNX):
		op.Kind = kv.Add
	case o.has(optionXX):
		op.Kind = kv.Replace
	}
	expiry, failure := o.parseExpiry(args[0], now())
	op.Expiry = expiry
	return !failure.IsError()
}

func replyOK(res *kv.Result, _ [][]byte) resp.Value {
	if res.Status != kv.OK {
		return resp.Null
	}
	return resp.OK
}

func runSetEx(unit timeUnit) RunFunc {
	return func(k *Key, args [][]byte) resp.Value {
		expiry, failure := unit.parseExpiry(args[0], args[2], 1 /* minimum */, k.time())
		if failure.IsError() {
			return failure
		}
		return k.replace(args[3], expiry, resp.OK)
	}
}

func setExToOp(unit timeUnit) opFunc {
	return func(op *kv.Op, args [][]byte, now func() Time) bool {
		expiry, failure := unit.parseExpiry(args[0], args[2], 1 /* minimum */, now())
		op.Kind, op.Value, op.Expiry = kv.Set, args[3], expiry
		return !failure.IsError()
	}
}

// runSetNX is SETNX, and MSETNX on one key. That request can repeat the key, and the last value then wins, as in MSET.
func runSetNX(k *Key, args [][]byte) resp.Value {
	if k.Exists {
		return resp.Int(0)
	}
	return k.replace(args[len(args)-1], 0, resp.Int(1))
}

func runMSet(k *Key, args [][]byte) resp.Value { return k.replace(args[len(args)-1], 0, resp.OK) }

// storeToOp translates a command that stores its last argument.
func storeToOp(kind kv.Kind) opFunc {
	return func(op *kv.Op, args [][]byte, _ func() Time) bool {
		op.Kind, op.Value = kind, args[len(args)-1]
		return true
	}
}

func runGetEx(k *Key, args [][]byte) resp.Value {
	var o options
	if !o.parse(args[2:], getExOptions) {
		return SyntaxError
	}
	value := runGet(k, args)
	if value.Kind != resp.KindBulk || o.given == 0 {
		return value
	}
	expiry, failure := o.parseExpiry(args[0], k.time())
	if failure.IsError() {
		return failure
	}
	if expiry != 0 || k.Expiry != 0 {
		k.setExpiry(expiry)
	}
	return value
}

func getExToOp(op *kv.Op, args [][]byte, now func() Time) bool {
	var o options
	if !o.parse(args[2:], getExOptions) {
		return false
	}
	expiry, failure := o.parseExpiry(args[0], now())
	op.Retouch, op.Expiry = o.given != 0, expiry
	op.Flags = rediskey.HashFlags // Tells the Get to leave the TTL of a hash or other collection alone
	return !failure.IsError()
}
