package node_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"unkai"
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
func runOnCarts(t *testing.T, n *node.Node, kind unkai.Kind, group string, want int) {
	t.Helper()
	var b unkai.Batch
	for i := range numCarts {
		*b.Add() = unkai.Op{Kind: kind, Key: fmt.Append(nil, "cart:", group, i)}
	}
	for len(b.Results) < len(b.Ops) {
		n.Do(&b)
	}
	got := 0
	for _, res := range b.Results {
		if res.Err != nil {
			t.Errorf("%v: %v", kind, res.Err)
		} else if res.Status == unkai.OK {
			got++
		}
	}
	if got != want {
		t.Errorf("%v succeeded for %d %s carts, want %d", kind, got, group, want)
	}
}

func TestWriteAfterMissedFlushSurvives(t *testing.T) {
	for name, clearCarts := range map[string]func(*testing.T, *node.Node) error{
		"all":    func(_ *testing.T, n *node.Node) error { return n.Flush(0) },
		"prefix": func(_ *testing.T, n *node.Node) error { return n.Deleter().Flush([]byte("cart:"), 0) },
		"delete": func(t *testing.T, n *node.Node) error {
			return n.Deleter().Delete(t.Context(), []byte("cart:"), func(bulkdelete.Progress) {})
		},
	} {
		for _, isDetected := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ",detected=", isDetected), func(t *testing.T) {
				runVirtual(t, func(t *testing.T) {
					all, _ := startCartCluster(t, withDefaults)
					wan, isolated := &envOf(t).network.wan, all[zoneC]
					runOnCarts(t, isolated, unkai.Set, "old", numCarts)
					if wan.setCut(zoneC, true); isDetected {
						time.Sleep(10 * time.Second)
						runOnCarts(t, isolated, unkai.Set, "old", numCarts)
						runOnCarts(t, all[0], unkai.Set, "new", numCarts) // Flushed siblings
					}
					if err := clearCarts(t, all[0]); err != nil {
						t.Fatal(err)
					}
					runOnCarts(t, isolated, unkai.Set, "new", numCarts)
					runOnCarts(t, isolated, unkai.Touch, "old", numCarts)
					wan.setCut(zoneC, false)
					time.Sleep(time.Minute)
					for _, n := range all {
						runOnCarts(t, n, unkai.Get, "new", numCarts)
						runOnCarts(t, n, unkai.Get, "old", 0)
					}
					if err := clearCarts(t, all[0]); err != nil {
						t.Fatal(err)
					}
					runOnCarts(t, isolated, unkai.Get, "new", 0)
				})
			})
		}
	}
}

func TestFlushOfHealthyClusterIgnoresClocks(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		var system skewedClock
		system.set(time.Hour)
		all, _ := startCartCluster(t, func(c *node.Config) { c.Now = system.now })
		runOnCarts(t, all[0], unkai.Set, "old", numCarts)
		system.set(0)
		time.Sleep(10 * time.Second)
		if err := all[0].Flush(0); err != nil {
			t.Fatal(err)
		}
		runOnCarts(t, all[0], unkai.Get, "old", 0)
	})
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
			writers.Go(func() { runOnCarts(t, all[zoneC], unkai.Set, "new", numCarts) })
			if err := all[0].Deleter().Flush([]byte("cache:"), 0); err != nil {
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
					runOnCarts(t, all[i], unkai.Set, "new", numCarts)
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
		runOnCarts(t, all[0], unkai.Set, "old", numCarts)
		runOnCarts(t, all[0], unkai.Delete, "old", numCarts)
		pollUntil(t, "the purge", func() bool {
			if err := all[0].Deleter().Flush([]byte("cache:"), 0); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
			return fetchStatusAt(t, all[0].HTTPAddr()).Store.Tombstones == 0
		})
	})
}
