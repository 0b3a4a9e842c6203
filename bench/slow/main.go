// Command slow makes each of three nodes slow in turn, and reports the errors and the latency of the
// other nodes' clients over time. It needs root, and runs in its own network and mount namespaces. Valkey's
// clients all use its primary, even if that is the slow node.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
	"unkai/internal/base/wait"
)

const (
	nodes           = 3
	keys            = 5000
	connsPerNode    = 128
	timeBeforeFault = 2 * time.Second
)

var systems = []system.Config{
	{Name: "unkai", Kind: system.Unkai},
	{Name: "unkai-gateway", Kind: system.UnkaiGateway},
	{Name: "etcd", Kind: system.Etcd},
	{Name: "valkey", Kind: system.Valkey},
}

var set = load.Request{Op: load.Set, Size: 2000}

// nextRequest returns 70 % gets, 20 % sets and 10 % compare-and-swaps.
func nextRequest() load.Request {
	ops := [10]load.Op{load.Set, load.Set, load.CompareAndSwap}
	return set.WithKey(rand.IntN(keys)).WithOp(ops[rand.IntN(len(ops))])
}

func main() {
	if err := system.EnterPrivateNetwork("--mount"); err != nil {
		log.Fatalf("slow: %v", err)
	}
	harness.Main("slow", new(benchmark))
}

type benchmark struct {
	systems  []system.Config
	faults   []fault
	rounds   int
	rate     float64
	duration time.Duration
	after    time.Duration
	etcd     string
	chart    string
}

func (b *benchmark) ParseFlags(f *flag.FlagSet, args []string) (err error) {
	only := f.String("only", "unkai-gateway,etcd,valkey", "systems to measure; unkai omits the gateway")
	baseline := f.String("baseline", "", "path of another unkai binary, for the systems baseline and baseline-gateway")
	faultNames := f.String("faults", "stop,hang,fsync,cpu,mtu", "faults to inject; there is also loss")
	f.IntVar(&b.rounds, "rounds", nodes, "runs for each system and fault; each slows the next node")
	f.Float64Var(&b.rate, "rate", 500, "requests per second")
	f.DurationVar(&b.duration, "duration", 6*time.Second, "duration of each fault")
	f.DurationVar(&b.after, "after", 2*time.Second, "duration of the load after each fault")
	f.StringVar(&b.etcd, "etcd", "", "path of etcd; by default it is built from the module cache")
	f.StringVar(&b.chart, "chart", "", "write a chart to this SVG file")
	if err := f.Parse(args); err != nil {
		return err
	}
	if b.rounds < 1 || b.rate < 10 || b.duration <= gracePeriod || b.after < 0 {
		return errors.New("expected at least 1 round, 10 requests per second, and a fault of over a second")
	}
	if b.faults, err = harness.Select(*faultNames, faults); err != nil {
		return fmt.Errorf("--faults: choose from %v", faults)
	}
	choices := slices.Clone(systems)
	if *baseline != "" {
		choices = append(choices,
			system.Config{Name: "baseline", Kind: system.Unkai, Path: *baseline},
			system.Config{Name: "baseline-gateway", Kind: system.UnkaiGateway, Path: *baseline})
	}
	b.systems, err = harness.Select(*only, choices)
	return err
}

func (b *benchmark) Measure(ctx context.Context, env *harness.Env) (_ harness.Report, err error) {
	var lan system.Network
	var disks []string
	defer func() {
		err = errors.Join(err, env.StopServers(), lan.Close())
		for _, dir := range disks {
			err = errors.Join(err, run(exec.Command("umount", "--lazy", dir)))
		}
	}()
	if err := lan.Create(nodes); err != nil {
		return nil, err
	}
	for node := range nodes {
		dir := filepath.Join(env.Dir, fmt.Sprint("disk", node))
		if err := mountDisk(dir); err != nil {
			return nil, err
		}
		disks = append(disks, dir)
	}
	r := &report{Conditions: env.Conditions}
	for _, f := range b.faults {
		outcomes := map[string][]load.Outcome{}
		for round, config := range harness.Alternate(f.name, b.rounds, b.systems) {
			config.Nodes = nodes
			config.Failover = true
			config.Hosts = lan.Hosts
			config.Disks = disks
			if config.Kind == system.Etcd {
				config.Path = b.etcd
			}
			servers, err := env.Start(ctx, config)
			if err != nil {
				return r, err
			}
			result, err := b.runFault(ctx, servers[0], f, round)
			if err = errors.Join(err, env.StopServers()); err != nil {
				return r, fmt.Errorf("%s, %s: %w", config, f, err)
			}
			outcomes[config.Name] = append(outcomes[config.Name], result...)
		}
		for _, config := range b.systems {
			r.Rows = append(r.Rows, b.newRow(f.title, config.Name, outcomes[config.Name]))
		}
	}
	return r, b.drawChart(r.Rows).Save(b.chart)
}

// runFault slows the leader in the first round, and the following nodes in later rounds.
func (b *benchmark) runFault(ctx context.Context, s *system.Server, f fault, round int) ([]load.Outcome, error) {
	clients, err := s.Connect(ctx, nodes*connsPerNode)
	if err != nil {
		return nil, err
	}
	if filled, _ := load.Run(ctx, clients[:connsPerNode], load.Fill(0, keys, set.WithKey), 0); filled.Succeeded < keys {
		return nil, fmt.Errorf("fill: %s", filled.FirstRejection)
	}
	leader, err := s.FindLeader(ctx)
	if err != nil {
		return nil, err
	}
	slow := (max(leader, 0) + round) % nodes
	var pools []*load.Pool // One for each healthy node and client library
	// Client i uses node i % nodes. A gateway's clients alternate between memcached and Redis instead.
	for first := range 2 * nodes {
		if first%nodes != slow {
			pool := new(load.Pool)
			for i := first; i < len(clients); i += 2 * nodes {
				pool.Put(clients[i])
			}
			pools = append(pools, pool)
		}
	}
	faultErr := make(chan error)
	time.AfterFunc(timeBeforeFault, func() {
		end, err := f.inject(s, slow)
		if err == nil {
			err = errors.Join(wait.Sleep(ctx, b.duration), end())
		}
		faultErr <- err
	})
	await := load.Arrivals{Rate: b.rate, Duration: timeBeforeFault + b.duration + b.after, Next: nextRequest}.Start(ctx, pools)
	return await(), <-faultErr
}
