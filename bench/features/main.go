// Features times each feature of a cluster through each interface that offers it. It runs beside the last
// release, and beside Valkey or memcached where they have the feature. The worst ratio comes first.
//
//	go run ./features --unkai /tmp/unkai
//	go run ./features --unkai /tmp/unkai --nodes 1
//	go run ./features --unkai /tmp/unkai --gateway
//	go run ./features --unkai /tmp/unkai --only 'redis (HGET|MGET)' --beside peers --duration 2s
//
// It runs only on Linux, and looks for valkey-server and memcached in PATH.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/system"
)

func main() {
	runtime.GOMAXPROCS(1) // Like redis-benchmark, the clients leave the other cores to the server
	harness.Main("features", new(benchmark))
}

// The names of the servers.
const (
	newBuild  = "new"
	oldBuild  = "old"
	valkey    = "valkey"
	memcached = "memcached"
)

// benchmark holds the flags, and later the results.
type benchmark struct {
	harness.Conditions
	Rounds   int
	Duration time.Duration
	Clients  int
	Nodes    int
	Gateway  bool
	Versions map[string]string // By the server's name
	Rows     []row

	groups             [][]feature
	withOld, withPeers bool
	oldPath            string
	profileDir         string
}

func (b *benchmark) ParseFlags(f *flag.FlagSet, args []string) error {
	only := f.String("only", "", "measure only the rows whose names match this regular expression")
	beside := f.String("beside", "old,peers", "what to compare with: old, peers (Valkey and memcached), both or none")
	f.StringVar(&b.oldPath, "old", "", "path of the binary to compare with; by default the last release is built")
	f.StringVar(&b.profileDir, "profile", "", "save CPU profiles of the binary under test in this directory")
	f.IntVar(&b.Rounds, "rounds", 2, "number of alternating rounds")
	f.DurationVar(&b.Duration, "duration", 100*time.Millisecond, "length of each measurement")
	f.IntVar(&b.Clients, "clients", 32, "number of clients")
	f.IntVar(&b.Nodes, "nodes", 3, "number of nodes of Unkai, and of Valkey's primary and replicas")
	f.BoolVar(&b.Gateway, "gateway", false, "connect Unkai's clients to a gateway instead of the first node")
	if err := f.Parse(args); err != nil {
		return err
	}
	if b.Rounds < 1 || b.Clients < 1 || b.Nodes < 1 || b.Duration < time.Millisecond {
		return errors.New("expected at least 1 node, 1 client and 1 round of 1 ms")
	}
	if b.profileDir != "" && b.Duration < time.Second {
		return errors.New("--profile needs a --duration of at least 1s")
	}
	if !slices.Contains([]string{"old,peers", "peers,old", "old", "peers", "none"}, *beside) {
		return fmt.Errorf("invalid --beside %q: must be old, peers, old,peers or none", *beside)
	}
	b.withOld = strings.Contains(*beside, "old")
	b.withPeers = strings.Contains(*beside, "peers")
	return b.selectFeatures(*only)
}

func (b *benchmark) selectFeatures(only string) error {
	pattern, err := regexp.Compile(only)
	if err != nil {
		return fmt.Errorf("invalid --only: %w", err)
	}
	isOmitted := func(f feature) bool { return !pattern.MatchString(f.name) || (b.Gateway && f.bypassesGateway) }
	for _, group := range listGroups() {
		group = slices.DeleteFunc(group, isOmitted)
		if len(group) > 0 {
			b.groups = append(b.groups, group)
		}
	}
	if len(b.groups) == 0 {
		return fmt.Errorf("no row matches %q", only)
	}
	return nil
}

func (b *benchmark) Measure(ctx context.Context, env *harness.Env) (_ harness.Report, err error) {
	b.Conditions, b.Versions = env.Conditions, map[string]string{}
	if b.profileDir != "" {
		if err := os.MkdirAll(b.profileDir, 0o755); err != nil {
			return nil, err
		}
	}
	if b.withOld && b.oldPath == "" {
		if b.oldPath, err = harness.BuildLastRelease(ctx, env.Dir); err != nil {
			return nil, fmt.Errorf("build the last release, or pass --old: %w", err)
		}
	}
	for _, group := range b.groups {
		err = errors.Join(b.measureGroup(ctx, env, group), env.StopServers())
		if err != nil {
			break
		}
	}
	slices.SortStableFunc(b.Rows, compareRows)
	return b, err
}

// configsFor returns the servers that a group needs.
func (b *benchmark) configsFor(group []feature) []system.Config {
	kind := system.UnkaiAllPorts
	if b.Gateway {
		kind = system.UnkaiGateway
	}
	configs := []system.Config{{Name: newBuild, Kind: kind, Nodes: b.Nodes}}
	if b.withOld {
		configs = append(configs, system.Config{Name: oldBuild, Kind: kind, Nodes: b.Nodes, Path: b.oldPath})
	}
	peers := []system.Config{
		{Name: valkey, Kind: system.Valkey, Nodes: b.Nodes},
		{Name: memcached, Kind: system.Memcached},
	}
	for _, peer := range peers {
		isNeeded := slices.ContainsFunc(group, func(f feature) bool { return f.peer == peer.Name })
		if b.withPeers && isNeeded {
			configs = append(configs, peer)
		}
	}
	return configs
}
