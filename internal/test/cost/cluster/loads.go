//go:build linux && amd64

package main

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"
)

// load is the traffic of one run. The loads imitate those of bench/peers, bench/sessions and bench/features.
type load struct {
	usesRedis bool
	fill      []exchange // Sent before the measurement
	measured  []exchange
	// requests is the number of requests in measured, if the load has fewer than its constructor was asked for.
	requests int
	// removalTime is how long the measurement continues after the last response. The nodes must have
	// removed all keys of the load by then.
	removalTime time.Duration
}

// loads holds the constructors of the loads, which take the number of requests.
var loads = map[string]func(*generator, int) load{
	"gets":     (*generator).gets,
	"sets":     (*generator).sets,
	"sessions": (*generator).sessions,
	"locks":    (*generator).locks,
	"limiters": (*generator).limiters,
	"mgets":    (*generator).mgets,
	"hgets":    (*generator).hgets,
	"hincrbys": (*generator).hincrbys,
	"scripts":  (*generator).scripts,
}

const (
	valueSize      = 100
	tokenSize      = 16
	minSessionSize = 200
	maxSessionSize = 16_000

	longTTL     = "86400"
	shortTTL    = "2"
	removalTime = 12 * time.Second

	releaseScript = `if redis.call("GET", KEYS[1]) == ARGV[1] then return redis.call("DEL", KEYS[1]) end return 0`
	countScript   = `local n = redis.call("INCR", KEYS[1]) if n == 1 then ` +
		`redis.call("EXPIRE", KEYS[1], ARGV[1]) end return n`
)

// generator creates the same requests in every run.
type generator struct {
	*rand.Rand
	keys int // Number of keys that a fill stores
}

// keyName scatters consecutive numbers, so that a store cannot simply append their keys.
func keyName(i int) string { return fmt.Sprintf("key-%016x", uint64(i)*0x9e3779b97f4a7c15) }

// value returns incompressible bytes.
func (g *generator) value(size int) string {
	b := make([]byte, size)
	for i := range b {
		b[i] = byte(g.Uint32())
	}
	return string(b)
}

func repeat(n int, next func(i int) exchange) []exchange {
	out := make([]exchange, n)
	for i := range out {
		out[i] = next(i)
	}
	return out
}

func redisExchange(response string, args ...string) exchange {
	request := fmt.Appendf(nil, "*%d\r\n", len(args))
	for _, arg := range args {
		request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(arg), arg)
	}
	return exchange{request, []byte(response), len(response)}
}

func (g *generator) set(key int) exchange {
	const response = "STORED\r\n"
	request := fmt.Appendf(nil, "set %s 0 0 %d\r\n%s\r\n", keyName(key), valueSize, g.value(valueSize))
	return exchange{request, []byte(response), len(response)}
}

func (g *generator) gets(requests int) load {
	get := func(int) exchange {
		key := keyName(g.IntN(g.keys))
		header := fmt.Appendf(nil, "VALUE %s 0 %d\r\n", key, valueSize)
		return exchange{fmt.Appendf(nil, "get %s\r\n", key), header, len(header) + valueSize + len("\r\nEND\r\n")}
	}
	return load{fill: repeat(g.keys, g.set), measured: repeat(requests, get)}
}

func (g *generator) sets(requests int) load {
	overwrite := func(int) exchange { return g.set(g.IntN(g.keys)) }
	return load{fill: repeat(g.keys, g.set), measured: repeat(requests, overwrite)}
}

// sessionSize is log-uniform over the keys.
func sessionSize(key int) int {
	position := float64(uint64(key)*0x9e3779b97f4a7c15) / (1 << 64)
	return int(minSessionSize * math.Pow(maxSessionSize/minSessionSize, position))
}

func (g *generator) setSession(key int) exchange {
	return redisExchange("+OK\r\n", "SET", keyName(key), g.value(sessionSize(key)), "EX", longTTL)
}

// sessions reads a session and extends its TTL in 90 % of the requests, and rewrites one in 9 %. The
// others alternate between a login and the logout of that session.
func (g *generator) sessions(requests int) load {
	next := func(i int) exchange {
		key, newKey := g.IntN(g.keys), g.keys+i/200
		switch {
		case i%200 == 0:
			return g.setSession(newKey)
		case i%200 == 100: // In a later wave than the login
			return redisExchange(":1\r\n", "DEL", keyName(newKey))
		case i%100 < 10:
			return g.setSession(key)
		}
		e := redisExchange(fmt.Sprintf("$%d\r\n", sessionSize(key)), "GETEX", keyName(key), "EX", longTTL)
		e.responseLen += sessionSize(key) + len("\r\n")
		return e
	}
	return load{usesRedis: true, fill: repeat(g.keys, g.setSession), measured: repeat(requests, next)}
}

func (g *generator) redisSet(key int) exchange {
	return redisExchange("+OK\r\n", "SET", keyName(key), g.value(valueSize))
}

// withNewKeys returns a load whose keys are removed again. The store holds other keys too.
func (g *generator) withNewKeys(measured []exchange) load {
	return load{usesRedis: true, fill: repeat(g.keys, g.redisSet), measured: measured, removalTime: removalTime}
}

// locks acquires a new lock in one wave, and releases it in the next. Both count as one request.
func (g *generator) locks(requests int) load {
	var measured []exchange
	for first := 0; first < requests; first += clientCount {
		var releases []exchange
		for i := range clientCount {
			key, token := keyName(g.keys+first+i), g.value(tokenSize)
			measured = append(measured, redisExchange("+OK\r\n", "SET", key, token, "NX", "EX", shortTTL))
			releases = append(releases, redisExchange(":1\r\n", "EVAL", releaseScript, "1", key, token))
		}
		measured = append(measured, releases...)
	}
	return g.withNewKeys(measured)
}

func (g *generator) limiters(requests int) load {
	count := func(i int) exchange {
		return redisExchange(":1\r\n", "EVAL", countScript, "1", keyName(g.keys+i), shortTTL)
	}
	return g.withNewKeys(repeat(requests, count))
}
