package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"

	"unkai/bench/internal/system"
	"unkai/internal/base/wait"
)

const (
	lockClients = 48
	lockNames   = 64
	lockTTL     = 20 * clientTimeout // Redsync allows a request a twentieth of the TTL.
	maxHoldTime = 3 * time.Second
	lockRetry   = 100 * time.Millisecond

	counterClients    = 24 // Enough that every Unkai node coordinates a counter
	incrementInterval = 20 * time.Millisecond
)

// workload runs the clients. Each writes only its own element of the histories.
// With Unkai, each increment of client.failures makes client.current select the next node.
type workload struct {
	cancel   context.CancelFunc
	running  sync.WaitGroup
	grants   [lockClients][]grant
	counters [counterClients]counter
}

func startWorkload(ctx context.Context, s *system.Server) *workload {
	w := new(workload)
	ctx, w.cancel = context.WithCancel(ctx)
	start := func(i int, run func(*client)) {
		w.running.Go(func() {
			c := connect(s, i%nodes, (i+1)%nodes, (i+2)%nodes)
			defer c.close()
			run(c)
		})
	}
	for i := range w.grants {
		start(i, func(c *client) { w.grants[i] = holdLocks(ctx, c) })
	}
	for i := range w.counters {
		start(i, func(c *client) { w.counters[i] = incrementCounter(ctx, c, fmt.Sprint("counter:", i)) })
	}
	return w
}

func (w *workload) stop() {
	w.cancel()
	w.running.Wait()
}

func holdLocks(ctx context.Context, c *client) (grants []grant) {
	newMutex := func(name string, options ...redsync.Option) *redsync.Mutex {
		return redsync.New(goredis.NewPool(c.current())).NewMutex(name, append(options, redsync.WithExpiry(lockTTL))...)
	}
	for wait.Sleep(ctx, lockRetry) == nil {
		mutex := newMutex(fmt.Sprint("lock:", rand.N(lockNames)))
		if err := mutex.TryLockContext(ctx); err != nil {
			if isUnavailable(err) {
				c.failures++
			}
			continue
		}
		g := grant{lock: mutex.Name(), from: time.Now()}
		_ = wait.Sleep(ctx, rand.N(maxHoldTime)) // The loop condition checks ctx.
		// Holding a lock beyond its TTL is not a fault of the server.
		g.until = slices.MinFunc([]time.Time{time.Now(), mutex.Until()}, time.Time.Compare)
		grants = append(grants, g)
		for {
			_, err := newMutex(g.lock, redsync.WithValue(mutex.Value())).UnlockContext(ctx)
			if !isUnavailable(err) || wait.Sleep(ctx, lockRetry) != nil {
				break
			}
			c.failures++
		}
	}
	return grants
}

// isUnavailable reports whether a lock request failed for another reason than the lock's state.
func isUnavailable(err error) bool {
	return err != nil && !errors.As(err, new(*redsync.ErrTaken)) && !errors.Is(err, redsync.ErrLockAlreadyExpired)
}

func incrementCounter(ctx context.Context, c *client, key string) counter {
	history := counter{key: key}
	lastSuccess := time.Now()
	for wait.Sleep(ctx, incrementInterval) == nil {
		value, err := c.current().Incr(ctx, key).Result()
		history.longestPause = max(history.longestPause, time.Since(lastSuccess))
		if err != nil {
			c.failures++
			continue
		}
		history.replies = append(history.replies, value)
		lastSuccess = time.Now()
	}
	return history
}

// check evaluates a stopped workload. It reads the counters through the hosts that had no fault.
func (w *workload) check(ctx context.Context, s *system.Server) (result, error) {
	grants := slices.Concat(w.grants[:]...)
	if len(grants) == 0 {
		return result{}, errors.New("no lock was granted")
	}
	r := result{Grants: len(grants), DoubleGrants: countDoubleGrants(grants)}
	c := connect(s, 1, 2 /* nodes */)
	defer c.close()
	for _, history := range w.counters {
		final, err := c.current().Get(ctx, history.key).Int64()
		if err != nil {
			return r, fmt.Errorf("read %s: %w", history.key, err)
		}
		r.Increments += len(history.replies)
		r.LostIncrements += countLostIncrements(history.replies, final)
		r.LongestPause = max(r.LongestPause, history.longestPause)
	}
	return r, nil
}
