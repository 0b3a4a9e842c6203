package main

import (
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"time"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
)

// growth is the result of growNode.
type growth struct {
	Phases []phase
	// The idle store at the base size, in which 0.1 % of the keys expire within an hour.
	IdleCoreShare float64
	IdleExpired   int
	IdleReadBytes int64

	DiskBytes, PeakMemory int64
	// The time from the start of the process until it serves, and the bytes that it reads until it
	// is idle.
	AfterKill, AfterShutdown restart
}

type restart struct {
	Seconds   float64
	ReadBytes int64
}

// One in expiringEvery keys of the base size has a TTL.
const expiringEvery = 1000

// growNode fills one node to the base size and then to the full size, and measures it at both.
func (s *settings) growNode(ctx context.Context, env *harness.Env) (harness.Report, error) {
	servers, err := env.Start(ctx, system.Config{Name: "unkai", Kind: system.Unkai})
	if err != nil {
		return nil, err
	}
	srv := servers[0]
	g := new(growth)
	base, full := keysFor(s.baseGigabytes), keysFor(s.gigabytes)
	setSomeTTLs := func(key int) load.Request {
		r := setKey(key)
		if key%expiringEvery == 0 {
			r.TTL = 1 + rand.IntN(3600)
		}
		return r
	}
	if err := g.fillAndRead(ctx, env, s.duration, 0, base, setSomeTTLs); err != nil {
		return nil, err
	}
	if err := g.measureIdle(ctx, srv, 6*s.duration); err != nil {
		return nil, err
	}
	if err := g.fillAndRead(ctx, env, s.duration, base, full, setKey); err != nil {
		return nil, err
	}
	used, err := srv.Usage()
	if err != nil {
		return nil, err
	}
	g.PeakMemory = used.PeakMemory
	if g.DiskBytes, err = system.DiskUsage(srv.Dir); err != nil {
		return nil, err
	}
	// Write just before the kill, so that the node has a log to replay.
	if _, err := srv.Run(ctx, connections, randomRequests(1, func() int { return pickLastingKey(full) }), s.duration/4); err != nil {
		return nil, err
	}
	if g.AfterKill, err = restartServer(ctx, srv); err != nil {
		return nil, err
	}
	if err := srv.Procs[0].Stop(time.Minute); err != nil {
		return nil, err
	}
	g.AfterShutdown, err = restartServer(ctx, srv)
	return g, err
}

// pickLastingKey returns a random key below n that has no TTL.
func pickLastingKey(n int) int {
	for {
		if key := rand.IntN(n); key%expiringEvery != 0 {
			return key
		}
	}
}

// fillAndRead sets the keys in [from, to), and then measures gets of all keys from the device.
func (g *growth) fillAndRead(ctx context.Context, env *harness.Env, d time.Duration, from, to int, set func(key int) load.Request) error {
	fill, err := env.Fill(ctx, from, to, set)
	if err != nil {
		return err
	}
	gets := randomRequests(0, func() int { return pickLastingKey(to) })
	read, err := env.Compare(ctx, harness.Schedule{Rounds: 1, Duration: d, Conns: connections}, harness.Load{Name: "get", Workload: gets, Cold: gets})
	if err != nil {
		return err
	}
	size := fmt.Sprintf(", %g GB", toGB(int64(to)*valueLen))
	g.Phases = append(g.Phases, newPhase("fill"+size, fill["unkai"]...), newPhase("get"+size, read[0]["unkai"]...))
	return nil
}

func (g *growth) measureIdle(ctx context.Context, srv *system.Server, d time.Duration) error {
	log.Printf("measuring the idle node for %v", d)
	before, err := srv.CountItems(ctx, 0)
	if err != nil {
		return err
	}
	used, err := srv.MeasureIdle(ctx, d)
	if err != nil {
		return err
	}
	after, err := srv.CountItems(ctx, 0)
	g.IdleCoreShare, g.IdleExpired, g.IdleReadBytes = used.CPU.Seconds()/d.Seconds(), before-after, used.Read
	return err
}

func restartServer(ctx context.Context, srv *system.Server) (r restart, err error) {
	if err := srv.Kill(); err != nil {
		return r, err
	}
	start := time.Now()
	if err := srv.Start(ctx); err != nil {
		return r, err
	}
	r.Seconds = time.Since(start).Seconds()
	if _, err := srv.WaitUntilIdle(ctx); err != nil {
		return r, err
	}
	used, err := srv.Usage()
	r.ReadBytes = used.Read
	return r, err
}

func (g *growth) Print(out *harness.Markdown) {
	out.Table("Load | Requests/s | CPU (µs) | Write amplification at the device")
	for _, p := range g.Phases {
		out.Row("%s | %.0f | %.1f | %.1f×", p.Name, p.PerSecond, p.CPUMicros, p.Stored)
	}
	out.Table("When | Result")
	out.Row("idle | %.2f %% of a core; %d keys expired; %.1f MB read, with scrubbing", 100*g.IdleCoreShare, g.IdleExpired, toMB(g.IdleReadBytes))
	out.Row("at the end | %.1f GB on disk; peak memory %.0f MB", toGB(g.DiskBytes), toMB(g.PeakMemory))
	out.Row("after kill -9 | serves in %.1f s; reads %.0f MB until idle", g.AfterKill.Seconds, toMB(g.AfterKill.ReadBytes))
	out.Row("after a shutdown | serves in %.1f s; reads %.0f MB until idle", g.AfterShutdown.Seconds, toMB(g.AfterShutdown.ReadBytes))
}
