package integration_test

import (
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/node"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// slowReadStore delays each read by the time.Duration in delay.
type slowReadStore struct {
	store.Engine
	delay *atomic.Int64
}

func (s slowReadStore) Get(b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	time.Sleep(time.Duration(s.delay.Load()))
	return s.Engine.Get(b, hash, key, dst, a)
}

func (s slowReadStore) Head(b kv.Bucket, hash uint64, key []byte) (store.ReadResult, error) {
	time.Sleep(time.Duration(s.delay.Load()))
	return s.Engine.Head(b, hash, key)
}

func TestLongMultiGetAcrossZones(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		const size = 100
		var readDelay atomic.Int64
		c := startZonedClusterAt(t, 20*time.Millisecond, 60*time.Millisecond, 70*time.Millisecond, func(cfg *node.Config) {
			engine, err := memory.Open(memory.Config{Buckets: cfg.Buckets})
			if err != nil {
				t.Fatal(err)
			}
			cfg.Engine = slowReadStore{engine, &readDelay}
			cfg.MaxConns = 16 // One long batch, and 1,024 running operations
		})
		keys := numberedKeys("k", 1024)
		for chunk := range slices.Chunk(keys, 128) {
			conn := dial(t, c.nodes[0])
			conn.setPipelined(chunk, size)
			_ = conn.c.Close()
		}
		time.Sleep(time.Second)
		oneTrip := nearestZone[zoneA] + localHops
		for _, addr := range []net.Addr{c.nodes[zoneA].ClientAddr(), c.gateways[zoneA].ClientAddr()} {
			conn := dialAddr(t, addr)
			if latency := conn.getMany(keys, size); latency > oneTrip {
				t.Errorf("a get of 1,024 keys took %v, want at most %v", latency, oneTrip)
			}
			if latency := conn.getQuietMeta(keys, size); latency > oneTrip {
				t.Errorf("1,024 meta gets took %v, want at most %v", latency, oneTrip)
			}
			// A gat ends a long batch.
			conn.expectReply("get"+strings.Repeat(" none", 200)+"\r\ngat 0 none none\r\n", "END\r\nEND\r\n")

			// Eight batches of 128 operations reach the router's limit, but do not exceed it.
			var clients sync.WaitGroup
			for range 8 {
				other := dialAddr(t, addr)
				clients.Go(func() { other.getMany(keys, size) })
			}
			clients.Wait()

			// On slow disks, the get succeeds and does not delay other reads.
			readDelay.Store(int64(3 * time.Millisecond))
			other := dialAddr(t, addr)
			clients.Go(func() { conn.getMany(keys, size) })
			for i := range 100 {
				if latency := other.getMany(keys[i:i+1], size); latency > 100*time.Millisecond {
					t.Errorf("a get of one key took %v during a long batch", latency)
				}
			}
			clients.Wait()
			readDelay.Store(0)
		}
	})
}
