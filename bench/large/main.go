// Large measures Unkai with more data than its cache holds. All keys are scattered, and all values
// are random bytes. It runs only on Linux. A session is a key with a TTL and a value of 200 to 16,000 bytes.
//
//	large compare   one node beside Kvrocks, and beside memcached with extstore
//	large node      one node with sessions under a memory limit, and then Kvrocks
//	large cluster   three nodes under load: replace one, repair, back up and restore
//	large expire    a steady stream of new keys with TTLs
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"time"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
)

func main() { harness.Main("large", new(settings)) }

// settings holds the command-line flags.
type settings struct {
	measure        func(context.Context, *harness.Env) (harness.Report, error)
	duration       time.Duration
	gigabytes      float64       // compare, node, cluster
	only           string        // compare, node
	memoryGiB      float64       // node
	expireAfter    time.Duration // node
	rate           int           // cluster, expire
	nodes          int           // expire
	minTTL, maxTTL time.Duration
}

func (s *settings) ParseFlags(f *flag.FlagSet, args []string) error {
	if len(args) == 0 {
		args = []string{""}
	}
	var isValid func() bool
	switch args[0] {
	case "compare":
		f.Float64Var(&s.gigabytes, "gb", 10, "gigabytes of values")
		f.DurationVar(&s.duration, "duration", 30*time.Second, "total length of each load after the fill")
		f.StringVar(&s.only, "only", "unkai,kvrocks,extstore", "comma-separated systems to measure")
		s.measure, isValid = s.compareSystems, func() bool { return keysFor(s.gigabytes) > 0 }
	case "node":
		f.Float64Var(&s.gigabytes, "gb", 32, "gigabytes of sessions")
		f.Float64Var(&s.memoryGiB, "memory", 4, "memory limit in GiB, which needs root; 0 means none")
		f.DurationVar(&s.duration, "duration", 20*time.Second, "length of each load after the fill")
		f.DurationVar(&s.expireAfter, "expire-after", 30*time.Minute, "time from the start of the fill until half of the keys expire")
		f.StringVar(&s.only, "only", "unkai,kvrocks", "comma-separated systems to measure")
		s.measure, isValid = s.measureNodes, func() bool { return load.SessionsIn(s.gigabytes) > 0 && s.memoryGiB >= 0 }
	case "cluster":
		f.Float64Var(&s.gigabytes, "gb", 8, "gigabytes of sessions, which each of three nodes stores")
		f.IntVar(&s.rate, "rate", 500, "requests per second during each operation")
		s.measure, isValid = s.operateCluster, func() bool { return load.SessionsIn(s.gigabytes) > 0 && s.rate > 0 }
	case "expire":
		f.IntVar(&s.nodes, "nodes", 1, "number of nodes: 1 or 3")
		f.IntVar(&s.rate, "rate", 5000, "new keys per second")
		f.DurationVar(&s.duration, "duration", 20*time.Minute, "how long to write")
		f.DurationVar(&s.minTTL, "min-ttl", time.Minute, "shortest TTL")
		f.DurationVar(&s.maxTTL, "max-ttl", 5*time.Minute, "longest TTL")
		s.measure, isValid = s.expireKeys, func() bool {
			return (s.nodes == 1 || s.nodes == 3) && s.rate > 0 && s.minTTL >= time.Second && s.maxTTL >= s.minTTL && s.duration > s.maxTTL
		}
	default:
		return errors.New("usage: large compare|node|cluster|expire [flags]")
	}
	if err := f.Parse(args[1:]); err != nil {
		return err
	}
	hasShortDuration := f.Lookup("duration") != nil && s.duration < time.Millisecond
	if hasShortDuration || !isValid() {
		return fmt.Errorf("invalid arguments; see large %s --help", args[0])
	}
	return nil
}

// report is a result with the conditions under which it was measured.
type report struct {
	harness.Conditions
	harness.Report `json:"Result"`
}

func (s *settings) Measure(ctx context.Context, env *harness.Env) (harness.Report, error) {
	result, err := s.measure(ctx, env)
	if result == nil {
		return nil, err
	}
	return report{env.Conditions, result}, err
}

func toGB(bytes int64) float64 { return float64(bytes) / 1e9 }

func toMB(bytes int64) float64 { return float64(bytes) / 1e6 }
