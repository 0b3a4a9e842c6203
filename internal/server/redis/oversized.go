package redis

import (
	"bytes"
	"errors"
	"slices"

	"unkai/internal/core/access"
	"unkai/internal/core/command"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// When a write to a cache is rejected for its size, the port deletes the key's old value, so that readers miss instead
// of getting an outdated one. This file does that for requests (conn) and for the commands of scripts (loadedRecord).

// listOverwrites returns the keys that a request would have overwritten, whatever their values. It also returns the
// new values. The request may be invalid or truncated.
func listOverwrites(args [][]byte) (keys, values [][]byte) {
	if len(args) < 3 {
		return nil, nil
	}
	isNX := func(option []byte) bool { return rediscmd.Keyword(option) == "nx" }
	switch rediscmd.Keyword(args[0]) {
	case "set", "getset":
		if !slices.ContainsFunc(args[3:], isNX) {
			return args[1:2], args[2:3]
		}
	case "setex", "psetex":
		return args[1:2], args[3:]
	case "eval", "evalsha": // The script has not run, so each of its keys counts
		if n, ok := rediscmd.ParseInt(args[2]); ok && n > 0 {
			return args[3:][:min(n, int64(len(args)-3))], nil
		}
	case "mset":
		for pair := range slices.Chunk(args[1:], 2) {
			keys = append(keys, pair[0])
			values = append(values, pair[1:]...)
		}
	}
	return keys, values
}

// removeIfOversized calls removeOldValues if a parsed request will be rejected for the size of a value.
func (c *conn) removeIfOversized(args [][]byte) {
	isOversized := func(arg []byte) bool { return len(arg) > c.s.frontConfig.MaxValueLen }
	if !slices.ContainsFunc(args, isOversized) {
		return
	}
	if keys, values := listOverwrites(args); slices.ContainsFunc(values, isOversized) {
		c.removeOldValues(keys)
	}
}

// removeOldValues runs command.RemoveOldValue for the keys of a rejected request, after the earlier requests.
func (c *conn) removeOldValues(names [][]byte) {
	for _, name := range names {
		key, err := rediskey.EncodeUnder(c.s.KeyPrefix, c.db, name)
		isAllowed := err == nil && (c.Grant == nil || c.Grant.AllowsKey(access.Write, key))
		if isAllowed && c.s.front.IsEvictable(key) {
			c.runSteps()
			c.runOp(command.RemoveOldValue(key))
		}
	}
}

// listRejectedOverwrites returns the keys of a script's command if it would have overwritten them in a cache, but was
// rejected for the size of a value. reply and err are the result of runCommand.
func (rec *loadedRecord) listRejectedOverwrites(args [][]byte, reply resp.Value, err error) [][]byte {
	isTooLarge := reply.IsError() && bytes.Equal(reply.Bytes, rediscmd.TooLarge.Bytes)
	if !isTooLarge && !errors.Is(err, hashtag.ErrTooLarge) {
		return nil
	}
	// A single key lacks a gateway's prefix, which front adds. The name of a group already includes that prefix.
	isEvictable := rec.group == nil && rec.front.IsEvictable(rec.key)
	if !isEvictable && (rec.group == nil || !rec.group.top.IsEvictable(rec.key)) {
		return nil
	}
	keys, _ := listOverwrites(args)
	return keys
}

// removeOldValues deletes the keys from listRejectedOverwrites.
func (rec *loadedRecord) removeOldValues(proc *procedure, db int, names [][]byte) {
	for _, name := range names {
		args := [][]byte{[]byte("del"), name}
		// It fails only beyond the procedure's limit on work, and then changes nothing.
		_, _ = rec.runCommand(proc, call{cmd: rediscmd.Lookup(args[0]), args: args, db: db})
	}
}
