package integration_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/node"
	"unkai/internal/store/datadir"
)

// writeAndGetCounter returns the ballot counter of the write's CAS unique.
func writeAndGetCounter(t *testing.T, n *node.Node, kind kv.Kind, key string) uint64 {
	t.Helper()
	res := runOp(n, kind, key, "0")
	if res.Status != kv.OK {
		t.Fatalf("%v %s: %+v", kind, key, res)
	}
	return kv.Ballot(res.Item.CAS).Counter()
}

func setBallotFile(t *testing.T, dir string, counter uint64) {
	t.Helper()
	if err := datadir.File(filepath.Join(dir, "ballots")).Save(fmt.Appendln(nil, counter)); err != nil {
		t.Fatal(err)
	}
}

func TestHotKeyUsesOneCounterPerChange(t *testing.T) {
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				n := startCluster(t, size, withDefaults)[0]
				last := writeAndGetCounter(t, n, kv.Set, "hot")
				for i := range 2 * kv.Stride {
					next := writeAndGetCounter(t, n, kv.Increment, "hot")
					if next != last+1 {
						t.Fatalf("increment %d used %d counters", i, next-last)
					}
					last = next
				}
			})
		})
	}
}

func TestLostBallotFileIsRebuilt(t *testing.T) {
	const aheadOfClock = 1 << 47
	for name, tc := range map[string]struct {
		store   string
		deleted []string
	}{
		"older copy":            {node.StoreMemory, nil},
		"deleted":               {node.StoreMemory, []string{"ballots"}},
		"deleted with a mirror": {node.StoreDisk, []string{"ballots", "ballots.mirror"}},
	} {
		t.Run(name, func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				cfg := testConfig(t, tc.store)
				stop(t, start(t, cfg))
				setBallotFile(t, cfg.DataDir, aheadOfClock)
				n := start(t, cfg)
				before := writeAndGetCounter(t, n, kv.Set, "a")
				stop(t, n)
				setBallotFile(t, cfg.DataDir, aheadOfClock)
				for _, file := range tc.deleted {
					if err := os.RemoveAll(filepath.Join(cfg.DataDir, file)); err != nil {
						t.Fatal(err)
					}
				}
				if after := writeAndGetCounter(t, start(t, cfg), kv.Set, "b"); after <= before {
					t.Errorf("counter %d follows %d", after, before)
				}
			})
		})
	}
}

func TestDataStaysReadableAtEndOfBallots(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		cfg := testConfig(t, node.StoreDisk)
		n := start(t, cfg)
		setCartQuorum(t, n, 1, 1)
		for _, key := range []string{"kept", "cart:kept", "0", "1", "2", "3"} {
			writeAndGetCounter(t, n, kv.Set, key)
		}
		for i, tc := range []struct {
			counter           uint64
			problem           string
			canSet, canDelete bool
		}{
			{5 << 45, "71% of the ballot counter", true, true},
			{7<<45 - 1<<39, "used up", false, true},
			{1<<48 - 10, "used up", false, false},
			{1<<48 + 1<<30, "used up", false, false}, // Written by release 0.4.0
		} {
			stop(t, n)
			setBallotFile(t, cfg.DataDir, tc.counter)
			n = start(t, cfg)
			if got := fetchStatusAt(t, n.HTTPAddr()).Problem; !strings.Contains(got, tc.problem) {
				t.Errorf("%+v: the status reports %q", tc, got)
			}
			check := func(kind kv.Kind, key string, works bool) {
				res := runOp(n, kind, key, "1")
				if works != (res.Status == kv.OK) || !works && !strings.Contains(fmt.Sprint(res.Err), "ballot counter is used up") {
					t.Errorf("%+v: %v %s: status %d, %v", tc, kind, key, res.Status, res.Err)
				}
			}
			check(kv.Set, "kept", tc.canSet)
			check(kv.Delete, fmt.Sprint(i), tc.canDelete)
			check(kv.Get, "kept", true)
			check(kv.Get, "cart:kept", true)
		}
	})
}

func TestAllNodesWarnOfBallotUsage(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := newVirtualCluster(t, node.StoreDisk, 3)
		c.stop(2)
		setBallotFile(t, c.dirs[2], 5<<45)
		c.start(2, false)
		c.settle()
		s := fetchStatusAt(t, c.nodes[0].HTTPAddr())
		if !strings.Contains(fmt.Sprint(s.Warnings), "71% of the ballot counter") || s.FaultTolerance.Writes.Nodes != 1 {
			t.Errorf("another node reports %q and %+v", s.Warnings, s.FaultTolerance.Writes)
		}
	})
}
