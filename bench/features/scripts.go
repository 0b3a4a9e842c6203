package main

import (
	"fmt"
	"strings"

	"unkai/bench/internal/wire"
)

const (
	loopScript   = `local sum = 0 for i = 1, 1000 do sum = sum + i end return sum`
	jsonScript   = `return cjson.encode(cjson.decode(ARGV[1]))`
	packScript   = `return #cmsgpack.pack(cjson.decode(redis.call("GET", KEYS[1])))`
	stringScript = `local t = {} for i = 1, 100 do t[i] = string.format("%d:%s", i, ARGV[1]) end
		return table.concat(t)`
	releaseScript = `if redis.call("GET", KEYS[1]) == ARGV[1] then return redis.call("DEL", KEYS[1]) end`
	limiterScript = `local n = redis.call("INCR", KEYS[1]) if n == 1 then redis.call("EXPIRE", KEYS[1], 2) end return n`
	windowScript  = `redis.call("ZADD", KEYS[1], ARGV[1], ARGV[1]) redis.call("ZPOPMIN", KEYS[1])
		return redis.call("ZCARD", KEYS[1])`
)

// newDocument returns a JSON array of objects, of about the given size.
func newDocument(size int) string {
	const format = `{"id":%d,"name":"article %d","price":%d.5,"tags":["new","sale"],"stocked":true}`
	var objects []string
	for length := 0; length < size; {
		i := len(objects)
		object := fmt.Sprintf(format, i, i, i)
		objects = append(objects, object)
		length += len(object) + len(",")
	}
	return "[" + strings.Join(objects, ",") + "]"
}

func listScriptFeatures() []feature {
	d := newStrings("document:", collectionKeys, newDocument(4000))
	window := newCollections("ZADD", "window:"+wire.Key, 300)
	eval := func(script, key string, args ...string) wire.Request {
		return wire.Command("EVAL", append([]string{script, "1", key}, args...)...)
	}
	acquire := wire.Command("SET " + newKey + " token NX EX 60")
	return []feature{
		overWire("script, 1000 additions", d, wire.Command("EVAL", loopScript, "0")),
		overWire("script, 4 kB of JSON", d, wire.Command("EVAL", jsonScript, "0", d.value)),
		overWire("script, stored JSON to MessagePack", d, eval(packScript, d.key)),
		overWire("script, 100 formatted strings", d, wire.Command("EVAL", stringScript, "0", "text")),
		overWire("script, lock and release", d, acquire, eval(releaseScript, newKey, "token")),
		overWire("script, rate limiter", d, eval(limiterScript, newKey)),
		overWire("script, sliding window", window, eval(windowScript, window.key, wire.Unique)),
	}
}
