package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/bench/internal/system"
	"unkai/bench/internal/wire"
	"unkai/internal/base/wait"
)

// scenario is one kind of noisy tenant, and the quiet tenant that it is most likely to harm.
type scenario struct {
	name  string
	nodes int
	flags []string // Of the nodes
	setup []step
	noisy noisyTenant
	quiet quietTenant
}

// step prepares a cluster.
type step func(context.Context, *system.Server) error

func command(line string) step {
	return func(ctx context.Context, s *system.Server) error { return s.RunCommand(ctx, strings.Fields(line)...) }
}

// write sends a request once for each of n numbers, which replace [wire.Key].
func write(n int, r wire.Request) step {
	return func(ctx context.Context, s *system.Server) error { return s.WriteKeys(ctx, n, r) }
}

func pause(d time.Duration) step {
	return func(ctx context.Context, _ *system.Server) error { return wait.Sleep(ctx, d) }
}

func filler(size int) string { return strings.Repeat("x", size) }

// storeAndRead returns a quiet tenant that stores a new durable key and reads it.
func storeAndRead(size int, rate float64) quietTenant {
	const key = "quiet:" + wire.Unique
	return quietTenant{rate, []wire.Request{wire.Store("set", key, filler(size)), wire.Text("get " + key)}}
}

var ordinaryTenant = storeAndRead(200, 200)

func listScenarios() []scenario {
	const largeValue = 1_000_000
	list := wire.Command("RPUSH noisy", slices.Repeat([]string{"x"}, 250_000)...)
	value := write(1, wire.Store("set", "noisy", filler(largeValue)))
	return []scenario{
		{name: "none", quiet: ordinaryTenant},
		tombstones(),
		unreadReplies("Redis", write(2, list), wire.Command("LRANGE noisy 0 -1").Times(3)),
		unreadReplies("memcached", value, wire.Text("get"+strings.Repeat(" noisy", 20))),
		unreadReplies("HTTP", value, wire.REST("GET", "/v1/keys/noisy", "").Times(20)),
		flushBesideCaches(),
		frequentFlushes(),
		listings(),
		deepPipeline(),
		hashTagDeletes(),
		fullNamespaces(),
	}
}

// tombstones evicts keys while a node is down, so that no tombstone can be purged. A small store and long keys
// shorten the time in which the tombstones would fill the store.
func tombstones() scenario {
	killLastNode := func(ctx context.Context, s *system.Server) error {
		if err := s.Procs[s.Nodes-1].Kill(); err != nil {
			return err
		}
		return s.WaitForDeadNode(ctx, s.Nodes-1)
	}
	set := wire.Store("set", "noisy:"+filler(200)+wire.Unique, filler(100))
	return scenario{
		name:  "evictions, one node down",
		nodes: 3,
		flags: []string{"--store", "memory", "--memory", "8MiB"},
		setup: []step{command("namespace set noisy: --max-bytes 1MiB --evict"), killLastNode},
		noisy: noisyTenant{clients: 32, headStart: 45_000, requests: []wire.Request{set}},
		quiet: ordinaryTenant,
	}
}

// unreadReplies requests more than the node's buffers hold. The quiet tenant's values need buffers too.
func unreadReplies(protocol string, setup step, read wire.Request) scenario {
	return scenario{
		name:  "unread replies, " + protocol,
		setup: []step{setup},
		noisy: noisyTenant{clients: 200, pause: time.Hour, requests: []wire.Request{read.Unread()}},
		quiet: storeAndRead(100_000, 50),
	}
}

// namespaces is the number of namespaces whose prefix is namespacePrefix.
const (
	namespaces      = 100
	namespacePrefix = "team" + wire.Key + ":"
)

// fillNamespaces creates namespaces with a limit, and stores keys of about 1 kB in each.
func fillNamespaces(evict bool, maxBytes, keys int) []step {
	settings := fmt.Sprintf(`{"do":"set","prefix":%q,"max_bytes":%d,"evict":%t}`, namespacePrefix, maxBytes, evict)
	steps := []step{write(namespaces, wire.REST("POST", "/v1/namespaces", settings))}
	for key := range keys {
		steps = append(steps, write(namespaces, wire.Store("set", fmt.Sprint(namespacePrefix, key), filler(980))))
	}
	return steps
}

// flushes returns a scenario in which a tenant flushes its own empty cache.
func flushes(name string, interval time.Duration) scenario {
	return scenario{
		name:  name,
		flags: []string{"--flush-prefix", "noisy:"},
		setup: []step{command("namespace set noisy: --evict")},
		noisy: noisyTenant{clients: 1, pause: interval, requests: []wire.Request{wire.Text("flush_all")}},
	}
}

func flushBesideCaches() scenario {
	s := flushes("flushes beside 100 full caches", time.Second)
	s.setup = append(s.setup, fillNamespaces(true /* evict */, 400_000, 384)...)
	// New caches reject some writes without any flush, until the node has started to evict from all of them.
	s.setup = append(s.setup, pause(8*time.Second))
	s.quiet = quietTenant{800, []wire.Request{wire.Store("set", namespacePrefix+wire.Unique, filler(980))}}
	return s
}

func frequentFlushes() scenario {
	s := flushes("a flush every 50 ms", 50*time.Millisecond)
	s.setup = append(s.setup, command("namespace set quiet: --max-bytes 1GB"))
	s.quiet = ordinaryTenant
	return s
}

// listings scans all keys, because no key has the prefix. The quiet tenant finds one key by an index.
func listings() scenario {
	list := wire.REST("GET", "/v1/keys?prefix=noisy:absent", "")
	return scenario{
		name: "listings beside index lookups",
		setup: []step{
			command("index add quiet: user --wait"),
			write(1, wire.Store("set", "quiet:1", `{"user":"joe"}`)),
			write(300_000, wire.Store("set", "noisy:"+wire.Key, filler(10))),
		},
		noisy: noisyTenant{clients: 8, requests: []wire.Request{list}},
		quiet: quietTenant{25, []wire.Request{wire.REST("GET", "/v1/keys?prefix=quiet:&user=joe", "")}},
	}
}

// deepPipeline sends more writes at once than a node has workers for forwarded requests.
func deepPipeline() scenario {
	pipeline := wire.Store("set", "noisy:"+wire.Member, filler(100)).Times(5000)
	return scenario{
		name:  "a pipeline of 5,000 writes",
		nodes: 3,
		noisy: noisyTenant{clients: 1, requests: []wire.Request{pipeline}},
		quiet: ordinaryTenant,
	}
}

func hashTagDeletes() scenario {
	var pairs []string
	for key := range 10_000 {
		pairs = append(pairs, fmt.Sprint("noisy:{tag}", key), "1")
	}
	remove := wire.REST("DELETE", "/v1/keys?prefix=noisy:%7Btag%7D", "")
	return scenario{
		name:  "prefix deletes of a hash tag",
		setup: []step{command("namespace set noisy: --hash-tags")},
		noisy: noisyTenant{clients: 1, requests: []wire.Request{wire.Command("MSET", pairs...), remove}},
		quiet: ordinaryTenant,
	}
}

func fullNamespaces() scenario {
	set := wire.Store("set", namespacePrefix+wire.Unique, filler(5000))
	return scenario{
		name:  "writes to 100 full namespaces",
		setup: fillNamespaces(false /* evict */, 100_000, 98),
		noisy: noisyTenant{clients: 1, pause: 20 * time.Millisecond, isRejected: true, requests: []wire.Request{set}},
		quiet: ordinaryTenant,
	}
}
