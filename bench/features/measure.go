package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"path/filepath"
	"regexp"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/system"
	"unkai/bench/internal/wire"
	"unkai/internal/base/child"
	"unkai/internal/tools/bench"
)

// measureGroup starts new servers, and adds a row for each feature.
func (b *benchmark) measureGroup(ctx context.Context, env *harness.Env, group []feature) error {
	servers, err := env.Start(ctx, b.configsFor(group)...)
	if err != nil {
		return err
	}
	for _, s := range servers {
		if b.Versions[s.Name] == "" {
			b.Versions[s.Name] = s.Version(ctx)
		}
	}
	loaded := loadedData{}
	for _, f := range group {
		log.Print(f.name)
		lacksFeature := func(s *system.Server) bool { return f.driverFor(s) == nil }
		offering := slices.DeleteFunc(slices.Clone(servers), lacksFeature)
		r := row{Name: f.name, Peer: f.peer, Results: harness.Results{}}
		for step := range b.Rounds * len(offering) {
			// The order rotates, so that a change in the machine's speed affects the servers equally.
			round := step / len(offering)
			s := offering[(round+step)%len(offering)]
			result, err := b.measureRound(ctx, s, f, round, loaded)
			if err != nil {
				return fmt.Errorf("%s, on the server %q: %w", f.name, s.Name, err)
			}
			r.Results[s.Name] = append(r.Results[s.Name], result)
		}
		b.Rows = append(b.Rows, r)
	}
	return nil
}

var notInFileName = regexp.MustCompile(`\W+`)

func (b *benchmark) measureRound(
	ctx context.Context, s *system.Server, f feature, round int, loaded loadedData,
) (r system.Result, err error) {
	if err := loaded.ensure(ctx, s, f.data); err != nil {
		return r, fmt.Errorf("load the data: %w", err)
	}
	clients := b.Clients
	if f.isSerial {
		clients = 1
	}
	session := &session{server: s, data: f.data, lifetime: 2*b.Duration + requestTimeout}
	defer func() { err = errors.Join(err, session.close()) }()
	operations, err := f.driverFor(s)(ctx, session, clients)
	if err != nil {
		return r, err
	}
	if round == 0 && !f.isSerial {
		if _, err := run(ctx, s, operations, b.Duration/4); err != nil {
			return r, err
		}
	}
	var profile errgroup.Group
	if b.profileDir != "" && s.Name == newBuild {
		name := fmt.Sprintf("%s-round%d.pprof", notInFileName.ReplaceAllString(f.name, "-"), round+1)
		path := filepath.Join(b.profileDir, name)
		profile.Go(func() error { return bench.SaveProfile(ctx, s.Addr(0, wire.HTTP), b.Duration, path) })
	}
	r, err = run(ctx, s, operations, b.Duration)
	return r, errors.Join(err, profile.Wait())
}

// run repeats each client's operation for d, and at least once. The server's CPU time includes the background
// work that follows.
func run(ctx context.Context, s *system.Server, operations []operation, d time.Duration) (r system.Result, _ error) {
	before, err := s.Usage()
	if err != nil {
		return r, err
	}
	var succeeded atomic.Int64
	clients, clientsCtx := errgroup.WithContext(ctx)
	start, clientCPU := time.Now(), child.SelfCPUTime()
	for _, operate := range operations {
		clients.Go(func() error {
			for {
				if err := operate(); err != nil {
					return err
				}
				succeeded.Add(1)
				if time.Since(start) >= d || clientsCtx.Err() != nil {
					return ctx.Err()
				}
			}
		})
	}
	if err := clients.Wait(); err != nil {
		return r, err
	}
	r.Elapsed = time.Since(start)
	r.ClientCPU = child.SelfCPUTime() - clientCPU
	r.Succeeded = int(succeeded.Load())
	if err := settle(ctx, s); err != nil {
		return r, err
	}
	after, err := s.Usage()
	r.Used.CPU = after.CPU - before.CPU
	return r, err
}

// settle waits for background work, which would otherwise slow the next server down. It polls more often than
// [system.Server.WaitUntilIdle], whose second would exceed a short round.
func settle(ctx context.Context, s *system.Server) error {
	const (
		interval = 10 * time.Millisecond
		maxPolls = 500
	)
	for range maxPolls {
		used, err := s.MeasureIdle(ctx, interval)
		if err != nil || used.CPU < interval/10 {
			return err
		}
	}
	return nil
}
