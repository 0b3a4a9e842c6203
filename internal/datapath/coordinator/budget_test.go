package coordinator_test

import (
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/test/nodetest"
)

func getWithQuota(key string, quota int) kv.Op { return kv.Op{Key: []byte(key), Quota: quota} }

// describeReads returns v for each result with a value, d for a deferred one, and a dash for any other success.
func describeReads(results []kv.Result) (letters string) {
	for _, res := range results {
		switch {
		case errors.Is(res.Err, coordinator.ErrDeferred) && res.Size == 10:
			letters += "d"
		case res.Status != kv.OK:
			letters += "(" + formatResult(res) + ")"
		case len(res.Item.Value) == 10:
			letters += "v"
		default:
			letters += "-"
		}
	}
	return letters
}

// Each value has 10 bytes. The reads of a batch return values until they have used up the sum of their quotas.
func TestValuesCountAgainstQuotasOfBatch(t *testing.T) {
	read := getWithQuota
	gat := func(key string, quota int) kv.Op { return kv.Op{Key: []byte(key), Quota: quota, Retouch: true} }
	withoutValue := gat("a", 5)
	withoutValue.NoValue = true
	win := kv.Op{Key: []byte("stale"), Quota: 1, Meta: true, Retouch: true}
	type ops = []kv.Op
	withReplicas(t, 3, func(t *testing.T, c *cluster, _ string) {
		node := c.newNode(1, delayRemote(ms))
		for _, key := range []string{"a", "b", "c", "stale"} {
			runOps(node, set(key, "0123456789"))
		}
		runOps(node, kv.Op{Kind: kv.Delete, Key: []byte("stale"), Invalidate: true})
		for _, tc := range []struct {
			name string
			ops  ops
			want string
		}{
			{"direct reads", ops{read("a", 7), read("b", 7), read("c", 6)}, "vvd"},
			{"shared reads", ops{read("a", 7), read("a", 7), read("a", 6)}, "vvd"},
			{"rounds", ops{gat("a", 7), gat("a", 7), gat("a", 6)}, "vvd"},
			{"a round without a value", ops{withoutValue, gat("a", 5)}, "-v"},
			{"a read without a quota", ops{read("a", 9), read("a", 0)}, "dv"},
			{"the right to recache", ops{win}, "v"},
		} {
			time.Sleep(10 * ms) // The last replica catches up
			if got := describeReads(runOps(node, tc.ops...)); got != tc.want {
				t.Errorf("%s: got %s, want %s", tc.name, got, tc.want)
			}
		}
	})
}

func TestReadsThatWaitForFsyncCountAgainstQuotas(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, c *cluster, _ string) {
		c.engines[0].setManualSync(true)
		startOps(c.newNode(1, noDelay), set("a", "0123456789"), set("b", "0123456789"))
		reads := startOps(c.newNode(1, noDelay), getWithQuota("a", 8), getWithQuota("b", 8))
		c.engines[0].syncWrites(nil)
		if got := describeReads(<-reads); got != "vd" {
			t.Errorf("got %s, want the first value only", got)
		}
	})
}

// The reads for one node share messages of a limited size. A message's budget covers the values that it requests.
func TestReadsWithQuotasShareMessages(t *testing.T) {
	const quota = 10
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		reads := map[kv.NodeID][]int{} // The size of each message
		send := func(m *replica.Reads) {
			to := m.To
			calls, budget := nodetest.DecodeReads(m)
			reads[to] = append(reads[to], len(calls))
			for _, call := range calls {
				if !call.NoValue {
					budget -= quota
				}
			}
			if budget != 0 {
				t.Errorf("the budget of a message to node %d is off by %d bytes", to, budget)
			}
			nodetest.ServeReads(m, c.localReplica(to))
		}
		newReader := func(options ...option) *coordinator.Coordinator {
			return c.newNode(gateway, nil, append(options, func(cfg *coordinator.Config) { cfg.SendReads = send })...)
		}
		reader := newReader(withPeers(healthyPeer, healthyPeer, downPeer))
		const limit = replica.MaxCallsPerMessage
		for count, sizes := range map[int][]int{2: {2}, limit: {limit}, limit + 1: {limit, 1}} {
			clear(reads)
			ops := make([]kv.Op, count)
			for i := range ops {
				ops[i] = getWithQuota(strconv.Itoa(i), quota)
			}
			for _, res := range runOps(reader, ops...) {
				if res.Status != kv.Miss {
					t.Fatalf("%d reads: got %s", count, formatResult(res))
				}
			}
			if want := (map[kv.NodeID][]int{1: sizes, 2: sizes}); fmt.Sprint(reads) != fmt.Sprint(want) {
				t.Errorf("%d reads: got the messages %v, want %v", count, reads, want)
			}
		}

		c.writeWithoutFirstNode(key) // The first replicas disagree, so the read needs another message
		if res, took := runTimed(newReader(), getWithQuota(key, quota)); formatResult(res[0]) != "ok 1" || took > 0 {
			t.Errorf("beside a stale replica: got %s after %v", formatResult(res[0]), took)
		}
	})
}

// The values "a" to "c" have 10 bytes. A write never passes a deferred operation on its key.
func TestBudgetDefersOperationsBeforeTheirRounds(t *testing.T) {
	gat := func(key string) kv.Op { return kv.Op{Key: []byte(key), Quota: 5, Retouch: true} }
	long := "01234567890123456789"
	type ops = []kv.Op
	withReplicas(t, 3, func(t *testing.T, c *cluster, _ string) {
		node := c.newNode(1, delayRemote(ms), func(cfg *coordinator.Config) {
			cfg.StoredSize = func(op *kv.Op) int {
				return c.Nodes[0].Local.PeekSize(cfg.Topology().Locate(op).Bucket, op.Placement.Hash, op.Key)
			}
		})
		for _, tc := range []struct {
			name     string
			ops      ops
			deferred string
		}{
			{"a write behind a round", ops{gat("a"), gat("b"), set("b", "x"), set("c", "x")}, "-dd-"},
			{"a write behind a direct read", ops{getWithQuota("a", 5), set("a", "x"), set("c", "x")}, "dd-"},
			{"a value that the batch writes", ops{set("new", long), gat("a"), gat("new"), set("new", "x")}, "--dd"},
		} {
			runOps(node, set("a", long[:10]), set("b", long[:10]), set("c", long[:10]))
			time.Sleep(10 * ms) // The last replica catches up
			got := ""
			for _, res := range runOps(node, tc.ops...) {
				got += map[bool]string{true: "d", false: "-"}[coordinator.IsDeferred(&res)]
			}
			if got != tc.deferred {
				t.Errorf("%s: got %s, want %s", tc.name, got, tc.deferred)
			}
			if res := runOps(node, kv.Op{Key: []byte("a")}, kv.Op{Key: []byte("b")}); describeReads(res) != "vv" {
				t.Errorf("%s: a deferred write has taken effect", tc.name)
			}
		}
	})
}

// A batch can reach the coordinator in parts.
func TestBudgetRemembersDeferralsOfEarlierParts(t *testing.T) {
	ops := []kv.Op{getWithQuota("a", 1), set("a", "x"), set("b", "x")}
	var budget coordinator.Budget
	budget.Start(ops[1:], ops, []kv.Result{coordinator.DeferredResult(10)})
	_, admitsSameKey := budget.Admit(&ops[1], nil)
	_, admitsOtherKey := budget.Admit(&ops[2], nil)
	if admitsSameKey || !admitsOtherKey {
		t.Errorf("the writes are admitted: %t for the same key, and %t for another", admitsSameKey, admitsOtherKey)
	}
}
