package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"
)

// A shared server also holds an application's keys. A run on such a server gives its keys a unique
// prefix and a TTL, and deletes them at the end. With Workload.KeepKeys, runs share a prefix and leave their
// keys to expire. A key is the prefix and a decimal key ID.

const (
	// keyMarker follows Workload.Prefix in every key on a shared server.
	keyMarker = "unkai-bench-"
	// keyTTL is how long keys outlive the run if cleanup fails or is disabled.
	keyTTL = 24 * time.Hour
	// maxTTL is the longest relative expiration time of the memcached protocol.
	maxTTL = 30 * 24 * time.Hour

	// cleanupConns limits the load that the deletes put on one endpoint.
	cleanupConns = 16
	// cleanupAttempts lets the deletes survive a lost connection. After this many passes, the remaining keys are left
	// to expire.
	cleanupAttempts = 3
)

// isolateKeys sets a prefix and a TTL that keep benchmark keys apart from application keys on a
// shared server.
func (l *Workload) isolateKeys() {
	runID := fmt.Sprintf("%08x", rand.Uint32())
	if l.KeepKeys {
		runID = "kept"
	} else {
		l.written = make(keySet, (l.Keys+63)/64)
	}
	l.Prefix += keyMarker + runID + ":"
	l.ttl = min(keyTTL+l.WarmUp+l.Duration, maxTTL)
}

// keySet is a concurrent bitmap of key IDs.
type keySet []atomic.Uint64

func (s keySet) add(id uint64) {
	if !s.has(id) { // Read first, to avoid invalidating the cache line
		s[id/64].Or(1 << (id % 64))
	}
}

func (s keySet) has(id uint64) bool { return s[id/64].Load()&(1<<(id%64)) != 0 }

func (s keySet) isEmpty() bool {
	for i := range s {
		if s[i].Load() != 0 {
			return false
		}
	}
	return true
}

// deleteKeys deletes every key that the run tried to set. It does so at each endpoint, because
// endpoints may be independent servers.
func (l *Workload) deleteKeys() (firstErr error) {
	for _, endpoint := range l.Endpoints {
		if err := l.deleteAt(endpoint); err != nil && firstErr == nil {
			firstErr = fmt.Errorf(
				"failed to delete the benchmark's keys at %s: %w; keys that start with %s expire in %.0f hours",
				endpoint, err, l.Prefix, l.ttl.Hours())
		}
	}
	return firstErr
}

func (l *Workload) deleteAt(endpoint string) (err error) {
	cleanup := *l
	cleanup.Endpoints = []string{endpoint}
	cleanup.Connections = min(cleanupConns, l.Connections)
	cleanup.MinValueLen, cleanup.MaxValueLen = 0, 0 // Large values would shorten the bursts
	for range cleanupAttempts {
		if err = cleanup.runDeletes(); err == nil {
			break
		}
	}
	return err
}

// runDeletes visits the keys as the preload does, on new connections. It also runs after an interruption.
func (l *Workload) runDeletes() error {
	ctx := context.Background()
	r, err := newRunner(ctx, l)
	if err != nil {
		return err
	}
	defer r.close()
	return r.visitKeys(ctx, opDelete)
}
