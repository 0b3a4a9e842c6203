package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"unkai/bench/internal/host"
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
func growNode(ctx context.Context, s settings) (_ result, err error) {
	srv, err := newServer(ctx, s, "unkai")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, srv.remove()) }()
	if err := srv.start(ctx); err != nil {
		return nil, err
	}
	g := new(growth)
	base, full := keysFor(s.baseGigabytes), keysFor(s.gigabytes)
	ttlOf := func(key int) int {
		if key%expiringEvery != 0 {
			return 0
		}
		return 1 + rand.IntN(3600)
	}
	if err := g.fillAndRead(ctx, srv, s.duration, fillKeys(0, base, ttlOf), base); err != nil {
		return nil, err
	}
	if err := g.measureIdle(ctx, srv, 6*s.duration); err != nil {
		return nil, err
	}
	if err := g.fillAndRead(ctx, srv, s.duration, fillKeys(base, full, noTTL), full); err != nil {
		return nil, err
	}
	used, err := srv.Usage()
	if err != nil {
		return nil, err
	}
	g.PeakMemory = used.PeakMemory
	if g.DiskBytes, err = host.DiskUsage(srv.Dir); err != nil {
		return nil, err
	}
	// Write just before the kill, so that the node has a log to replay.
	if _, err := srv.runLoad(ctx, randomRequests(s.duration/4, 1, func() int { return pickLastingKey(full) })); err != nil {
		return nil, err
	}
	if g.AfterKill, err = restartServer(ctx, srv, srv.Procs[0].Kill); err != nil {
		return nil, err
	}
	logProgress("served %.1f s after kill -9", g.AfterKill.Seconds)
	g.AfterShutdown, err = restartServer(ctx, srv, srv.Stop)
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

// fillAndRead runs fill, and then measures gets of the first n keys from the device.
func (g *growth) fillAndRead(ctx context.Context, srv *server, d time.Duration, fill nextRequests, n int) error {
	measure := func(name string, next nextRequests) error {
		g.Phases = append(g.Phases, phase{Name: fmt.Sprintf("%s, %g GB", name, toGB(int64(n)*valueLen))})
		return srv.measureTurn(ctx, &g.Phases[len(g.Phases)-1], next)
	}
	pickKey := func() int { return pickLastingKey(n) }
	if err := measure("fill", fill); err != nil {
		return err
	}
	if err := srv.resetPageCache(ctx, d, pickKey); err != nil {
		return err
	}
	return measure("get", randomRequests(d, 0, pickKey))
}

func (g *growth) measureIdle(ctx context.Context, srv *server, d time.Duration) error {
	logProgress("measuring the idle node for %v", d)
	before, err := srv.countItems(ctx, 0)
	if err != nil {
		return err
	}
	used, err := srv.measureUsage(func() error { return sleep(ctx, d) })
	if err != nil {
		return err
	}
	after, err := srv.countItems(ctx, 0)
	g.IdleCoreShare, g.IdleExpired, g.IdleReadBytes = used.CPU.Seconds()/d.Seconds(), before-after, used.Read
	logProgress("idle: %.2f %% of a core, %d keys expired, %d bytes read", 100*g.IdleCoreShare, g.IdleExpired, g.IdleReadBytes)
	return err
}

func restartServer(ctx context.Context, srv *server, stop func() error) (r restart, err error) {
	if err := stop(); err != nil {
		return r, err
	}
	start := time.Now()
	if err := srv.start(ctx); err != nil {
		return r, err
	}
	r.Seconds = time.Since(start).Seconds()
	if err := srv.waitUntilIdle(ctx); err != nil {
		return r, err
	}
	used, err := srv.Usage()
	r.ReadBytes = used.Read
	return r, err
}

func (g *growth) printTable(printf func(format string, args ...any)) {
	printf("load\tper second\tCPU µs\twritten to the device\n")
	for _, p := range g.Phases {
		printf("%s\t%.0f\t%.1f\t%.1f×\n", p.Name, p.PerSecond, p.CPUMicros, p.Stored)
	}
	printf("\nidle\t%.2f %% of a core; %d keys expired; %.1f MB read, with scrubbing\n", 100*g.IdleCoreShare, g.IdleExpired, toMB(g.IdleReadBytes))
	printf("at the end\t%.1f GB on disk; peak memory %.0f MB\n", toGB(g.DiskBytes), toMB(g.PeakMemory))
	printf("after kill -9\tserves in %.1f s; reads %.0f MB until idle\n", g.AfterKill.Seconds, toMB(g.AfterKill.ReadBytes))
	printf("after a shutdown\tserves in %.1f s; reads %.0f MB until idle\n", g.AfterShutdown.Seconds, toMB(g.AfterShutdown.ReadBytes))
}
