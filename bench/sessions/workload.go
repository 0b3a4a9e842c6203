package main

import (
	"math"
	"math/rand/v2"
	"time"

	"unkai/bench/internal/load"
)

const (
	// ttl outlasts every run, so a miss means that a session was lost.
	ttl = 24 * 60 * 60
	// shortTTL is the lifetime of a lock and the window of a rate limiter, in seconds.
	shortTTL  = 2
	tokenSize = 16
	// removalTime is how long a new key takes to expire and to be purged. After a warm-up of that length,
	// a system removes keys as fast as clients create them, and the previous system has become idle.
	removalTime = (shortTTL + 10) * time.Second
	// newKeys is so large that no random key repeats.
	newKeys = 1 << 60
)

// webLoad is one kind of traffic of an application with n sessions.
type webLoad struct {
	name        string
	title       string
	warmUp      time.Duration
	newWorkload func(n int) load.Workload
}

func (l webLoad) String() string { return l.name }

// The keys of locks and counters are negative, so that they differ from all sessions.
// load.Random(r, n) chooses among the n keys that start at r.Key.
var allLoads = []webLoad{
	{"gat", "Sessions", 0, func(n int) load.Workload { return newWorkload(n, load.GetAndTouch) }},
	{"touch", "Get and touch", 0, func(n int) load.Workload { return newWorkload(n, load.GetThenTouch) }},
	{"get", "Get", 0, newReads},
	{"set", "Small overwrite", 0, func(n int) load.Workload {
		return load.Random(load.Request{Op: load.Set, Key: -1 - n, Size: tokenSize}, n)
	}},
	{"hot", "One hot limiter", 0, func(int) load.Workload {
		return load.Random(load.Request{Op: load.Count, Key: -1, TTL: ttl}, 1)
	}},
	{"lock", "Lock", removalTime, func(int) load.Workload {
		return load.Random(load.Request{Op: load.Lock, Key: -2 * newKeys, Size: tokenSize, TTL: shortTTL}, newKeys)
	}},
	{"limit", "Rate limiter", removalTime, func(int) load.Workload {
		return load.Random(load.Request{Op: load.Count, Key: -3 * newKeys, TTL: shortTTL}, newKeys)
	}},
}

func setSession(key int) load.Request { return load.SetSession(key, ttl) }

// newWorkload returns the requests of a web application with n sessions. 90 % read a session with
// the operation read, 9 % rewrite one, and 1 % are logins and logouts. A login creates a new key,
// and the same client's next logout deletes it.
func newWorkload(n int, read load.Op) load.Workload {
	return func(_ int, send func(load.Request) bool) {
		loggedIn := 0
		for {
			r := setSession(rand.IntN(n))
			switch percent := rand.IntN(100); {
			case percent < 90:
				r.Op = read
			case percent < 99: // A rewrite
			case loggedIn == 0:
				loggedIn = n + rand.IntN(math.MaxInt-n)
				r = setSession(loggedIn)
			default:
				r = load.Request{Op: load.Delete, Key: loggedIn}
				loggedIn = 0
			}
			if !send(r) {
				return
			}
		}
	}
}

// newReads returns plain gets of n sessions.
func newReads(n int) load.Workload {
	return func(_ int, send func(load.Request) bool) {
		for {
			r := setSession(rand.IntN(n))
			r.Op = load.Get
			if !send(r) {
				return
			}
		}
	}
}
