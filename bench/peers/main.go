// Peers compares a three-node Unkai cluster with etcd, a NATS JetStream key-value bucket and Valkey.
// In each round, it starts each system on this machine, measures it under load, kills one node and
// stops it. It runs only on Linux.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"time"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/system"
)

func main() { harness.Main("peers", new(settings)) }

// numNodes is the number of data nodes in every system.
const numNodes = 3

// peer is a system, with the guarantees of its writes and reads.
type peer struct {
	system.Config
	writes, reads string
}

var allPeers = []peer{
	{system.Config{Name: "unkai", Kind: system.Unkai}, "synced on 2 of 3 nodes", "linearizable, from any node"},
	{system.Config{Name: "etcd", Kind: system.Etcd}, "synced on 2 of 3 nodes", "linearizable, from any node"},
	{system.Config{Name: "nats", Kind: system.NATS("always")}, "synced on 2 of 3 nodes (sync_interval: always)", "from any replica, may be stale"},
	{system.Config{Name: "valkey", Kind: system.Valkey}, "synced on the master, in memory on 1 of 2 replicas (WAIT 1)", "from the master, not confirmed by others"},
	{system.Config{Name: "nats-lazy", Kind: system.NATS("2m")}, "in memory on 2 of 3 nodes, synced every 2 minutes (its default)", "from any replica, may be stale"},
}

// settings holds the command-line flags.
type settings struct {
	harness.Schedule
	afterKill time.Duration
	keys      int
	only      string
	ownConns  bool
	peers     []peer
}

func (s *settings) ParseFlags(f *flag.FlagSet, args []string) (err error) {
	f.IntVar(&s.Rounds, "rounds", 3, "number of times to measure each system")
	f.DurationVar(&s.Duration, "duration", 3*time.Second, "length of each measurement")
	f.DurationVar(&s.afterKill, "after-kill", 12*time.Second, "how long to measure after killing a node; 0 skips the kill")
	f.IntVar(&s.Conns, "connections", 64, "number of concurrent clients, spread over all nodes")
	f.IntVar(&s.keys, "keys", 5000, "keys that reads and writes choose from")
	f.StringVar(&s.only, "only", "", fmt.Sprint("comma-separated systems to compare, from ", allPeers))
	f.BoolVar(&s.ownConns, "own-connections", false, "give each etcd and NATS client its own connection, which is slower")
	if err := f.Parse(args); err != nil {
		return err
	}
	if s.Rounds < 1 || s.Duration < time.Millisecond || s.Conns < numNodes || s.keys < 1 {
		return errors.New("expected at least 1 round, 1 ms, 3 connections and 1 key")
	}
	s.peers, err = harness.Select(cmp.Or(s.only, "unkai,etcd,nats,valkey"), allPeers)
	return err
}

// Measure runs all rounds. A missing system is reported, or is an error if --only lists it.
func (s *settings) Measure(ctx context.Context, env *harness.Env) (harness.Report, error) {
	r := &report{Conditions: env.Conditions}
	var available []system.Config
	for _, p := range s.peers {
		p.Nodes, p.Failover, p.OwnConns = numNodes, true, s.ownConns
		switch err := env.Locate(ctx, &p.Config); {
		case err == nil:
			available = append(available, p.Config)
			r.Systems = append(r.Systems, systemInfo{Name: p.Name, Version: p.Version(ctx), Writes: p.writes, Reads: p.reads})
		case s.only != "" || ctx.Err() != nil:
			return nil, err
		default:
			r.Missing = append(r.Missing, missingSystem{Name: p.Name, Why: err.Error(), Get: p.Kind.Install})
		}
	}
	for round, c := range harness.Alternate("peers", s.Rounds, available) {
		m, err := s.measureSystem(ctx, env, c, round)
		if err = errors.Join(err, env.StopServers()); err != nil {
			return nil, fmt.Errorf("%s: %w", c.Name, err)
		}
		r.Measured = append(r.Measured, m)
	}
	r.LoadAfter = harness.LoadAverage()
	r.computeRatios()
	return r, nil
}
