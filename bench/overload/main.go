// Command overload offers three CPU-limited nodes from half to ten times their capacity, at a fixed
// arrival rate. It reports the requests that succeed in time. It needs root for the cgroups.
//
//	overload         rising loads from a fixed number of connections
//	overload storm   one load from clients that open any number of connections
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"time"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
)

const (
	nodes = 3
	keys  = 5000
	// minSize is the length of the random prefix that load.Client.Send puts in each value.
	minSize = 8
	// counterTTL is in seconds.
	counterTTL = 3600
	// minConns is the number of clients with which the search for the capacity starts.
	minConns      = 192
	clientTimeout = time.Second
	// warmUp is the start of each step, in which queues fill or drain. It is not counted.
	warmUp = 2 * time.Second
)

var systems = []system.Config{
	{Name: "unkai", Kind: system.Unkai},
	{Name: "unkai-redis", Kind: system.UnkaiRedis},
	{Name: "etcd", Kind: system.Etcd},
	{Name: "valkey", Kind: system.Valkey},
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == "storm" {
		harness.MainWithArgs("overload storm", new(storm), os.Args[2:])
		return
	}
	harness.Main("overload", new(benchmark))
}

type benchmark struct {
	systems    []system.Config
	cores      float64
	conns      int
	retries    int
	size       int
	isLimiter  bool
	onlyWrites bool
	reconnects bool
	factors    []float64
	duration   time.Duration
	etcd       string
	chart      string
}

func (b *benchmark) ParseFlags(f *flag.FlagSet, args []string) (err error) {
	only := f.String("only", "unkai,etcd,valkey", "systems to measure; unkai-redis uses the Redis port")
	f.IntVar(&b.size, "size", 1000, "size of a value in bytes")
	f.BoolVar(&b.isLimiter, "limiter", false, "increment the counters of a rate limiter, with a script in the Redis protocol")
	f.BoolVar(&b.onlyWrites, "writes", false, "send only sets")
	f.BoolVar(&b.reconnects, "reconnect", false, "open a connection for each request; only for the memcached protocol")
	loads := f.String("loads", "0.5,0.8,1,1.2,2,5,10", "offered loads, relative to the capacity")
	f.Float64Var(&b.cores, "cores", 0.1, "CPU quota of each node")
	f.IntVar(&b.conns, "conns", 3000, "maximum number of requests in flight")
	f.IntVar(&b.retries, "retries", 2, "retries after an error or a timeout")
	f.DurationVar(&b.duration, "duration", 10*time.Second, "measured time at each load")
	f.StringVar(&b.etcd, "etcd", "", "path of etcd; by default it is built")
	f.StringVar(&b.chart, "chart", "", "write a chart to this SVG file")
	if err := f.Parse(args); err != nil {
		return err
	}
	if b.size < minSize {
		return fmt.Errorf("--size: must be at least %d bytes, not %d", minSize, b.size)
	}
	isLoadValid := b.conns >= minConns && b.retries >= 0
	if !isLoadValid || b.cores < 0.01 || b.duration < time.Second {
		return fmt.Errorf("expected at least 0.01 cores, %d connections and one second", minConns)
	}
	for text := range strings.SplitSeq(*loads+",0.5", ",") { // The last step shows the recovery
		factor, err := strconv.ParseFloat(text, 64)
		if err != nil || factor <= 0 {
			return fmt.Errorf("--loads: %q is not a positive number", text)
		}
		b.factors = append(b.factors, factor)
	}
	b.systems, err = harness.Select(*only, systems)
	return err
}

func (b *benchmark) Measure(ctx context.Context, env *harness.Env) (harness.Report, error) {
	r := &report{Conditions: env.Conditions, Factors: b.factors}
	for _, config := range harness.Alternate("overload", 1 /* rounds */, b.systems) {
		config.Nodes = nodes
		config.Cores = b.cores
		config.Reconnects = b.reconnects
		config.Timeout = clientTimeout
		if config.Kind == system.Etcd {
			config.Path = b.etcd
		}
		servers, err := env.Start(ctx, config)
		if err != nil {
			return r, err
		}
		result, err := b.runSteps(ctx, servers[0])
		if err = errors.Join(err, env.StopServers()); err != nil {
			return r, fmt.Errorf("%s: %w", config, err)
		}
		r.Rows = append(r.Rows, result)
	}
	return r, r.drawChart().Save(b.chart)
}

// nextRequest returns an increment, a set, or as many gets as sets.
func (b *benchmark) nextRequest() load.Request {
	if b.isLimiter {
		return load.Request{Op: load.Count, Key: keys + rand.IntN(keys), TTL: counterTTL}
	}
	if b.onlyWrites {
		return load.Request{Op: load.Set, Key: rand.IntN(keys), Size: b.size}
	}
	return load.Request{Op: [...]load.Op{load.Get, load.Set}[rand.IntN(2)], Key: rand.IntN(keys), Size: b.size}
}

// measureCapacity returns the peak rate of clients in a closed loop. It doubles their number until
// the rate levels off, or their latency approaches the timeout.
func (b *benchmark) measureCapacity(ctx context.Context, s *system.Server) (peak float64, err error) {
	for conns := minConns; conns <= b.conns; conns *= 2 {
		result, err := s.Run(ctx, conns, func(_ int, send func(load.Request) bool) {
			for send(b.nextRequest()) {
			}
		}, b.duration)
		if err != nil {
			return 0, err
		}
		isLevel := result.PerSecond() < 1.1*peak
		peak = max(peak, result.PerSecond())
		if meanLatency := float64(conns) / result.PerSecond(); isLevel || meanLatency > 0.4*clientTimeout.Seconds() {
			break
		}
	}
	return peak, nil
}

func (b *benchmark) runSteps(ctx context.Context, s *system.Server) (row, error) {
	r := row{System: s.Name}
	clients, err := s.Connect(ctx, b.conns)
	if err != nil {
		return r, err
	}
	if _, err := s.Measure(ctx, minConns, load.Fill(0, keys, load.Request{Op: load.Set, Size: b.size}.WithKey), 0); err != nil {
		return r, err
	}
	if err := s.LimitCPU(); err != nil {
		return r, err
	}
	if r.Capacity, err = b.measureCapacity(ctx, s); err != nil {
		return r, err
	}
	pools := []*load.Pool{{}, {}, {}}
	for i, c := range clients {
		pools[i%nodes].Put(c)
	}
	var steps []func() []load.Outcome
	for _, factor := range b.factors {
		log.Printf("%s: offering %v times %.0f requests per second", s.Name, factor, r.Capacity)
		arrivals := load.Arrivals{Rate: factor * r.Capacity, Duration: warmUp + b.duration, Retries: b.retries, Next: b.nextRequest}
		steps = append(steps, arrivals.Start(ctx, pools)) // Start blocks until the last arrival of the step
	}
	for _, await := range steps {
		timely, timeouts := 0.0, 0
		for _, o := range await() {
			if errors.Is(o.Err, load.ErrMiss) {
				err = errors.New("a stored key was reported as missing")
			}
			timeouts += o.Timeouts
			if o.At >= warmUp && o.Err == nil && o.Latency <= clientTimeout {
				timely++
			}
		}
		r.Timeouts = append(r.Timeouts, timeouts)
		r.Timely = append(r.Timely, timely/b.duration.Seconds())
	}
	return r, errors.Join(err, ctx.Err())
}
