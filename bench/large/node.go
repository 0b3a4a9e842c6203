package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"time"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
	"unkai/internal/base/wait"
)

// nodeRuns is the result of measureNodes.
type nodeRuns []*nodeRun

// nodeRun describes one node that was filled with sessions.
type nodeRun struct {
	Version    string
	Phases     []phase // The fill, and then each load
	DiskBytes  int64   // After the fill
	PeakMemory int64
	Restart    time.Duration // From the start of the process after kill -9 until it serves
	IdleCores  float64
	Expiration *expiration // Only for Unkai; Kvrocks frees expired keys in a daily compaction
}

// expiration describes how a node removed the keys that expired at one moment.
type expiration struct {
	Gets      phase         // Directly after that moment
	Removal   time.Duration // Until the node counted only the other keys
	Idle      time.Duration // Until its compactions had ended too
	CPU       time.Duration // From the end of the gets until Idle
	DiskBytes int64
}

// measureNodes measures one system at a time, so the disk holds only one store.
func (s *settings) measureNodes(ctx context.Context, env *harness.Env) (harness.Report, error) {
	configs, err := harness.Select(s.only, []system.Config{
		{Name: "unkai", Kind: system.UnkaiRedis},
		{Name: "kvrocks", Kind: system.Kvrocks, Args: kvrocksTuning, Timeout: 10 * time.Minute}, // Its writes can stall,
	})
	if err != nil {
		return nil, err
	}
	if err := env.CheckSpace(s.gigabytes); err != nil {
		return nil, err
	}
	for i := range configs { // A missing program must not end the run after the first system's measurement
		if err := env.Locate(ctx, &configs[i]); err != nil {
			return nil, err
		}
	}
	var runs nodeRuns
	for _, config := range configs {
		config.MemoryLimit = int64(s.memoryGiB * (1 << 30))
		servers, err := env.Start(ctx, config)
		if err != nil {
			return runs, err
		}
		run := &nodeRun{Version: servers[0].Version(ctx)}
		runs = append(runs, run)
		err = run.measure(ctx, s, servers[0])
		if err = errors.Join(err, env.StopServers()); err != nil {
			return runs, fmt.Errorf("%s: %w", config, err)
		}
	}
	return runs, nil
}

// kvrocksTuning keeps large values out of Kvrocks's compactions, as Unkai does by default. It also
// saves Kvrocks the attempt to compress random bytes.
var kvrocksTuning = []string{
	"--rocksdb.enable_blob_files", "yes", "--rocksdb.min_blob_size", "1024", "--rocksdb.compression", "no",
}

func (r *nodeRun) measure(ctx context.Context, s *settings, srv *system.Server) error {
	data := sessions{count: load.SessionsIn(s.gigabytes), oddKeysExpire: time.Now().Add(s.expireAfter)}
	if !srv.Kind.IsUnkai() { // Its expiration is not measured
		data.oddKeysExpire = time.Now().Add(lastingTTL * time.Second)
	}
	fill, err := data.fill(ctx, srv)
	if err != nil {
		return err
	}
	r.addPhase("fill", fill)
	if r.DiskBytes, err = system.DiskUsage(srv.Dir); err != nil {
		return err
	}
	for _, l := range []harness.Load{
		{Name: "get", Workload: data.requests(0 /* setShare */)},
		{Name: "overwrite", Workload: data.requests(1 /* setShare */)},
	} {
		if _, err := srv.MeasureSteady(ctx, connections, l.Workload, s.duration/4); err != nil {
			return fmt.Errorf("warm up: %w", err)
		}
		result, err := srv.MeasureSteady(ctx, connections, l.Workload, s.duration)
		if err != nil {
			return err
		}
		r.addPhase(l.Name, result)
		r.PeakMemory = result.Used.PeakMemory
	}
	// The overwrites have just ended, so the node has a log to replay.
	if r.Restart, err = restartServer(ctx, srv); err != nil {
		return err
	}
	log.Printf("%s serves %v after kill -9", srv.Name, r.Restart)
	if _, err := waitForCompactions(ctx, srv); err != nil {
		return err
	}
	idle, err := srv.MeasureIdle(ctx, s.duration)
	if err != nil {
		return err
	}
	r.IdleCores = idle.CPU.Seconds() / s.duration.Seconds()
	if time.Now().After(data.oddKeysExpire) {
		return errors.New("keys expired during the measurements: raise --expire-after")
	}
	if !srv.Kind.IsUnkai() {
		return nil
	}
	r.Expiration, err = measureExpiration(ctx, srv, data, s.duration)
	used, usageErr := srv.Usage()
	r.PeakMemory = max(r.PeakMemory, used.PeakMemory)
	return errors.Join(err, usageErr)
}

func (r *nodeRun) addPhase(name string, result system.Result) {
	p := newPhase(name, load.MeanSessionSize, result)
	log.Printf("%s: %.0f requests per second, %.0f µs of CPU time each", name, p.PerSecond, p.CPUMicros)
	r.Phases = append(r.Phases, p)
}

// maxCompactionWait limits the wait for an idle server. Kvrocks can compact for much longer after a large fill.
const maxCompactionWait = 100 * time.Second

// waitForCompactions waits until a server is idle, or for maxCompactionWait. It returns what the server has used.
func waitForCompactions(ctx context.Context, srv *system.Server) (system.Usage, error) {
	limited, cancel := context.WithTimeout(ctx, maxCompactionWait)
	defer cancel()
	used, err := srv.WaitUntilIdle(limited)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		log.Printf("%s is still busy after %v", srv.Name, maxCompactionWait)
		return used, nil
	}
	return used, err
}

// restartServer kills a server, and returns how long its next start takes.
func restartServer(ctx context.Context, srv *system.Server) (time.Duration, error) {
	if err := srv.Kill(); err != nil {
		return 0, err
	}
	if err := srv.DropPageCache(); err != nil {
		return 0, err
	}
	start := time.Now()
	err := srv.Start(ctx)
	return time.Since(start), err
}

// maxRemovalTime ends the wait for a node that does not remove its expired keys.
const maxRemovalTime = time.Hour

func measureExpiration(ctx context.Context, srv *system.Server, data sessions, d time.Duration) (*expiration, error) {
	log.Printf("half of the keys expire in %v", time.Until(data.oddKeysExpire).Round(time.Second))
	if err := wait.Sleep(ctx, time.Until(data.oddKeysExpire)); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, maxRemovalTime)
	defer cancel()
	gets, err := srv.MeasureSteady(ctx, connections, data.requests(0 /* setShare */), d)
	if err != nil {
		return nil, err
	}
	e := &expiration{Gets: newPhase("get while keys expire", load.MeanSessionSize, gets)}
	for {
		items, err := srv.CountItems(ctx, 0 /* node */)
		if err != nil {
			return nil, err
		}
		if items <= data.countEvenKeys() {
			break
		}
		log.Printf("%d expired keys are left", items-data.countEvenKeys())
		used, err := srv.MeasureIdle(ctx, 5*time.Second)
		if err != nil {
			return nil, err
		}
		e.CPU += used.CPU
	}
	e.Removal = time.Since(data.oddKeysExpire)
	used, err := srv.WaitUntilIdle(ctx)
	if err != nil {
		return nil, err
	}
	e.CPU += used.CPU
	e.Idle = time.Since(data.oddKeysExpire)
	e.DiskBytes, err = system.DiskUsage(srv.Dir)
	return e, err
}

// sessions is a data set whose keys are numbered from 0. All have a TTL, but the even keys outlive
// the benchmark.
type sessions struct {
	count         int
	oddKeysExpire time.Time
}

// lastingTTL is a week, in seconds.
const lastingTTL = 7 * 24 * 3600

func (s sessions) countEvenKeys() int { return (s.count + 1) / 2 }

func (s sessions) set(key int) load.Request {
	if key%2 == 0 {
		return load.SetSession(key, lastingTTL)
	}
	return load.SetSession(key, max(1, int(time.Until(s.oddKeysExpire).Seconds())))
}

// requests returns gets and sets of random even keys.
func (s sessions) requests(setShare float64) load.Workload {
	return randomRequests(setShare, func() load.Request { return s.set(2 * rand.IntN(s.countEvenKeys())) })
}

// fill writes all keys without a pause. Its result includes the CPU time of the compactions that follow,
// for up to maxCompactionWait.
func (s sessions) fill(ctx context.Context, srv *system.Server) (system.Result, error) {
	const steps = 20
	var results []system.Result
	start := time.Now()
	for step := 1; step <= steps; step++ {
		result, err := srv.BulkLoad(ctx, s.count*(step-1)/steps, s.count*step/steps, s.set)
		if err != nil {
			return result, fmt.Errorf("fill: %w", err)
		}
		results = append(results, result)
		left := time.Since(start) / time.Duration(step) * time.Duration(steps-step)
		log.Printf("fill: %d %% done, at %.0f keys per second and %.0f µs; about %v left",
			100*step/steps, result.PerSecond(), result.CPUMicros(), left.Round(time.Second))
	}
	compactions, err := waitForCompactions(ctx, srv)
	return system.Sum(append(results, system.Result{Used: compactions})), err
}

func (runs nodeRuns) Print(out *harness.Markdown) {
	out.Table("System | Load | Requests/s | CPU (µs) | Write amplification at the device")
	for _, r := range runs {
		for _, p := range r.Phases {
			out.Row("%s | %s | %.0f | %.0f | %.1f×", r.Version, p.Name, p.PerSecond, p.CPUMicros, p.Stored)
		}
	}
	out.Table("System | Disk use (GB) | Peak memory (MB) | Start after kill -9 (s) | Idle (% of a core)")
	for _, r := range runs {
		idle := fmt.Sprintf("%.1f", 100*r.IdleCores)
		if r.IdleCores >= system.IdleCores {
			idle = "still compacting"
		}
		out.Row("%s | %.1f | %.0f | %.1f | %s", r.Version, toGB(r.DiskBytes), toMB(r.PeakMemory), r.Restart.Seconds(), idle)
	}
	for _, r := range runs {
		if e := r.Expiration; e != nil {
			out.Table("Half of the keys expire | Gets/s at first | Removed after (s) | Idle after (s) | CPU (s) | Disk use (GB)")
			out.Row("%s | %.0f | %.0f | %.0f | %.0f | %.1f",
				r.Version, e.Gets.PerSecond, e.Removal.Seconds(), e.Idle.Seconds(), e.CPU.Seconds(), toGB(e.DiskBytes))
		}
	}
}
