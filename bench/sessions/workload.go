package main

import (
	"math/rand/v2"
	"time"

	"unkai/bench/internal/load"
)

// webLoad is one kind of traffic of an application with n sessions.
type webLoad struct {
	name        string
	title       string
	warmUp      time.Duration
	newWorkload func(n int) load.Workload
}

func (l webLoad) String() string { return l.name }

// The keys of small values and counters are negative, so that they differ from all sessions.
// load.Random(r, n) chooses among the n keys that start at r.Key.
var allLoads = []webLoad{
	{"gat", "Sessions", 0, func(n int) load.Workload { return load.Sessions(n, load.GetAndTouch) }},
	{"touch", "Get and touch", 0, func(n int) load.Workload { return load.Sessions(n, load.GetThenTouch) }},
	{"get", "Get", 0, newReads},
	{"set", "Small overwrite", 0, func(n int) load.Workload {
		return load.Random(load.Request{Op: load.Set, Key: -1 - n, Size: load.TokenSize}, n)
	}},
	{"hot", "One hot limiter", 0, func(int) load.Workload {
		return load.Random(load.Request{Op: load.Count, Key: -1, TTL: load.LongTTL}, 1)
	}},
	{"lock", "Lock", load.RemovalTime, func(int) load.Workload { return load.Locks() }},
	{"limit", "Rate limiter", load.RemovalTime, func(int) load.Workload { return load.Limiters() }},
}

// newReads returns plain gets of n sessions.
func newReads(n int) load.Workload {
	return func(_ int, send func(load.Request) bool) {
		for {
			r := load.WebSession(rand.IntN(n))
			r.Op = load.Get
			if !send(r) {
				return
			}
		}
	}
}
