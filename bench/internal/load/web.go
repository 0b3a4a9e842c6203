package load

import (
	"math"
	"math/rand/v2"
	"time"
)

const (
	// LongTTL, in seconds, outlasts every run, so a miss means that a session was lost.
	LongTTL = 24 * 60 * 60
	// shortTTL is the lifetime of a lock and the window of a rate limiter, in seconds.
	shortTTL = 2
	// TokenSize is the size of a lock's value.
	TokenSize = 16
	// RemovalTime is how long a new lock or limiter takes to expire and to be purged. After a warm-up of that
	// length, a system removes keys as fast as clients create them, and the previous system has become idle.
	RemovalTime = (shortTTL + 10) * time.Second
	// newKeys is so large that no random key repeats.
	newKeys = 1 << 60
)

// WebSession returns the request that writes a session of the workload Sessions.
func WebSession(key int) Request { return SetSession(key, LongTTL) }

// Sessions returns the requests of a web application with n sessions. 90 % read a session with
// the operation read, 9 % rewrite one, and 1 % are logins and logouts. A login creates a new key,
// and the same client's next logout deletes it.
func Sessions(n int, read Op) Workload {
	return func(_ int, send func(Request) bool) {
		loggedIn := 0
		for {
			r := WebSession(rand.IntN(n))
			switch percent := rand.IntN(100); {
			case percent < 90:
				r.Op = read
			case percent < 99: // A rewrite
			case loggedIn == 0:
				loggedIn = n + rand.IntN(math.MaxInt-n)
				r = WebSession(loggedIn)
			default:
				r = Request{Op: Delete, Key: loggedIn}
				loggedIn = 0
			}
			if !send(r) {
				return
			}
		}
	}
}

// Locks acquires and releases a new lock in each request. Its keys are negative, so they differ from all sessions.
func Locks() Workload {
	return Random(Request{Op: Lock, Key: -2 * newKeys, Size: TokenSize, TTL: shortTTL}, newKeys)
}

// Limiters counts on a new rate limiter in each request. Its keys differ from those of sessions and locks.
func Limiters() Workload {
	return Random(Request{Op: Count, Key: -3 * newKeys, TTL: shortTTL}, newKeys)
}
