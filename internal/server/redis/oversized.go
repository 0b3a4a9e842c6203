package redis

import (
	"slices"

	"unkai/internal/core/access"
	"unkai/internal/core/command"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
)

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
	isOversized := func(arg []byte) bool { return len(arg) > c.s.shared.MaxValueLen }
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
