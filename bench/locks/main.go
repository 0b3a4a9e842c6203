// Command locks runs a lock library and counters through failovers of Unkai's Redis port and of
// Valkey with Sentinel. It reports double grants, lost increments and the longest pause.
//
// It runs in its own user and network namespaces, so it needs no root and cannot download modules.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/system"
	"unkai/internal/base/wait"
)

const (
	nodes     = 3
	redisPort = "6379"

	timeBeforeFault = 3 * time.Second
	timeAfterFault  = 3 * time.Second
)

var systems = []system.Config{
	{Name: "unkai", Kind: system.Unkai, Args: []string{"--redis", net.JoinHostPort("", redisPort)}},
	{Name: "valkey", Kind: system.Valkey},
	{Name: "valkey-min-replicas", Kind: system.Valkey, Args: []string{"--min-replicas-to-write", "1", "--min-replicas-max-lag", "1"}},
}

func main() {
	if err := system.EnterPrivateNetwork("--map-root-user"); err != nil {
		log.Fatalf("locks: %v", err)
	}
	logging.Disable() // The faults make the clients log thousands of errors.
	harness.Main("locks", new(benchmark))
}

type benchmark struct {
	systems  []system.Config
	faults   []fault
	rounds   int
	duration time.Duration
}

func (b *benchmark) ParseFlags(f *flag.FlagSet, args []string) (err error) {
	only := f.String("only", "unkai,valkey,valkey-min-replicas", "systems to measure")
	faultNames := f.String("faults", "kill,pause,partition", "faults to inject")
	f.IntVar(&b.rounds, "rounds", 3, "failovers for each system and fault")
	f.DurationVar(&b.duration, "duration", 8*time.Second, "duration of each fault")
	if err := f.Parse(args); err != nil {
		return err
	}
	if b.rounds < 1 || b.duration <= 0 {
		return errors.New("--rounds and --duration must be positive")
	}
	if b.faults, err = harness.Select(*faultNames, faults); err != nil {
		return fmt.Errorf("--faults: choose from %v", faults)
	}
	b.systems, err = harness.Select(*only, systems)
	return err
}

func (b *benchmark) Measure(ctx context.Context, env *harness.Env) (_ harness.Report, err error) {
	r := &report{Conditions: env.Conditions}
	for i := range b.systems {
		if err := env.Locate(ctx, &b.systems[i]); err != nil {
			return nil, err
		}
		r.Versions = append(r.Versions, b.systems[i].Version(ctx))
	}
	lan := new(system.Network)
	defer func() { err = errors.Join(err, lan.Close()) }()
	if err := lan.Create(nodes); err != nil {
		return nil, err
	}
	for _, f := range b.faults {
		results := map[string][]result{}
		for _, config := range harness.Alternate(f.name, b.rounds, b.systems) {
			config.Nodes = nodes
			config.Failover = true
			config.Hosts = lan.Hosts
			servers, err := env.Start(ctx, config)
			if err != nil {
				return nil, err
			}
			outcome, err := b.runFailover(ctx, servers[0], f)
			if err = errors.Join(err, env.StopServers()); err != nil {
				return nil, fmt.Errorf("%s, %s: %w", config, f, err)
			}
			results[config.Name] = append(results[config.Name], outcome)
		}
		for _, config := range b.systems {
			r.Rows = append(r.Rows, row{f.name, config.Name, results[config.Name]})
		}
	}
	return r, nil
}

// runFailover runs the workload through one fault. s is the whole cluster. The fault affects its first host, which
// has Valkey's primary.
func (b *benchmark) runFailover(ctx context.Context, s *system.Server, f fault) (result, error) {
	w := startWorkload(ctx, s)
	err := errors.Join(
		wait.Sleep(ctx, timeBeforeFault),
		f.inject(s),
		wait.Sleep(ctx, b.duration),
		f.repair(s),
		wait.Sleep(ctx, timeAfterFault),
	)
	w.stop()
	if err != nil {
		return result{}, err
	}
	return w.check(ctx, s)
}
