package main

import (
	"context"
	"log"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
	"unkai/internal/base/wait"
)

// expiryRun is the result of expireKeys.
type expiryRun struct {
	phase
	Samples []expirySample
}

// expirySample describes the node with the most items, and the node with the largest store.
// Live counts the written keys that have not expired. Items includes expired keys that the node has yet to remove.
type expirySample struct {
	Seconds, Live, Items int
	DiskBytes            int64
	ReserveBytes         int64 // The part of DiskBytes that an empty node uses too
}

const expirySamples = 40

// expireKeys writes new keys with TTLs at a fixed rate, and compares the store with the live keys.
func (s *settings) expireKeys(ctx context.Context, env *harness.Env) (harness.Report, error) {
	servers, err := env.Start(ctx, system.Config{Name: "unkai", Kind: system.Unkai, Nodes: s.nodes})
	if err != nil {
		return nil, err
	}
	srv := servers[0]
	empty, err := system.DiskUsage(srv.NodeDir(0))
	if err != nil {
		return nil, err
	}
	r, stream := new(expiryRun), newKeyStream(*s)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		result, err := srv.Run(ctx, connections, stream.sendKeys, 0)
		r.phase = newPhase("", valueLen, result)
		return err
	})
	g.Go(func() error {
		for i := 1; i <= expirySamples; i++ {
			if err := wait.Sleep(ctx, time.Until(stream.start.Add(s.duration*time.Duration(i)/expirySamples))); err != nil {
				return err
			}
			now, err := takeSample(ctx, srv, stream)
			if err != nil {
				return err
			}
			now.ReserveBytes = empty
			log.Printf("after %d s: %d live keys, %d items, %.0f MB", now.Seconds, now.Live, now.Items, toMB(now.DiskBytes))
			r.Samples = append(r.Samples, now)
		}
		return nil
	})
	return r, g.Wait()
}

func takeSample(ctx context.Context, srv *system.Server, stream *keyStream) (s expirySample, err error) {
	s.Seconds = int(time.Since(stream.start).Seconds())
	s.Live = stream.countLive(time.Since(stream.start))
	for node := range srv.Nodes {
		items, err := srv.CountItems(ctx, node)
		if err != nil {
			return s, err
		}
		size, err := system.DiskUsage(srv.NodeDir(node))
		if err != nil {
			return s, err
		}
		s.Items, s.DiskBytes = max(s.Items, items), max(s.DiskBytes, size)
	}
	return s, nil
}

// keyStream hands out new keys at a fixed rate, and remembers when they expire.
type keyStream struct {
	settings
	start time.Time
	next  atomic.Int64

	mu       sync.Mutex
	expiring []int // Keys by the second after start in which they expire
}

func newKeyStream(s settings) *keyStream {
	return &keyStream{settings: s, start: time.Now(), expiring: make([]int, int((s.duration+s.maxTTL)/time.Second)+1)}
}

// sendKeys writes each key when it is due. If the server is too slow, fewer keys are written.
func (k *keyStream) sendKeys(_ int, send func(load.Request) bool) {
	for ok := true; ok; {
		r := setKey(int(k.next.Add(1) - 1))
		time.Sleep(time.Until(k.start.Add(time.Duration(r.Key) * time.Second / time.Duration(k.rate))))
		now := time.Since(k.start)
		if now >= k.duration {
			return
		}
		r.TTL = int(k.minTTL/time.Second) + rand.IntN(int((k.maxTTL-k.minTTL)/time.Second)+1)
		k.mu.Lock()
		k.expiring[int(now/time.Second)+r.TTL]++
		k.mu.Unlock()
		ok = send(r)
	}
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

// Print shows the highest sample of each metric. The log and --json have all samples.
func (r *expiryRun) Print(out *harness.Markdown) {
	var live, itemsPerKey, disk float64
	for _, s := range r.Samples {
		live = max(live, toMB(int64(s.Live)*valueLen))
		itemsPerKey = max(itemsPerKey, float64(s.Items)/float64(max(s.Live, 1)))
		disk = max(disk, toMB(s.DiskBytes))
	}
	out.Table("New keys per second | CPU (µs) | Bytes written per byte of values | Live data (MB) | Items per live key | Disk use per node (MB)")
	out.Row("%.0f | %.0f | %.1f | %.0f | %.2f | %.0f", r.PerSecond, r.CPUMicros, r.Stored, live, itemsPerKey, disk)
	if r.Rejected > 0 {
		out.Text("%d writes were rejected. The first error was: %s", r.Rejected, r.FirstRejection)
	}
}
