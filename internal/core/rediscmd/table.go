package rediscmd

import (
	"unkai/internal/core/access"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// Group is one category in the manual's list of commands. It is unrelated to hash tags.
type Group struct {
	Title    string
	Commands []*Command
}

const (
	read      = access.Read
	write     = access.Write
	readWrite = read | write

	hashType      = rediskey.HashFlags
	listType      = rediskey.ListFlags
	setType       = rediskey.SetFlags
	sortedSetType = rediskey.SortedSetFlags
)

var (
	// These locate a request's further keys: every argument (DEL), the first two (RENAME), or every other one (MSET).
	allKeys    = Keys{Step: 1, Last: -1}
	twoKeys    = Keys{Step: 1, Last: 2}
	pairedKeys = Keys{Step: 2, Last: -1}
)

// Groups is the table of commands. A command without a class is Keyed.
//
// Run defines a command's effect on one key. toOp and reply serve a simple request with one kv.Op, which is
// cheaper. Merge and runOnKeys serve a request with different keys. Handle serves one that needs the client's
// connection. command.go describes all fields and classes.
//
// MULTI queues the classes Keyed, Stateless, Script and Queued. It runs Immediate commands at once, and rejects
// Exclusive ones. An IsAtomic command on several records requires --redis-non-atomic or a cache namespace.
// A command with neither Merge nor Handle, such as LMOVE, is rejected if its keys are in different records.
var Groups = []Group{
	{"Strings", []*Command{
		{Name: "get", Arity: 2, Permission: read, Run: runGet, reply: replyValue},
		{Name: "set", Arity: -3, Permission: readWrite, Run: runSet, toOp: setToOp, reply: replyOK},
		{Name: "setex", Arity: 4, Permission: write, Run: runSetEx(seconds), toOp: setExToOp(seconds), reply: replyOK},
		{Name: "psetex", Arity: 4, Permission: write,
			Run: runSetEx(milliseconds), toOp: setExToOp(milliseconds), reply: replyOK},
		{Name: "setnx", Arity: 3, Permission: readWrite, Run: runSetNX, toOp: storeToOp(kv.Add), reply: replyCount},
		{Name: "msetnx", Arity: -3, Keys: pairedKeys, Permission: readWrite, IsAtomic: true,
			Run: runSetNX, runOnKeys: runMSetNXOnKeys, toOp: storeToOp(kv.Add), reply: replyCount},
		{Name: "mset", Arity: -3, Keys: pairedKeys, Permission: write, IsAtomic: true,
			Run: runMSet, Merge: mergeOK, toOp: storeToOp(kv.Set), reply: replyOK},
		{Name: "mget", Arity: -2, Keys: allKeys, Permission: read, Run: runMGet, Merge: mergeArrays},
		{Name: "getset", Arity: 3, Permission: readWrite, Run: runGetSet},
		{Name: "getdel", Arity: 2, Permission: readWrite, Run: runGetDel},
		{Name: "getex", Arity: -2, Permission: readWrite, Run: runGetEx, toOp: getExToOp, reply: replyValue},
		{Name: "append", Arity: 3, Permission: readWrite, Run: runAppend},
		{Name: "strlen", Arity: 2, Permission: read, Run: runStrLen},
		{Name: "getrange", Arity: 4, Permission: read, Run: runGetRange},
		{Name: "setrange", Arity: 4, Permission: readWrite, Run: runSetRange},
		{Name: "delifeq", Arity: 3, Permission: readWrite, Run: runDelIfEq},
		{Name: "delex", Arity: -2, Permission: readWrite, Run: runDelEx, toOp: delExToOp, reply: replyCount},
		{Name: "digest", Arity: 2, Permission: read, Run: runDigest},
	}},
	{"Counters", []*Command{
		{Name: "incr", Arity: 2, Permission: readWrite, Run: runIncrement(1)},
		{Name: "decr", Arity: 2, Permission: readWrite, Run: runIncrement(-1)},
		{Name: "incrby", Arity: 3, Permission: readWrite, Run: runIncrement(1)},
		{Name: "decrby", Arity: 3, Permission: readWrite, Run: runIncrement(-1)},
		{Name: "incrbyfloat", Arity: 3, Permission: readWrite, Run: runIncrByFloat},
	}},
	{"Keys", []*Command{
		{Name: "del", Arity: -2, Keys: allKeys, Permission: write,
			Run: runDel, Merge: mergeCounts, toOp: delToOp, reply: replyCount},
		{Name: "unlink", Arity: -2, Keys: allKeys, Permission: write,
			Run: runDel, Merge: mergeCounts, toOp: delToOp, reply: replyCount},
		{Name: "exists", Arity: -2, Keys: allKeys, Permission: read,
			Run: runExists, Merge: mergeCounts, ignoresValue: true, reply: replyExists},
		{Name: "touch", Arity: -2, Keys: allKeys, Permission: read, Run: runExists, Merge: mergeCounts},
		{Name: "type", Arity: 2, Permission: read, Run: runType, ignoresValue: true},
		{Name: "rename", Arity: 3, Keys: twoKeys, Permission: readWrite, IsAtomic: true,
			Run: onSameKey(runRename), runOnKeys: runRename, Handle: Session.HandleRename},
		{Name: "renamenx", Arity: 3, Keys: twoKeys, Permission: readWrite, IsAtomic: true,
			Run: onSameKey(runRenameNX), runOnKeys: runRenameNX, Handle: Session.HandleRename},
	}},
	{"TTLs", []*Command{
		{Name: "expire", Arity: -3, Permission: readWrite,
			Run: runExpire(seconds), toOp: expireToOp(seconds), reply: replyCount},
		{Name: "pexpire", Arity: -3, Permission: readWrite,
			Run: runExpire(milliseconds), toOp: expireToOp(milliseconds), reply: replyCount},
		{Name: "expireat", Arity: -3, Permission: readWrite,
			Run: runExpire(unixSeconds), toOp: expireToOp(unixSeconds), reply: replyCount},
		{Name: "pexpireat", Arity: -3, Permission: readWrite,
			Run: runExpire(unixMilliseconds), toOp: expireToOp(unixMilliseconds), reply: replyCount},
		{Name: "ttl", Arity: 2, Permission: read, Run: runTTL(seconds), ignoresValue: true},
		{Name: "pttl", Arity: 2, Permission: read, Run: runTTL(milliseconds), ignoresValue: true},
		{Name: "expiretime", Arity: 2, Permission: read, Run: runTTL(unixSeconds), ignoresValue: true},
		{Name: "pexpiretime", Arity: 2, Permission: read, Run: runTTL(unixMilliseconds), ignoresValue: true},
		{Name: "persist", Arity: 2, Permission: readWrite, Run: runPersist, toOp: persistToOp, reply: replyPersisted},
	}},
	{"Hashes", []*Command{
		{Name: "hset", Arity: -4, Permission: readWrite, Run: runHSet},
		{Name: "hmset", Arity: -4, Permission: readWrite, Run: runHMSet},
		{Name: "hsetnx", Arity: 4, Permission: readWrite, Run: requireHash(runHSetNX)},
		{Name: "hdel", Arity: -3, Permission: readWrite, Run: requireHash(runRemove)},
		{Name: "hincrby", Arity: 4, Permission: readWrite, Run: runHIncrBy},
		{Name: "hincrbyfloat", Arity: 4, Permission: readWrite, Run: runHIncrByFloat},
		{Name: "hget", Arity: 3, Permission: read, Run: requireHash(runGetDetail)},
		{Name: "hmget", Arity: -3, Permission: read, Run: requireHash(runGetDetails)},
		{Name: "hgetall", Arity: 2, Permission: read, Run: requireHash(runHGetAll)},
		{Name: "hkeys", Arity: 2, Permission: read, Run: requireHash(runHKeys)},
		{Name: "hvals", Arity: 2, Permission: read, Run: requireHash(runHVals)},
		{Name: "hlen", Arity: 2, Permission: read, Run: requireHash(runLen)},
		{Name: "hexists", Arity: 3, Permission: read, Run: requireHash(runHasMember)},
		{Name: "hstrlen", Arity: 3, Permission: read, Run: requireHash(runHStrLen)},
		{Name: "hrandfield", Arity: -2, Permission: read, Run: runRandMember(hashType, "withvalues")},
		{Name: "hscan", Arity: -3, Permission: read, Run: runScanDetails(hashType, "novalues")},
	}},
	{"Lists", []*Command{
		{Name: "lpush", Arity: -3, Permission: readWrite, Run: runPush(forward)},
		{Name: "rpush", Arity: -3, Permission: readWrite, Run: runPush(backward)},
		{Name: "lpushx", Arity: -3, Permission: readWrite, Run: runPushX(forward)},
		{Name: "rpushx", Arity: -3, Permission: readWrite, Run: runPushX(backward)},
		{Name: "lpop", Arity: -2, Permission: readWrite, Run: runPop(forward)},
		{Name: "rpop", Arity: -2, Permission: readWrite, Run: runPop(backward)},
		{Name: "lset", Arity: 4, Permission: readWrite, Run: requireType(listType, runLSet)},
		{Name: "linsert", Arity: 5, Permission: readWrite, Run: runLInsert},
		{Name: "lrem", Arity: 4, Permission: readWrite, Run: runLRem},
		{Name: "ltrim", Arity: 4, Permission: readWrite, Run: requireRange(listType, byRank, runLTrim)},
		{Name: "lmove", Arity: 5, Keys: twoKeys, Permission: readWrite,
			Run: onSameKey(runLMove), runOnKeys: runLMove},
		{Name: "rpoplpush", Arity: 3, Keys: twoKeys, Permission: readWrite,
			Run: onSameKey(runRPopLPush), runOnKeys: runRPopLPush},
		{Name: "llen", Arity: 2, Permission: read, Run: requireType(listType, runLen)},
		{Name: "lindex", Arity: 3, Permission: read, Run: requireType(listType, runLIndex)},
		{Name: "lrange", Arity: 4, Permission: read, Run: requireRange(listType, byRank, runLRange)},
		{Name: "lpos", Arity: -3, Permission: read, Run: runLPos},
	}},
	{"Sets", []*Command{
		{Name: "sadd", Arity: -3, Permission: readWrite, Run: requireType(setType, runSAdd)},
		{Name: "srem", Arity: -3, Permission: readWrite, Run: requireType(setType, runRemove)},
		{Name: "spop", Arity: -2, Permission: readWrite, Run: runSPop},
		{Name: "scard", Arity: 2, Permission: read, Run: requireType(setType, runLen)},
		{Name: "sismember", Arity: 3, Permission: read, Run: requireType(setType, runHasMember)},
		{Name: "smismember", Arity: -3, Permission: read, Run: requireType(setType, runSMIsMember)},
		{Name: "smembers", Arity: 2, Permission: read, Run: requireType(setType, runSMembers)},
		{Name: "srandmember", Arity: -2, Permission: read, Run: runRandMember(setType, "")},
		{Name: "sunion", Arity: -2, Keys: allKeys, Permission: read,
			Run: requireType(setType, runSMembers), Merge: mergeSets},
		{Name: "sscan", Arity: -3, Permission: read, Run: requireType(setType, runSScan)},
	}},
	{"Sorted sets", []*Command{
		{Name: "zadd", Arity: -4, Permission: readWrite, Run: runZAdd(zaddOptions{})},
		{Name: "zincrby", Arity: 4, Permission: readWrite, Run: runZAdd(zaddOptions{incr: true})},
		{Name: "zrem", Arity: -3, Permission: readWrite, Run: requireType(sortedSetType, runRemove)},
		{Name: "zremrangebyrank", Arity: 4, Permission: readWrite,
			Run: requireRange(sortedSetType, byRank, runRemoveRange)},
		{Name: "zremrangebyscore", Arity: 4, Permission: readWrite,
			Run: requireRange(sortedSetType, byScore, runRemoveRange)},
		{Name: "zremrangebylex", Arity: 4, Permission: readWrite,
			Run: requireRange(sortedSetType, byLex, runRemoveRange)},
		{Name: "zpopmin", Arity: -2, Permission: readWrite, Run: runZPop(forward)},
		{Name: "zpopmax", Arity: -2, Permission: readWrite, Run: runZPop(backward)},
		{Name: "zcard", Arity: 2, Permission: read, Run: requireType(sortedSetType, runLen)},
		{Name: "zcount", Arity: 4, Permission: read, Run: requireRange(sortedSetType, byScore, runCountRange)},
		{Name: "zlexcount", Arity: 4, Permission: read, Run: requireRange(sortedSetType, byLex, runCountRange)},
		{Name: "zscore", Arity: 3, Permission: read, Run: requireType(sortedSetType, runGetDetail)},
		{Name: "zmscore", Arity: -3, Permission: read, Run: requireType(sortedSetType, runGetDetails)},
		{Name: "zrank", Arity: -3, Permission: read, Run: runZRank(forward)},
		{Name: "zrevrank", Arity: -3, Permission: read, Run: runZRank(backward)},
		{Name: "zrange", Arity: -4, Permission: read, Run: runZRange(byRank, forward)},
		{Name: "zrevrange", Arity: -4, Permission: read, Run: runZRange(byRank, backward)},
		{Name: "zrangebyscore", Arity: -4, Permission: read, Run: runZRange(byScore, forward)},
		{Name: "zrevrangebyscore", Arity: -4, Permission: read, Run: runZRange(byScore, backward)},
		{Name: "zrangebylex", Arity: -4, Permission: read, Run: runZRange(byLex, forward)},
		{Name: "zrevrangebylex", Arity: -4, Permission: read, Run: runZRange(byLex, backward)},
		{Name: "zrandmember", Arity: -2, Permission: read, Run: runRandMember(sortedSetType, "withscores")},
		{Name: "zscan", Arity: -3, Permission: read, Run: runScanDetails(sortedSetType, "noscores")},
	}},
	{"Transactions", []*Command{
		{Name: "multi", Arity: 1, Class: Immediate, Handle: Session.HandleMulti},
		{Name: "exec", Arity: 1, Class: Immediate, Handle: Session.HandleExec},
		{Name: "discard", Arity: 1, Class: Immediate, Handle: Session.HandleDiscard},
		{Name: "watch", Arity: -2, Keys: allKeys, Permission: read, Class: Immediate, Handle: Session.HandleWatch},
		{Name: "unwatch", Arity: 1, Class: Queued, Handle: Session.HandleUnwatch},
	}},
	{"Scripts", []*Command{
		{Name: "eval", Arity: -3, Permission: readWrite, Class: Script, Handle: Session.HandleEval},
		{Name: "evalsha", Arity: -3, Permission: readWrite, Class: Script, Handle: Session.HandleEval},
		{Name: "eval_ro", Arity: -3, Permission: read, Class: Script, Handle: Session.HandleEval},
		{Name: "evalsha_ro", Arity: -3, Permission: read, Class: Script, Handle: Session.HandleEval},
		{Name: "script", Arity: -2, Class: Exclusive, Subcommands: []string{"load", "exists", "flush"},
			Handle: runAlone(Session.RunScriptCommand)},
	}},
	{"Databases", []*Command{
		{Name: "select", Arity: 2, Class: Queued, Handle: runAlone(Session.RunSelect)},
		{Name: "scan", Arity: -2, Permission: read, Class: Exclusive, Handle: runAlone(Session.RunScan)},
		{Name: "keys", Arity: 2, Permission: read, Class: Exclusive, Handle: runAlone(Session.RunKeys)},
		{Name: "dbsize", Arity: 1, Permission: read, Class: Exclusive, Handle: runAlone(Session.RunDBSize)},
		// A flush checks the login itself, so that the audit log has the attempt.
		{Name: "flushdb", Arity: -1, Permission: write, Class: Exclusive, BeforeLogin: true,
			Handle: runAlone(Session.RunFlushDB)},
		{Name: "flushall", Arity: -1, Permission: write, Class: Exclusive, BeforeLogin: true,
			Handle: runAlone(Session.RunFlushAll)},
	}},
	{"Connections", []*Command{
		{Name: "hello", Arity: -1, Class: Exclusive, BeforeLogin: true, Handle: runAlone(Session.RunHello)},
		{Name: "auth", Arity: -2, Class: Exclusive, BeforeLogin: true, Handle: runAlone(Session.RunAuth)},
		{Name: "reset", Arity: 1, Class: Immediate, BeforeLogin: true, Handle: runAlone(Session.RunReset)},
		{Name: "quit", Arity: -1, Class: Immediate, BeforeLogin: true, Handle: runAlone(Session.RunQuit)},
		{Name: "ping", Arity: -1, Class: Stateless, Run: runPing},
		{Name: "echo", Arity: 2, Class: Stateless, Run: runPing},
		{Name: "client", Arity: -2, Class: Exclusive,
			Subcommands: []string{"id", "info", "getname", "setname", "setinfo"}, Handle: runAlone(Session.RunClient)},
	}},
	{"Server", []*Command{
		{Name: "info", Arity: -1, Class: Exclusive, Handle: runAlone(Session.RunInfo)},
		{Name: "time", Arity: 1, Class: Stateless, Run: runTime},
		{Name: "role", Arity: 1, Class: Exclusive, Handle: runAlone(Session.RunRole)},
		{Name: "wait", Arity: 3, Class: Exclusive, Handle: runAlone(Session.RunWait)},
		{Name: "memory", Arity: -2, Class: Exclusive, Subcommands: []string{"usage"},
			Handle: Session.HandleMemoryUsage},
		{Name: "cluster", Arity: -2, Class: Exclusive, Handle: replyWith(clusterDisabled)},
		{Name: "readonly", Arity: 1, Class: Exclusive, Handle: replyWith(clusterDisabled)},
		{Name: "readwrite", Arity: 1, Class: Exclusive, Handle: replyWith(clusterDisabled)},
		{Name: "asking", Arity: 1, Class: Exclusive, Handle: replyWith(clusterDisabled)},
		{Name: "config", Arity: -2, Class: Exclusive, Subcommands: []string{"get"},
			Handle: runAlone(Session.RunConfig)},
		// Without COMMAND DOCS, redis-cli uses its own help.
		{Name: "command", Arity: -1, Class: Exclusive, Subcommands: []string{"count", "info", "list"},
			Handle: Session.HandleCommandList},
	}},
}

// clusterDisabled is the reply to the commands of Redis Cluster. Clients recognize a standalone server by its text.
var clusterDisabled = resp.Error("ERR This instance has cluster support disabled")
