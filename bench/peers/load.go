package main

import (
	"context"
	"math/rand/v2"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
)

// valueLen is the length of all values.
const valueLen = 100

// roundResult holds the results of one system in one round.
type roundResult struct {
	System string
	Round  int
	Reads  loadResult
	Writes loadResult
	Cas    loadResult      // All clients on one key
	Apart  loadResult      // Compare-and-swap with one key per client
	Kill   *failoverResult `json:",omitempty"`
}

// loadResult is the result of one closed-loop phase. Times are in microseconds.
type loadResult struct {
	PerSecond           float64
	Won                 int
	P50, P99            float64
	ServerCPU, Generate float64 // CPU time per operation of the servers and the load generator
	Lost                int     `json:",omitempty"` // Compare-and-swap conflicts
	Failed              int     `json:",omitempty"`
	Error               string  `json:",omitempty"` // The first error
}

// phase is one closed-loop load.
type phase struct {
	name    string
	op      load.Op
	pickKey func(client, keys int) int
	result  func(*roundResult) *loadResult
}

var phases = []phase{
	{"reads", load.Get, pickAnyKey, func(m *roundResult) *loadResult { return &m.Reads }},
	{"writes", load.Set, pickAnyKey, func(m *roundResult) *loadResult { return &m.Writes }},
	{"cas", load.CompareAndSwap, func(_, _ int) int { return 0 }, func(m *roundResult) *loadResult { return &m.Cas }},
	{"cas apart", load.CompareAndSwap, func(client, keys int) int { return client % keys }, func(m *roundResult) *loadResult { return &m.Apart }},
}

func pickAnyKey(_, keys int) int { return rand.IntN(keys) }

// measureSystem starts a system and runs all phases.
func (s *settings) measureSystem(ctx context.Context, env *harness.Env, c system.Config, round int) (roundResult, error) {
	m := roundResult{System: c.Name, Round: round + 1}
	servers, err := env.Start(ctx, c)
	if err != nil {
		return m, err
	}
	srv := servers[0]
	fill := load.Fill(0, s.keys, func(key int) load.Request { return load.Request{Op: load.Set, Key: key, Size: valueLen} })
	if _, err := srv.Measure(ctx, s.Conns, fill, 0); err != nil { // A duration of 0 runs the fill to its end
		return m, err
	}
	for _, ph := range phases {
		w := func(client int, send func(load.Request) bool) {
			for send(load.Request{Op: ph.op, Key: ph.pickKey(client, s.keys), Size: valueLen}) {
			}
		}
		if _, err := srv.Run(ctx, s.Conns, w, s.Duration/5); err != nil { // Warm-up
			return m, err
		}
		r, err := srv.Run(ctx, s.Conns, w, s.Duration)
		if err != nil {
			return m, err
		}
		*ph.result(&m) = loadResult{
			PerSecond: r.PerSecond(),
			Won:       r.Succeeded,
			P50:       r.P50.Seconds() * 1e6,
			P99:       r.P99.Seconds() * 1e6,
			ServerCPU: r.CPUMicros(),
			Generate:  r.PerRequest(r.ClientCPU.Microseconds()),
			Lost:      r.Conflicts,
			Failed:    r.Missing + r.Rejected,
			Error:     r.FirstRejection,
		}
	}
	if s.afterKill > 0 {
		m.Kill, err = s.measureFailover(ctx, srv, round)
	}
	return m, err
}
