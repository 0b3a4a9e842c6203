package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"unkai/bench/internal/host"
)

// expiryRun is the result of expireKeys.
type expiryRun struct {
	phase
	Samples []expirySample
}

// expirySample describes the node with the most items, and the node with the largest store.
type expirySample struct {
	Seconds, Live, Items int
	DiskBytes            int64
	ReserveBytes         int64 // The part of DiskBytes that an empty node uses too
}

const expirySamples = 40

// expireKeys writes new keys with TTLs at a fixed rate, and compares the store with the live keys.
func expireKeys(ctx context.Context, s settings) (_ result, err error) {
	srv, err := newServer(ctx, s, "unkai")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, srv.remove()) }()
	if err := srv.start(ctx); err != nil {
		return nil, err
	}
	empty, err := host.DiskUsage(srv.nodeDir(0))
	if err != nil {
		return nil, err
	}
	r, stream := new(expiryRun), newKeyStream(s)
	var responses tally
	used, err := srv.measureUsage(func() error {
		g, ctx := errgroup.WithContext(ctx)
		g.Go(func() (err error) {
			responses, err = srv.runLoad(ctx, stream.nextRequests)
			return err
		})
		g.Go(func() error {
			for i := 1; i <= expirySamples; i++ {
				if err := sleep(ctx, time.Until(stream.start.Add(s.duration*time.Duration(i)/expirySamples))); err != nil {
					return err
				}
				sample, err := takeSample(ctx, srv, stream)
				if err != nil {
					return err
				}
				sample.ReserveBytes = empty
				logProgress("after %d s: %d live keys, %d items, %.0f MB", sample.Seconds, sample.Live, sample.Items, toMB(sample.DiskBytes))
				r.Samples = append(r.Samples, sample)
			}
			return nil
		})
		return g.Wait()
	})
	r.addTurn(responses, time.Since(stream.start), used)
	return r, err
}

func takeSample(ctx context.Context, srv *server, stream *keyStream) (s expirySample, err error) {
	s.Seconds = int(time.Since(stream.start).Seconds())
	s.Live = stream.countLive(time.Since(stream.start))
	for node := range srv.addrs {
		items, err := srv.countItems(ctx, node)
		if err != nil {
			return s, err
		}
		size, err := host.DiskUsage(srv.nodeDir(node))
		if err != nil {
			return s, err
		}
		s.Items, s.DiskBytes = max(s.Items, items), max(s.DiskBytes, size)
	}
	return s, nil
}

// countItems returns the items that a node stores, including expired ones that it has not removed.
func (s *server) countItems(ctx context.Context, node int) (int, error) {
	c, err := dial(ctx, s.addrs[node], s.protocol)
	if err != nil {
		return 0, fmt.Errorf("count items: %w", err)
	}
	defer func() { _ = c.Close() }()
	return c.fetchStat("curr_items")
}

// keyStream hands out new keys at a fixed rate, and remembers when they expire.
type keyStream struct {
	settings
	start time.Time

	mu       sync.Mutex
	next     int
	expiring []int // Keys by the second after start in which they expire
}

func newKeyStream(s settings) *keyStream {
	return &keyStream{settings: s, start: time.Now(), expiring: make([]int, int((s.duration+s.maxTTL)/time.Second)+1)}
}

// nextRequests waits until the next key is due. If the server is too slow, fewer keys are written.
func (k *keyStream) nextRequests(dst []request) []request {
	k.mu.Lock()
	key := k.next
	k.next++
	k.mu.Unlock()
	time.Sleep(time.Until(k.start.Add(time.Duration(key) * time.Second / time.Duration(k.rate))))
	now := time.Since(k.start)
	if now >= k.duration {
		return dst
	}
	ttl := int(k.minTTL/time.Second) + rand.IntN(int((k.maxTTL-k.minTTL)/time.Second)+1)
	k.mu.Lock()
	k.expiring[int(now/time.Second)+ttl]++
	k.mu.Unlock()
	return append(dst, request{key: key, isSet: true, ttl: ttl})
}

// countLive returns the number of written keys that expire in a later second than now.
func (k *keyStream) countLive(now time.Duration) (n int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, keys := range k.expiring[min(int(now/time.Second)+1, len(k.expiring)):] {
		n += keys
	}
	return n
}

func (r *expiryRun) printTable(printf func(format string, args ...any)) {
	printf("%.0f keys per second; %d rejected %s\n", r.PerSecond, r.Rejected, r.FirstRejection)
	printf("per key, on all nodes: %.0f µs of CPU, %.1f× its value written to the device\n\n", r.CPUMicros, r.Stored)
	printf("seconds\tlive keys\titems / live\tdisk MB\tof which reserve\ttwice the live data\n")
	for _, s := range r.Samples {
		printf("%d\t%d\t%.2f\t%.0f\t%.0f\t%.0f\n", s.Seconds, s.Live, float64(s.Items)/float64(max(s.Live, 1)),
			toMB(s.DiskBytes), toMB(s.ReserveBytes), toMB(2*int64(s.Live)*valueLen))
	}
}
