package coordinator_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// interpreter runs the programs of newProgram.
type interpreter struct{ isFast atomic.Bool }

// newProgram returns a program that runs for a duration and then applies op. Its output is the old value.
func newProgram(op kv.Op, duration time.Duration) kv.Op {
	op.Flags, op.Delta, op.Kind = uint32(op.Kind), uint64(duration), kv.Program
	return op
}

func (in *interpreter) Run(
	op *kv.Op, item kv.Item, _ command.Budget,
) (res kv.Result, write kv.Op, hasWrite bool) {
	if !in.isFast.Load() {
		time.Sleep(time.Duration(op.Delta))
	}
	write = kv.Op{Kind: kv.Kind(op.Flags), Key: op.Key, Value: op.Value, Expiry: op.Expiry, Vivify: true}
	res = kv.Result{Status: kv.OK, Item: kv.Item{Value: slices.Clone(item.Value)}}
	return res, write, write.Kind != kv.Get
}

func (*interpreter) MayRunLong(op *kv.Op) bool {
	if op.Kind != kv.Program {
		panic("not a program")
	}
	return time.Duration(op.Delta) >= 100*ms
}

func (in *interpreter) configure(cfg *coordinator.Config) { cfg.Programs = in }

func appendOp(key, value string) kv.Op {
	return kv.Op{Kind: kv.Append, Key: []byte(key), Value: []byte(value), Vivify: true}
}

func TestLongProgramDoesNotDelayOtherKeys(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, c *cluster, key string) {
		node := c.newNode(1, noDelay, new(interpreter).configure)
		done := startOps(node, set(key, "a"), newProgram(appendOp(key, "b"), 100*ms), set("other", "v"), get(key))
		if got := c.storedValue(1, "other"); got != "v" {
			t.Errorf("while the program runs, the other key has the value %q", got)
		}
		if results := <-done; formatResult(results[1]) != "ok a" || formatResult(results[3]) != "ok ab" {
			t.Errorf("got %+v", results)
		}
	})
}

func TestProgramsNeedInterpreter(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, c *cluster, key string) {
		results := runOps(c.newNode(1, noDelay), newProgram(set(key, "v"), 0), get(key))
		if results[0].Status != kv.CannotRun || results[1].Status != kv.Miss {
			t.Errorf("got %+v", results)
		}
	})
}

// queueBehindWrite makes each operation wait for the same round of node 1. It returns the time from the start of that
// round until each result.
func queueBehindWrite(t *testing.T, node *coordinator.Coordinator, first kv.Op, ops ...kv.Op) []time.Duration {
	t.Helper()
	var waits []time.Duration
	ends := make([]chan time.Time, 1+len(ops))
	for i, op := range append([]kv.Op{first}, ops...) {
		ends[i] = make(chan time.Time, 1)
		done := startOps(node, op)
		go func() {
			if res := (<-done)[0]; res.Status != kv.OK {
				t.Errorf("operation %d: %s", i, formatResult(res))
			}
			ends[i] <- time.Now()
		}()
	}
	start := <-ends[0]
	for _, end := range ends[1:] {
		waits = append(waits, (<-end).Sub(start))
	}
	return waits
}

func delayAccepts(_ kv.NodeID, kind callKind, _ *replica.Call) time.Duration {
	if kind == acceptCall {
		return ms
	}
	return 0
}

// A round stops applying programs and operations on a group after 20 ms, so that its first clients get their results.
func TestSlowOperationsLeaveTheRestToNextRound(t *testing.T) {
	want := []time.Duration{21 * ms, 21 * ms, 32 * ms}
	withReplicas(t, 1, func(t *testing.T, c *cluster, key string) {
		node := c.newNode(1, delayAccepts, new(interpreter).configure)
		program := newProgram(appendOp(key, "x"), 10*ms)
		got := queueBehindWrite(t, node, set(key, ""), program, program, program)
		if !slices.Equal(got, want) || c.storedValue(1, key) != "xxx" {
			t.Errorf("the programs took %v and stored %q, want %v", got, c.storedValue(1, key), want)
		}
	})
	withReplicas(t, 1, func(t *testing.T, c *cluster, _ string) {
		c.enableHashTags(t)
		node := c.newNode(1, delayAccepts, func(cfg *coordinator.Config) {
			cfg.OnGroupSize = func([]byte, uint64, int, int) { time.Sleep(10 * ms) }
		})
		ops := c.inGroups(set("{t}a", "v"), set("{t}b", "v"), set("{t}c", "v"), set("{t}d", "v"))
		if got := queueBehindWrite(t, node, ops[0], ops[1:]...); !slices.Equal(got, want) {
			t.Errorf("the operations on a group took %v, want %v", got, want)
		}
	})
}

// Node 3 alone accepts the first attempt of two programs. They run again slowly, and the second attempt is lost. The
// round then finds the first one, which holds both.
func TestSurvivingAttemptKeepsItsOperationsAndItem(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		programs := new(interpreter)
		programs.isFast.Store(true)
		accepts := 0 // Of node 1
		node := c.newNode(1, func(to kv.NodeID, kind callKind, call *replica.Call) time.Duration {
			if kind == acceptCall && to == 1 {
				accepts++
				programs.isFast.Store(accepts < 2)
			}
			isLost := false
			switch {
			case accepts == 2 && kind == acceptCall && to == 3:
				c.Nodes[2].Local.Accept(cloneCall(call))
				isLost = true
			case accepts == 2 && kind == prepareCall:
				isLost = to == 3
			case accepts == 3 && kind == prepareCall:
				isLost = to == 2
			case accepts == 2 || accepts == 3:
				isLost = kind == acceptCall
			}
			if isLost {
				call.Status, call.Err = replica.Unknown, errLost
			}
			return ms
		}, programs.configure)
		program := newProgram(appendOp(key, "x"), 30*ms)
		results := runOps(node, set(key, ""), program, program, appendOp(key, "y"))
		stored := runOps(node, get(key))[0]
		if formatResult(stored) != "ok xxy" || stored.Item.CAS != results[3].Item.CAS || accepts != 4 {
			t.Errorf("after %d accepts, got %+v and then %+v", accepts, results, stored)
		}
	})
}

// Only the programs that add no data may use the space that a full disk keeps for deletes.
func TestFullDiskRunsProgramsThatRemoveData(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, c *cluster, key string) {
		node := c.newNode(1, delayAccepts, new(interpreter).configure)
		runOps(node, set(key, "value"))
		c.engines[0].setFull(true, true)
		if res := runOps(node, newProgram(set(key, "longer"), 0))[0]; !errors.Is(res.Err, store.ErrFull) {
			t.Errorf("a longer value: got %s", formatResult(res))
		}
		writes := c.engines[0].writes
		queueBehindWrite(t, node, touch(key, 1e9), newProgram(set(key, "v"), 0), get(key), touch(key, 2e9))
		if got := c.engines[0].writes - writes; got != 2 || c.storedValue(1, key) != "v" {
			t.Errorf("%d writes have stored %q, want one for each round", got, c.storedValue(1, key))
		}
		if res := runOps(node, newProgram(deleteOp(key), 0))[0]; res.Status != kv.OK || node.Stats().Expired != 0 {
			t.Errorf("a delete: got %s and %+v", formatResult(res), node.Stats())
		}
	})
}

func TestChangesOfGroupReportItsSize(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, c *cluster, _ string) {
		c.enableHashTags(t)
		var got []string
		node := c.newNode(1, noDelay, func(cfg *coordinator.Config) {
			cfg.OnGroupSize = func(_ []byte, _ uint64, oldSize, size int) {
				got = append(got, fmt.Sprint(oldSize, size))
			}
		})
		ops := c.inGroups(set("{t}a", strings.Repeat("v", 100)), addOp("{t}a"), deleteOp("{t}a"))
		runOps(node, ops[:2]...)
		size := len(c.storedValue(1, string(ops[0].Key)))
		if err := node.EnsureReplicated([][]byte{ops[0].Key}); err != nil {
			t.Errorf("replicate the group: %v", err)
		}
		runOps(node, ops[2])
		if want := []string{fmt.Sprint(0, size), fmt.Sprint(size, 0)}; !slices.Equal(got, want) {
			t.Errorf("got the sizes %q, want %q", got, want)
		}
	})
}

// The merge of a backup restores a member, unless its group was deleted since the loss of data.
func TestGroupRemembersDeleteSinceLoss(t *testing.T) {
	for _, deleted := range []string{"before the loss", "in an earlier round", "in the same round"} {
		withReplicas(t, 1, func(t *testing.T, c *cluster, _ string) {
			c.enableHashTags(t)
			node := c.newNode(1, delayAccepts)
			ops := c.inGroups(set("{t}a", "v"), deleteOp("{t}a"), addOp("{t}a"))
			write, del, restore := ops[0], ops[1], ops[2]
			restore.UnlessDeleted = true
			runOps(node, write)
			want := kv.Miss
			if deleted == "before the loss" {
				runOps(node, del)
				want = kv.OK
			}
			c.loseData(t)
			switch deleted {
			case "in an earlier round":
				runOps(node, del)
				runOps(node, c.inGroups(set("{t}b", "v"))...)
			case "in the same round":
				// The first round changes nothing, and waits for its read.
				node = c.newNode(1, func(kv.NodeID, callKind, *replica.Call) time.Duration { return ms })
				startOps(node, restore)
				startOps(node, del)
			}
			if res := runOps(node, restore)[0]; res.Status != want {
				t.Errorf("deleted %s: got %s", deleted, formatResult(res))
			}
		})
	}
}
