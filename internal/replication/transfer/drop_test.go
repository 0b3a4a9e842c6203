package transfer_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/transfer"
	"unkai/internal/store"
	"unkai/internal/telemetry/retries"
)

// formerCopy is bucket 0 on node 1, after it has moved to other nodes. It stands in for the hint store, and records
// the steps of the drop.
type formerCopy struct {
	*scriptedCluster
	transfer.LocalBuckets

	stepsMu   sync.Mutex
	steps     []string // Without repetitions
	handedOff []string
}

func (f *formerCopy) step(name string) error {
	f.stepsMu.Lock()
	f.steps = slices.Compact(append(f.steps, name))
	f.stepsMu.Unlock()
	return f.hit(name, 1)
}

func (f *formerCopy) WaitForInFlight()                             { f.steps = append(f.steps, "WaitForInFlight") }
func (f *formerCopy) AwaitBatches(context.Context, kv.Epoch) error { return f.step("AwaitBatches") }
func (f *formerCopy) SyncHints() error                             { return f.step("SyncHints") }

func (f *formerCopy) HandOffCopy(b kv.Bucket, batch *replica.HintBatch) error {
	err := f.step("HandOffCopy")
	for _, e := range batch.Entries {
		if b == 0 && err == nil {
			f.handedOff = append(f.handedOff, string(e.Key))
		}
	}
	return err
}

func (f *formerCopy) Drop(b kv.Bucket, changed kv.Epoch) error {
	if err := f.step("Drop"); err != nil {
		return err
	}
	return f.LocalBuckets.Drop(b, changed)
}

// withFormerCopy calls fill while node 1 is a replica of bucket 0, and test after the bucket has moved.
func withFormerCopy(t *testing.T, fill, test func(*testing.T, *formerCopy)) {
	withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
		f := &formerCopy{scriptedCluster: c, LocalBuckets: c.sender.Buckets}
		c.sender.Buckets, c.sender.Hints = f, f
		c.sender.RecordHintLoss = func(string) error { return f.step("RecordHintLoss") }
		c.makeAlwaysWritable(t)
		c.place(t, 0, seats{1, 2, 3}, nil)
		fill(t, f)
		c.place(t, 0, seats{lostSeat, 2, 3}, nil)
		c.arm(call{})
		test(t, f)
	})
}

func (f *formerCopy) cartKey(leaf int) string { return f.keyAt("cart", 0, merkle.MinDepth, leaf) }

// The leaves of the records that fillMixed stores.
const (
	flushedLeaf = iota
	corruptLeaf
	replicatedLeaf
	strongLeaf
	firstLoneLeaf
	lastLoneLeaf = 7
)

// fillMixed stores one record of each kind. The records that only node 1 has need two hint batches.
func fillMixed(t *testing.T, f *formerCopy) {
	f.setOnFirstNode(t, f.cartKey(flushedLeaf), "v")
	f.SetTopology(t, f.Topology.Load().Flush())
	f.setOnFirstNode(t, f.cartKey(corruptLeaf), "v")
	replicated := []store.Entry{f.setOnFirstNode(t, f.cartKey(replicatedLeaf), "v")}
	if _, _, err := f.Nodes[1].Local.InstallAll(0, f.View().Route(0).Epoch, replicated).Wait(); err != nil {
		t.Fatal(err)
	}
	f.store(t, f.keyInLeaf(strongLeaf), "v", 20, 1)
	f.setOnFirstNode(t, f.cartKey(firstLoneLeaf), strings.Repeat("v", 256<<10))
	f.setOnFirstNode(t, f.cartKey(lastLoneLeaf), strings.Repeat("v", 256<<10))
}

// A drop hands off exactly the always-writable records that may exist only here. It records a loss if one of those
// may be unreadable.
func TestDropHandsOffUnreplicatedRecords(t *testing.T) {
	for name, tc := range map[string]struct {
		corrupt            func(*formerCopy) string
		hidesKey, wantLoss bool
	}{
		"intact":                  {corrupt: func(*formerCopy) string { return "" }},
		"corrupt strong key":      {corrupt: func(f *formerCopy) string { return f.keyInLeaf(strongLeaf) }},
		"corrupt always-writable": {func(f *formerCopy) string { return f.cartKey(corruptLeaf) }, false, true},
		"both kinds corrupt": {
			corrupt:  func(f *formerCopy) string { return f.cartKey(corruptLeaf) + " " + f.keyInLeaf(strongLeaf) },
			wantLoss: true,
		},
		"unreadable key": {func(f *formerCopy) string { return f.cartKey(corruptLeaf) }, true, true},
	} {
		withFormerCopy(t, fillMixed, func(t *testing.T, f *formerCopy) {
			f.engine(1).corruptKey, f.engine(1).hidesKey = tc.corrupt(f), tc.hidesKey
			f.sender.Pass(t.Context())
			wantKeys := []string{f.cartKey(corruptLeaf), f.cartKey(firstLoneLeaf), f.cartKey(lastLoneLeaf)}
			wantSteps := []string{"WaitForInFlight", "AwaitBatches", "HandOffCopy", "SyncHints", "Drop"}
			if tc.wantLoss {
				wantKeys, wantSteps = wantKeys[1:], slices.Insert(wantSteps, 3, "RecordHintLoss")
			}
			if !slices.Equal(f.handedOff, wantKeys) || !slices.Equal(f.steps, wantSteps) || f.HasFormerCopy(0) {
				t.Errorf("%s: handed off %v in steps %v, want %v in %v",
					name, f.handedOff, f.steps, wantKeys, wantSteps)
			}
		})
	}
}

// Each call of a drop fails in turn. The copy then stays and the failure is reported, until a retry succeeds.
func TestDropKeepsCopyAfterEveryFailure(t *testing.T) {
	for _, hidesKey := range []bool{false, true} {
		try := func(target call) (calls []call) {
			withFormerCopy(t, fillMixed, func(t *testing.T, f *formerCopy) {
				f.engine(1).corruptKey, f.engine(1).hidesKey = f.cartKey(corruptLeaf), hidesKey
				intercept(f.sender, func(x *exchange) { x.err = errors.Join(x.err, f.hit("MsgLevelDigests", x.to)) })
				f.arm(target)
				err := persistentFailure(t.Context(), f.sender, retries.BucketDrop)
				calls = f.calls()
				isKept := f.HasFormerCopy(0) && f.engine(1).Stats().Items > 0
				wantsFailure := target != (call{})
				if errors.Is(err, errInjected) != wantsFailure || isKept != wantsFailure {
					t.Errorf("%v: kept is %t, with error %v", target, isKept, err)
				}
				f.sender.Pass(t.Context())
				if f.HasFormerCopy(0) || !slices.Contains(f.handedOff, f.cartKey(lastLoneLeaf)) {
					t.Errorf("%v: the retry has handed off %v in steps %v", target, f.handedOff, f.steps)
				}
			})
			return calls
		}
		calls := try(call{})
		if !slices.Contains(calls, call{"Sync", 2, 1}) {
			t.Errorf("the replica's digests were not fsynced in calls %v", calls)
		}
		for _, target := range calls {
			// An unreadable key splits the scan into 256 ranges, and otherwise changes only the handoff.
			if !hidesKey || target.op == "HandOffCopy" || (target.op == "Scan" && target.nth%100 == 2) {
				try(target)
			}
		}
	}
}

func TestConditionsOfDrop(t *testing.T) {
	oneRecord := func(t *testing.T, f *formerCopy) { f.setOnFirstNode(t, f.cartKey(0), "v") }
	noRecord := func(*testing.T, *formerCopy) {}
	setDown := func(ids ...int) func(*formerCopy) {
		return func(f *formerCopy) {
			for _, id := range ids {
				f.Nodes[id-1].Unreachable.Store(true)
			}
		}
	}
	mayDrop := func(allowed bool) func(*formerCopy) {
		return func(f *formerCopy) {
			f.sender.MayDrop = func(*topology.Topology, kv.Bucket) bool { return allowed }
		}
	}
	corrupt := func(f *formerCopy) { f.engine(1).corruptKey = f.cartKey(0) }
	ignoreLoss := func(f *formerCopy) {
		corrupt(f)
		f.sender.RecordHintLoss = nil
	}
	for name, tc := range map[string]struct {
		fill                  func(*testing.T, *formerCopy)
		prepare               func(*formerCopy)
		wantDropped, wantLoss bool
	}{
		"one replica is up":       {oneRecord, setDown(2), true, false},
		"no replica is up":        {oneRecord, setDown(2, 3), false, false},
		"empty, no replica is up": {noRecord, setDown(2, 3), true, false},
		"allowed":                 {oneRecord, mayDrop(true), true, false},
		"not allowed":             {oneRecord, mayDrop(false), false, false},
		"no hint store":           {oneRecord, func(f *formerCopy) { f.sender.Hints = nil }, true, false},
		"only record is corrupt":  {oneRecord, corrupt, true, true},
		"losses are not recorded": {oneRecord, ignoreLoss, true, false},
	} {
		withFormerCopy(t, tc.fill, func(t *testing.T, f *formerCopy) {
			tc.prepare(f)
			f.sender.Pass(t.Context())
			if f.HasFormerCopy(0) == tc.wantDropped || slices.Contains(f.steps, "RecordHintLoss") != tc.wantLoss {
				t.Errorf("%s: dropped is %t after steps %v", name, !f.HasFormerCopy(0), f.steps)
			}
		})
	}
}

// Strong keys need no handoff, so their drop does not depend on other nodes. One bucket's failure keeps only that
// bucket, and Run retries it without a topology change.
func TestDropOfStrongKeysIsLocal(t *testing.T) {
	withScriptedCluster(t, 16, func(t *testing.T, c *scriptedCluster) {
		for b := range kv.Bucket(2) {
			c.store(t, c.keyAt("key", b, 0, 0), "v", 20, 1)
			c.place(t, b, seats{2}, nil)
		}
		c.Nodes[1].Unreachable.Store(true)
		c.arm(call{"DropBucket", 1, 1})
		ctx, cancel := context.WithTimeout(t.Context(), transfer.MaxRetryInterval+time.Millisecond)
		defer cancel()
		time.AfterFunc(time.Millisecond, func() {
			if items := c.engine(1).Stats().Items; items != 1 {
				t.Errorf("%d records are left after the first pass, want 1", items)
			}
		})
		if c.sender.Run(ctx); c.engine(1).Stats().Items != 0 {
			t.Error("the failed drop was not retried")
		}
	})
}

// A shutdown and a topology change interrupt a drop, but are not its failures.
func TestInterruptedDropIsNoFailure(t *testing.T) {
	for _, event := range []string{"shutdown before", "shutdown during", "replicas change"} {
		withFormerCopy(t, fillMixed, func(t *testing.T, f *formerCopy) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if event == "shutdown before" {
				cancel()
			}
			intercept(f.sender, func(x *exchange) {
				if event == "replicas change" {
					f.place(t, 0, seats{2, 3}, nil)
					return
				}
				cancel()
				x.err = errInjected
			})
			err := persistentFailure(ctx, f.sender, retries.BucketDrop)
			if err != nil || !f.HasFormerCopy(0) || (event == "shutdown before" && len(f.steps) > 1) {
				t.Errorf("%s: got error %v after steps %v", event, err, f.steps)
			}
		})
	}
}
