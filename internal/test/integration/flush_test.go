package integration_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/node"
	"unkai/internal/query/bulkdelete"
)

const numCarts = 20

// startCartCluster starts a node in each zone, with always-writable carts that have W=2.
func startCartCluster(t *testing.T, configure func(*node.Config)) (all []*node.Node, configs []node.Config) {
	t.Helper()
	var join []string
	for zone := range numZones {
		all = append(all, startWith(t, func(c *node.Config) {
			c.Store = node.StoreDisk
			c.Peer = fmt.Sprintf("127.0.%d.1:7000", zone)
			configure(c)
			configs = append(configs, *c)
		}, join...))
		join = []string{all[0].PeerAddr()}
	}
	awaitSettled(t, numZones, all...)
	setCartQuorum(t, all[0], 1, 2)
	time.Sleep(30 * time.Second) // After a comparison, coordinators no longer fetch
	return all, configs
}

// runOnCarts runs an operation on the carts of a group concurrently, and checks how many succeed.
func runOnCarts(t *testing.T, n *node.Node, kind kv.Kind, group string, want int) {
	t.Helper()
	var b kv.Batch
	for i := range numCarts {
		*b.Add() = kv.Op{Kind: kind, Key: fmt.Append(nil, "cart:", group, i)}
	}
	b.Run(n.Do)
	got := 0
	for _, res := range b.Results {
		if res.Err != nil {
			t.Errorf("%v: %v", kind, res.Err)
		} else if res.Status == kv.OK {
			got++
		}
	}
	if got != want {
		t.Errorf("%v succeeded for %d %s carts, want %d", kind, got, group, want)
	}
}

func TestWriteAfterMissedFlushSurvives(t *testing.T) {
	for name, clearCarts := range map[string]func(*testing.T, *node.Node) error{
		"all": func(_ *testing.T, n *node.Node) error { return n.Flush(0) },
		"prefix": func(_ *testing.T, n *node.Node) error {
			return n.Deleter().Flush(t.Context(),
				bulkdelete.FlushRequest{Scope: topology.FlushScope{Prefix: []byte("cart:")}})
		},
		"delete": func(t *testing.T, n *node.Node) error {
			return n.Deleter().Delete(t.Context(), []byte("cart:"), func(bulkdelete.Progress) {})
		},
	} {
		for _, isDetected := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ",detected=", isDetected), func(t *testing.T) {
				runVirtual(t, func(t *testing.T) {
					all, _ := startCartCluster(t, withDefaults)
					wan, isolated := &envOf(t).network.wan, all[zoneC]
					runOnCarts(t, isolated, kv.Set, "old", numCarts)
					if wan.setCut(zoneC, true); isDetected {
						time.Sleep(10 * time.Second)
						runOnCarts(t, isolated, kv.Set, "old", numCarts)
						runOnCarts(t, all[0], kv.Set, "new", numCarts) // Flushed siblings
					}
					if err := clearCarts(t, all[0]); err != nil {
						t.Fatal(err)
					}
					runOnCarts(t, isolated, kv.Set, "new", numCarts)
					runOnCarts(t, isolated, kv.Touch, "old", numCarts)
					expectOnlyNewCarts(t, all)
					if err := clearCarts(t, all[0]); err != nil {
						t.Fatal(err)
					}
					runOnCarts(t, isolated, kv.Get, "new", 0)
				})
			})
		}
	}
}

// expectOnlyNewCarts heals the partition, and checks the result of a flush on every node.
func expectOnlyNewCarts(t *testing.T, all []*node.Node) {
	t.Helper()
	envOf(t).network.wan.setCut(zoneC, false)
	time.Sleep(time.Minute)
	for _, n := range all {
		runOnCarts(t, n, kv.Get, "new", numCarts)
		runOnCarts(t, n, kv.Get, "old", 0)
	}
}

func TestWriteAfterMissedFlushSurvivesWrongClock(t *testing.T) {
	for _, wrong := range []int{0, zoneC} { // The node that flushes, and the one that misses the flush
		for _, skew := range []time.Duration{-time.Hour, -450 * time.Millisecond, 450 * time.Millisecond, time.Hour} {
			t.Run(fmt.Sprint(wrong, ",", skew), func(t *testing.T) {
				runVirtual(t, func(t *testing.T) {
					var clocks [numZones]skewedClock
					clocks[wrong].set(skew)
					started := 0
					all, _ := startCartCluster(t, func(c *node.Config) {
						c.Now = clocks[started].now
						started++
					})
					envOf(t).network.wan.setCut(zoneC, true)
					time.Sleep(time.Minute) // The measurements of the other side's clocks expire
					runOnCarts(t, all[zoneC], kv.Set, "old", numCarts)
					time.Sleep(time.Second) // The flush may keep a write whose order is unknown
					if err := all[0].Flush(0); err != nil {
						t.Fatal(err)
					}
					runOnCarts(t, all[zoneC], kv.Set, "new", numCarts)
					expectOnlyNewCarts(t, all)
				})
			})
		}
	}
}

func TestWriteAfterMissedDelayedFlushSurvives(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all, _ := startCartCluster(t, withDefaults)
		due := time.Now().Add(5 * time.Second)
		if err := all[0].Flush(due.UnixMilli()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(due) - 50*time.Millisecond)
		runOnCarts(t, all[zoneC], kv.Set, "old", numCarts)
		envOf(t).network.wan.setCut(zoneC, true) // The node still appears to be up at the flush
		time.Sleep(100 * time.Millisecond)
		runOnCarts(t, all[zoneC], kv.Set, "new", numCarts)
		expectOnlyNewCarts(t, all)
	})
}

func TestFlushSurvivesOlderTopologyFile(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		cfg, older := testConfig(t, node.StoreDisk), t.TempDir()
		n := start(t, cfg)
		runOnCarts(t, n, kv.Set, "old", numCarts)
		copyFiles(t, cfg.DataDir, older, "topology", false)
		if err := n.Flush(0); err != nil {
			t.Fatal(err)
		}
		stop(t, n)
		copyFiles(t, older, cfg.DataDir, "topology", false)
		runOnCarts(t, start(t, cfg), kv.Get, "old", 0)
	})
}

func TestFlushOfHealthyClusterIgnoresClocks(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		var system skewedClock
		system.set(time.Hour)
		all, _ := startCartCluster(t, func(c *node.Config) { c.Now = system.now })
		runOnCarts(t, all[0], kv.Set, "old", numCarts)
		system.set(0)
		time.Sleep(10 * time.Second)
		if err := all[0].Flush(0); err != nil {
			t.Fatal(err)
		}
		runOnCarts(t, all[0], kv.Get, "old", 0)
	})
}

// The write times of the flushed values lie after the time of the delayed flush.
func TestDelayedFlushRevivesNoValue(t *testing.T) {
	for name, flush := range map[string]func(*node.Node) error{
		"all": func(n *node.Node) error { return n.Flush(0) },
		"prefix": func(n *node.Node) error {
			return n.Deleter().Flush(t.Context(),
				bulkdelete.FlushRequest{Scope: topology.FlushScope{Prefix: []byte("cart:old")}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				var system skewedClock
				system.set(time.Hour)
				all, _ := startCartCluster(t, func(c *node.Config) { c.Now = system.now })
				runOnCarts(t, all[0], kv.Set, "old", numCarts)
				system.set(0)
				time.Sleep(10 * time.Second)
				if err := flush(all[0]); err != nil {
					t.Fatal(err)
				}
				for range 2 {
					if err := all[0].Flush(time.Now().UnixMilli() + 20); err != nil {
						t.Fatal(err)
					}
					time.Sleep(time.Second)
					runOnCarts(t, all[0], kv.Get, "old", 0)
				}
			})
		})
	}
}

func expectFullWriteQuorums(t *testing.T, all []*node.Node) {
	t.Helper()
	for i, n := range all {
		if got := fetchStatusAt(t, n.HTTPAddr()).Eventual.UnderReplicated; got != 0 {
			t.Errorf("node %d acknowledged %d writes with one copy", i, got)
		}
	}
}

// The distant node learns of each flush late.
func TestFlushOfOtherPrefixKeepsWriteQuorum(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all, _ := startCartCluster(t, withDefaults)
		envOf(t).network.wan.setRoundTrips(0, 40*time.Millisecond, 40*time.Millisecond)
		time.Sleep(10 * time.Second)
		var writers sync.WaitGroup
		for range 3 {
			writers.Go(func() { runOnCarts(t, all[zoneC], kv.Set, "new", numCarts) })
			if err := all[0].Deleter().Flush(t.Context(),
				bulkdelete.FlushRequest{Scope: topology.FlushScope{Prefix: []byte("cache:")}}); err != nil {
				t.Fatal(err)
			}
			writers.Wait()
		}
		expectFullWriteQuorums(t, all)
	})
}

func TestWriteAfterRestartOfAllNodesKeepsWriteQuorum(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all, configs := startCartCluster(t, withDefaults)
		for _, gap := range []time.Duration{0, 600 * time.Millisecond, 1300 * time.Millisecond, 2300 * time.Millisecond, 2700 * time.Millisecond} {
			for _, n := range all {
				stop(t, n)
			}
			var nodes sync.WaitGroup
			for i := range all {
				nodes.Go(func() {
					time.Sleep(time.Duration(i) * gap)
					all[i] = start(t, configs[i])
					pollUntil(t, "the node to serve", func() bool { return all[i].Deleter() != nil })
					runOnCarts(t, all[i], kv.Set, "new", numCarts)
				})
			}
			nodes.Wait()
			expectFullWriteQuorums(t, all)
		}
	})
}

func TestTombstonesArePurgedBetweenFlushes(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all, _ := startCartCluster(t, withDefaults)
		runOnCarts(t, all[0], kv.Set, "old", numCarts)
		runOnCarts(t, all[0], kv.Delete, "old", numCarts)
		pollUntil(t, "the purge", func() bool {
			if err := all[0].Deleter().Flush(t.Context(),
				bulkdelete.FlushRequest{Scope: topology.FlushScope{Prefix: []byte("cache:")}}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
			return fetchStatusAt(t, all[0].HTTPAddr()).Store.Tombstones == 0
		})
	})
}
