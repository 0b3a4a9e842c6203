package main

import (
	"context"

	"unkai/bench/internal/aggregate"
	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
	"unkai/internal/base/sample"
)

// group is a set of rows that share their servers.
// A row is one metric of the report. It compares two builds of Unkai: the last release ("old") and the checkout
// ("new"). A peer is another system, such as memcached, that serves as a reference.
type group struct {
	name     string
	clusters []system.Config // Each runs once for each build, whose name prefixes its own
	peer     *system.Kind    // If not nil, it runs under the name "peer"
	conns    int
	measure  func(*benchmark, context.Context) error
}

func (g group) String() string { return g.name }

var (
	oneNode         = []system.Config{{Nodes: 1}}
	threeNodes      = []system.Config{{Nodes: 3}}
	oneRedisNode    = []system.Config{{Nodes: 1, Kind: system.UnkaiRedis}}
	threeRedisNodes = []system.Config{{Nodes: 3, Kind: system.UnkaiRedis}}
	withQuotas      = []system.Config{{Name: "3", Nodes: 3, Cores: 0.1}, {Name: "12", Nodes: 12, Cores: 0.1}}
	// Failover selects the default timeouts, from which a node derives some of its timers.
	idleNodes = []system.Config{{Nodes: 8, Failover: true}}
)

var allGroups = []group{
	{"single", oneNode, system.Memcached, 256, (*benchmark).measureSingleNode},
	{"cluster", threeNodes, nil, 64, (*benchmark).measureCluster},
	{"web1", oneRedisNode, nil, 64, (*benchmark).measureWeb},
	{"web3", threeRedisNodes, nil, 64, (*benchmark).measureWeb},
	{"touch", threeNodes, nil, 64, (*benchmark).measureTouch},
	{"pipelines1", oneNode, nil, 12, (*benchmark).measurePipelines},
	{"pipelines3", threeNodes, nil, 12, (*benchmark).measurePipelines},
	{"counters1", oneRedisNode, nil, 12, (*benchmark).measurePipelines},
	{"counters3", threeRedisNodes, nil, 12, (*benchmark).measurePipelines},
	{"fairness", threeNodes, nil, smallClients, (*benchmark).measureFairness},
	{"etcd", threeNodes, system.Etcd, 64, (*benchmark).measureEtcd},
	{"device", oneNode, nil, 64, (*benchmark).measureDeviceGets},
	{"overwrite", oneNode, system.Kvrocks, 64, (*benchmark).measureOverwrites},
	{"scaling", withQuotas, nil, 0, (*benchmark).measureScaling},
	{"idle", idleNodes, nil, 1, (*benchmark).measureIdle},
}

const ttl = 24 * 60 * 60

// These requests use separate ranges of keys, so a set with a TTL always extends one.
var (
	plainSet    = load.Request{Op: load.Set, Size: 100}
	expiringSet = load.Request{Op: load.Set, Key: 1 << 40, Size: 100, TTL: ttl}
	largeSet    = load.Request{Op: load.Set, Key: 2 << 40, Size: 16_000, TTL: ttl}
)

// namedRequest is a load that repeats one request on random keys.
type namedRequest struct {
	name string
	load.Request
}

// fillAndCompare stores n keys for each request, and returns the results of each request.
func (b *benchmark) fillAndCompare(ctx context.Context, n int, requests ...namedRequest) ([]harness.Results, error) {
	var results []harness.Results
	filled := map[int]bool{}
	for _, r := range requests {
		if !filled[r.Key] {
			if _, err := b.env.Fill(ctx, r.Key, r.Key+n, r.WithOp(load.Set).WithKey); err != nil {
				return nil, err
			}
			filled[r.Key] = true
		}
		// The machine's speed drifts, so no other load may run between the builds' turns.
		result, err := b.env.Compare(ctx, b.Schedule, harness.Load{Name: r.name, Workload: load.Random(r.Request, n)})
		if err != nil {
			return nil, err
		}
		results = append(results, result...)
	}
	return results, nil
}

func rateRelativeToPeer(r harness.Results) func(string) sample.Values {
	return func(build string) sample.Values { return r.Rates(build).Divide(r.Rates("peer")) }
}

func (b *benchmark) measureSingleNode(ctx context.Context) error {
	r, err := b.fillAndCompare(ctx, b.Keys, namedRequest{"single ttl", expiringSet}, namedRequest{"single set", plainSet})
	if err != nil {
		return err
	}
	b.addRow("One node, synced sets with a TTL, throughput relative to memcached", rateRelativeToPeer(r[0]))
	b.addRow("The same without a TTL", rateRelativeToPeer(r[1]))
	b.addRow("One node, CPU per set with a TTL (µs)", r[0].CPU)
	b.addRow("One node, CPU per set without a TTL (µs)", r[1].CPU)
	return nil
}

func (b *benchmark) measureCluster(ctx context.Context) error {
	r, err := b.fillAndCompare(ctx, b.Keys,
		namedRequest{"cluster get", expiringSet.WithOp(load.Get)},
		namedRequest{"cluster ttl", expiringSet},
		namedRequest{"cluster set", plainSet})
	if err != nil {
		return err
	}
	b.addRow("Three nodes, CPU per get (µs)", r[0].CPU)
	b.addRow("Three nodes, CPU per set with a TTL (µs)", r[1].CPU)
	b.addRow("Three nodes, CPU per set without a TTL (µs)", r[2].CPU)
	return nil
}

// measureWeb measures the loads of bench/sessions through the Redis port.
func (b *benchmark) measureWeb(ctx context.Context) error {
	sessions := b.Keys / 5
	if _, err := b.env.Fill(ctx, 0, sessions, load.WebSession); err != nil {
		return err
	}
	cluster := "One node"
	if b.servers[0].Nodes > 1 {
		cluster = "Three nodes"
	}
	warmUp := min(load.RemovalTime, 3*b.Duration) // A short trial run need not reach the steady state
	for _, l := range []harness.Load{
		{Name: "session request", Workload: load.Sessions(sessions, load.GetAndTouch)},
		{Name: "lock", Workload: load.Locks(), WarmUp: warmUp},
		{Name: "rate limiter", Workload: load.Limiters(), WarmUp: warmUp},
	} {
		r, err := b.env.Compare(ctx, b.Schedule, l)
		if err != nil {
			return err
		}
		b.addRow(cluster+", CPU per "+l.Name+" (µs)", r[0].CPU)
	}
	return nil
}

func (b *benchmark) measureTouch(ctx context.Context) error {
	r, err := b.fillAndCompare(ctx, b.Keys/20,
		namedRequest{"touch small", expiringSet.WithOp(load.Touch)},
		namedRequest{"touch large", largeSet.WithOp(load.Touch)})
	if err != nil {
		return err
	}
	for i, size := range []string{"100 B", "16 kB"} {
		b.addRow("Three nodes, bytes written per touch of "+size, func(build string) sample.Values {
			return aggregate.Collect(r[i][build], func(r system.Result) float64 { return r.PerRequest(r.Used.Written) })
		})
		b.addRow("Three nodes, CPU per touch of "+size+" (µs)", r[i].CPU)
	}
	return nil
}

func (b *benchmark) measureEtcd(ctx context.Context) error {
	r, err := b.fillAndCompare(ctx, b.Keys/20, namedRequest{"etcd get", plainSet.WithOp(load.Get)}, namedRequest{"etcd set", plainSet})
	if err != nil {
		return err
	}
	b.addRow("Three nodes, reads, throughput relative to etcd", rateRelativeToPeer(r[0]))
	b.addRow("Three nodes, writes, throughput relative to etcd", rateRelativeToPeer(r[1]))
	return nil
}

// compareBeyondMemory stores values of 1 kB, and measures op while they are not in the page cache.
func (b *benchmark) compareBeyondMemory(ctx context.Context, name string, op load.Op) ([]harness.Results, error) {
	set := load.Request{Op: load.Set, Size: 1000}
	n := int(b.Gigabytes*1e9) / set.Size
	if err := b.env.CheckSpace(float64(len(b.servers)) * b.Gigabytes); err != nil {
		return nil, err
	}
	if _, err := b.env.Fill(ctx, 0, n, set.WithKey); err != nil {
		return nil, err
	}
	return b.env.Compare(ctx, b.Schedule, harness.Load{
		Name:     name,
		Workload: load.Random(set.WithOp(op), n),
		Cold:     load.Random(set.WithOp(load.Get), n),
	})
}

func (b *benchmark) measureDeviceGets(ctx context.Context) error {
	r, err := b.compareBeyondMemory(ctx, "device get", load.Get)
	if err != nil {
		return err
	}
	b.addRow("Gets beyond memory, CPU (µs)", r[0].CPU)
	return nil
}

func (b *benchmark) measureOverwrites(ctx context.Context) error {
	r, err := b.compareBeyondMemory(ctx, "device overwrite", load.Set)
	if err != nil {
		return err
	}
	// A median would hide the compactions that occur in only some rounds.
	b.addRow("Overwrites beyond memory, CPU relative to Kvrocks, total of all rounds", func(build string) sample.Values {
		return sample.Values{system.Sum(r[0][build]).CPUMicros() / system.Sum(r[0]["peer"]).CPUMicros()}
	})
	return nil
}

func (b *benchmark) measureScaling(ctx context.Context) error {
	loads, r, err := b.env.MeasureScaling(ctx, b.Schedule, b.Keys, false /* goClient */)
	if err != nil {
		return err
	}
	for i, l := range loads {
		b.addRow(l.Name+", throughput of 12 nodes relative to 3, with 0.1 cores each", func(build string) sample.Values {
			return r[i].Rates(build + "12").Divide(r[i].Rates(build + "3"))
		})
		b.addRow(l.Name+", CPU on 12 nodes (µs)", func(build string) sample.Values { return r[i].CPU(build + "12") })
	}
	return nil
}

func (b *benchmark) measureIdle(ctx context.Context) error {
	r, err := b.env.Compare(ctx, b.Schedule, harness.Load{Name: "idle"})
	if err != nil {
		return err
	}
	b.addRow("Idle CPU per node, eight nodes (% of a core)", func(build string) sample.Values {
		return aggregate.Collect(r[0][build], func(r system.Result) float64 {
			return 100 * r.Used.CPU.Seconds() / r.Elapsed.Seconds() / float64(idleNodes[0].Nodes)
		})
	})
	return nil
}
