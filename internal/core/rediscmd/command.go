// Package rediscmd defines the effect of each Redis command on one key as a pure function.
//
// Command.Run is the definition. Where one unkai.Op has the same effect, Command.ToOp and
// Command.Reply offer a cheaper way to the same reply.
package rediscmd

import (
	"bytes"
	"slices"

	"unkai"
	"unkai/internal/core/resp"
)

// Command is a command whose first argument is a key. Its methods take a whole request with a valid
// number of arguments, starting with the command's name.
type Command struct {
	Name string
	// Arity is the length of a request. A negative number is a minimum, as in Redis.
	Arity  int
	Writes bool
	// KeyStep is the distance between the keys of a command that takes several, and otherwise 0.
	KeyStep int
	// Run applies the command to k. All keys of the request must be equal. A command that returns an
	// error changes nothing. The reply and k's new value may alias the request and the old value.
	Run func(k *Key, args [][]byte) resp.Value
	// Merge combines the replies to the requests from Split. It is nil if the command cannot be split.
	Merge func(replies []resp.Value) resp.Value

	ignoresValue bool // A read that needs only the item's metadata
	toOp         func(op *unkai.Op, args [][]byte, now func() int64) bool
	reply        func(res *unkai.Result) resp.Value
}

// Get and Set are the most frequent commands.
var (
	Get = &Command{Name: "get", Arity: 2, Run: runGet, reply: replyValue}
	Set = &Command{Name: "set", Arity: -3, Writes: true, Run: runSet, toOp: setToOp, reply: replyOK}
)

// All lists the commands.
var All = []*Command{
	Get,
	Set,
	newSetWithTTL("setex", seconds),
	newSetWithTTL("psetex", milliseconds),
	{Name: "setnx", Arity: 3, Writes: true, Run: runSetNX, toOp: storeToOp(unkai.Add), reply: replyCount},
	{Name: "msetnx", Arity: -3, Writes: true, KeyStep: 2, Run: runSetNX, toOp: storeToOp(unkai.Add), reply: replyCount},
	{Name: "mset", Arity: -3, Writes: true, KeyStep: 2, Run: runMSet, Merge: mergeOK, toOp: storeToOp(unkai.Set), reply: replyOK},
	{Name: "mget", Arity: -2, KeyStep: 1, Run: runMGet, Merge: mergeArrays},
	{Name: "getset", Arity: 3, Writes: true, Run: runGetSet},
	{Name: "getdel", Arity: 2, Writes: true, Run: runGetDel},
	{Name: "getex", Arity: -2, Writes: true, Run: runGetEx, toOp: getExToOp, reply: replyValue},
	{Name: "append", Arity: 3, Writes: true, Run: runAppend},
	{Name: "strlen", Arity: 2, Run: runStrLen},
	{Name: "getrange", Arity: 4, Run: runGetRange},
	{Name: "setrange", Arity: 4, Writes: true, Run: runSetRange},
	{Name: "delifeq", Arity: 3, Writes: true, Run: runDelIfEq},

	{Name: "incr", Arity: 2, Writes: true, Run: runIncrement(1)},
	{Name: "decr", Arity: 2, Writes: true, Run: runIncrement(-1)},
	{Name: "incrby", Arity: 3, Writes: true, Run: runIncrement(1)},
	{Name: "decrby", Arity: 3, Writes: true, Run: runIncrement(-1)},
	{Name: "incrbyfloat", Arity: 3, Writes: true, Run: runIncrByFloat},

	{Name: "del", Arity: -2, Writes: true, KeyStep: 1, Run: runDel, Merge: mergeCounts, toOp: delToOp, reply: replyCount},
	{Name: "unlink", Arity: -2, Writes: true, KeyStep: 1, Run: runDel, Merge: mergeCounts, toOp: delToOp, reply: replyCount},
	{Name: "exists", Arity: -2, KeyStep: 1, Run: runExists, Merge: mergeCounts, ignoresValue: true},
	{Name: "touch", Arity: -2, KeyStep: 1, Run: runExists, Merge: mergeCounts},
	{Name: "type", Arity: 2, Run: runType, ignoresValue: true},

	newExpire("expire", seconds),
	newExpire("pexpire", milliseconds),
	newExpire("expireat", unixSeconds),
	newExpire("pexpireat", unixMilliseconds),
	newTTL("ttl", seconds),
	newTTL("pttl", milliseconds),
	newTTL("expiretime", unixSeconds),
	newTTL("pexpiretime", unixMilliseconds),
	{Name: "persist", Arity: 2, Writes: true, Run: runPersist, toOp: persistToOp, reply: replyPersisted},

	{Name: "hset", Arity: -4, Writes: true, Run: runHSet},
	{Name: "hmset", Arity: -4, Writes: true, Run: runHMSet},
	{Name: "hsetnx", Arity: 4, Writes: true, Run: requireHash(runHSetNX)},
	{Name: "hdel", Arity: -3, Writes: true, Run: requireHash(runHDel)},
	{Name: "hincrby", Arity: 4, Writes: true, Run: runHIncrBy},
	{Name: "hincrbyfloat", Arity: 4, Writes: true, Run: runHIncrByFloat},
	{Name: "hget", Arity: 3, Run: requireHash(runHGet)},
	{Name: "hmget", Arity: -3, Run: requireHash(runHMGet)},
	{Name: "hgetall", Arity: 2, Run: requireHash(runHGetAll)},
	{Name: "hkeys", Arity: 2, Run: requireHash(runHKeys)},
	{Name: "hvals", Arity: 2, Run: requireHash(runHVals)},
	{Name: "hlen", Arity: 2, Run: requireHash(runHLen)},
	{Name: "hexists", Arity: 3, Run: requireHash(runHExists)},
	{Name: "hstrlen", Arity: 3, Run: requireHash(runHStrLen)},
	{Name: "hscan", Arity: -3, Run: requireHash(runHScan)},
}

var byName = func() map[string]*Command {
	commands := map[string]*Command{}
	for _, c := range All {
		commands[c.Name] = c
	}
	return commands
}()

// Lookup returns the command with a name in any case, or nil.
func Lookup(name []byte) *Command {
	switch string(name) {
	case "GET", "get":
		return Get
	case "SET", "set":
		return Set
	}
	return byName[string(appendKeyword(make([]byte, 0, maxKeywordLen), name))]
}

// MatchesArity reports whether a request of n words is valid for arity. See Command.Arity.
func MatchesArity(arity, n int) bool { return n == arity || arity < 0 && n >= -arity }

// AcceptsLen reports whether a request of n words is valid.
func (c *Command) AcceptsLen(n int) bool {
	return MatchesArity(c.Arity, n) && (c.KeyStep != 2 || n%2 == 1)
}

// HasSeveralKeys reports whether a request has different keys.
func (c *Command) HasSeveralKeys(args [][]byte) bool {
	for i := 1 + c.KeyStep; c.KeyStep > 0 && i < len(args); i += c.KeyStep {
		if !bytes.Equal(args[i], args[1]) {
			return true
		}
	}
	return false
}

// Split returns one request for each key of a request.
func (c *Command) Split(args [][]byte) (requests [][][]byte) {
	for part := range slices.Chunk(args[1:], c.KeyStep) {
		requests = append(requests, slices.Concat(args[:1], part))
	}
	return requests
}

// ToOp fills in a zero Op, except for its key, so that it has the request's effect. It returns false
// if no operation has. The caller checks the length of op.Value.
func (c *Command) ToOp(op *unkai.Op, args [][]byte, now func() int64) bool {
	if c.Writes {
		return c.toOp != nil && c.toOp(op, args, now)
	}
	if c.ignoresValue {
		*op = NewMetadataRead(nil)
	}
	return true
}

// NewMetadataRead returns a read for which no replica loads the value.
func NewMetadataRead(key []byte) unkai.Op {
	return unkai.Op{Key: key, NoValue: true, NoSize: true, NoBump: true}
}

// Reply returns the reply to a request whose operation from ToOp has completed without an error.
func (c *Command) Reply(res *unkai.Result, args [][]byte, now func() int64) resp.Value {
	switch {
	case res.Status == unkai.TooLarge:
		return TooLarge
	case c.reply != nil:
		return c.reply(res)
	}
	k := Key{Now: now()}
	if res.Status == unkai.OK {
		k.Load(&res.Item)
	}
	return c.Run(&k, args)
}

func mergeOK([]resp.Value) resp.Value { return resp.OK }

func mergeCounts(replies []resp.Value) resp.Value {
	var sum int64
	for _, reply := range replies {
		sum += reply.Int
	}
	return resp.Int(sum)
}

func mergeArrays(replies []resp.Value) resp.Value {
	elems := make([]resp.Value, 0, len(replies))
	for _, reply := range replies {
		elems = append(elems, reply.Elems...)
	}
	return resp.Array(elems...)
}
