package coordinator_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"unkai/internal/core/command"
	"unkai/internal/core/invariants"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/datapath/replica"
	"unkai/internal/store/memory"
)

// modelKey is the reference model of one key. Its operations run one at a time.
type modelKey struct {
	item                          kv.Item
	isFlushed, isChangedSinceLoss bool
	fetched                       bool
	accessed                      uint32
}

type keyModel struct {
	keys           map[string]*modelKey
	now            int64
	recordsDeletes bool
	expired        int64
}

// apply returns the result of an operation. It gives a new item the CAS unique that the real one has got.
func (m *keyModel) apply(op *kv.Op, unique uint64) kv.Result {
	k, second := m.keys[string(op.Key)], uint32(m.now/1000)
	env := command.Env{
		Now: m.now, CAS: unique, MaxValueLen: 1 << 20, RecordsDeletes: m.recordsDeletes,
		ChangedSinceLoss: k.isChangedSinceLoss,
	}
	old := k.item
	out, _ := env.Apply(old, op, nil)
	res := out.Result
	res.Flushed = k.isFlushed
	if !res.Created {
		res.Fetched, res.Accessed = k.fetched, k.accessed
	}
	if op.Kind != kv.Get || op.NoValue {
		res.Item.Value = nil
	}
	if out.Changed {
		k.item, k.isFlushed, k.isChangedSinceLoss = out.Item, false, m.recordsDeletes
		if old.Exists() && !k.item.Exists() && op.Kind != kv.Delete {
			m.expired++
		}
	}
	if out.Replaced {
		k.fetched, k.accessed = false, second
	}
	if isAccess := op.Kind == kv.Get || op.Kind == kv.Touch; isAccess && !op.NoBump && res.Status == kv.OK {
		k.fetched, k.accessed = true, second
	}
	return res
}

// withoutUndefined clears the fields of a result that a client must ignore.
func withoutUndefined(op *kv.Op, res kv.Result, hasAccess bool) kv.Result {
	res.Ballot, res.Epoch = 0, 0 // Only a read without a round has them
	if op.Kind == kv.Touch || op.Kind == kv.Delete || (op.NoValue && op.NoSize) {
		res.Size = 0
	}
	if !hasAccess || res.Status != kv.OK || (op.Kind != kv.Get && op.Kind != kv.Touch) {
		res.Fetched, res.Accessed = false, 0
	}
	if len(res.Item.Value) == 0 {
		res.Item.Value = nil
	}
	return res
}

// nextModelOp returns a random operation. A get is often followed by one that differs in at most one option.
func nextModelOp(rng *rand.Rand, now int64, last *kv.Op) kv.Op {
	if last.Kind == kv.Get && rng.IntN(2) == 0 {
		op := *last
		options := []*bool{&op.NoValue, &op.NoSize, &op.NoBump, &op.Meta, &op.Kept, new(bool)}
		option := options[rng.IntN(len(options))]
		*option = !*option
		return op
	}
	oneIn := func(n int) bool { return rng.IntN(n) == 0 }
	op := kv.Op{Expiry: []int64{0, 0, 1 << 40, now + 1500}[rng.IntN(4)], Vivify: oneIn(6), Delta: rng.Uint64N(20)}
	if oneIn(3) {
		op.NoValue, op.NoSize, op.NoBump, op.Meta, op.Retouch = oneIn(2), oneIn(2), oneIn(2), oneIn(2), oneIn(4)
		return op
	}
	op.Kind = 1 + kv.Kind(rng.IntN(int(kv.Kinds)-1))
	op.Invalidate, op.UnlessDeleted = oneIn(2), oneIn(2)
	if op.Kind >= kv.Set && op.Kind <= kv.Prepend {
		op.Value = fmt.Append(nil, rng.IntN(200))
	}
	if op.Kind == kv.Set && oneIn(3) {
		op.Kept, op.Value = true, append(terms.AppendExplicit(nil, []byte("a=b")), op.Value...)
	}
	if oneIn(6) {
		op.Limits = fullNamespace{}
	}
	return op
}

// One client's batches have the results that their operations would have one at a time. With delays, operations share
// rounds and reads.
func TestBatchesMatchModel(t *testing.T) {
	slowReads := func(to kv.NodeID, kind callKind, _ *replica.Call) time.Duration {
		if to == 1 {
			return 0
		}
		return map[callKind]time.Duration{readCall: 3 * ms, prepareCall: ms, acceptCall: ms}[kind]
	}
	for _, c := range []struct {
		name              string
		replicas, batches int
		intercept         interceptor
	}{{"one replica", 1, 300, noDelay}, {"three replicas", 3, 150, noDelay}, {"delays", 3, 600, slowReads}} {
		t.Run(c.name, func(t *testing.T) {
			withReplicas(t, c.replicas, func(t *testing.T, cluster *cluster, key string) {
				runModel(t, cluster, key, c.intercept, c.batches)
			})
		})
	}
}

func runModel(t *testing.T, c *cluster, key string, intercept interceptor, batches int) {
	engine, err := memory.Open(memory.Config{
		Buckets: c.Nodes[0].KnownTopology().Buckets, Now: c.Now.Load,
	}) // It tracks accesses
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = engine.Close() })
	c.Nodes[0].Local = replica.New(engine, 1, c.Nodes[0].View)
	node := c.newNode(1, intercept)
	locate := func(key string) (cache kv.Placement, first kv.NodeID) {
		first = c.Nodes[0].KnownTopology().LocateKey([]byte(key), &cache).Route.Members[0]
		return cache, first
	}
	keys := []string{key, "other"}
	for _, first := locate(keys[1]); first != 1; _, first = locate(keys[1]) {
		keys[1] += "+"
	}
	m := keyModel{keys: map[string]*modelKey{keys[0]: {}, keys[1]: {}}}
	rng := rand.New(rand.NewPCG(firstSeed(), 0))
	for batch := range batches {
		m.now = c.Now.Add(rng.Int64N(1000))
		switch rng.IntN(20) {
		case 0:
			c.flushAll(t)
			for _, k := range m.keys {
				*k = modelKey{isFlushed: k.isFlushed || k.item.Exists(), isChangedSinceLoss: m.recordsDeletes}
			}
		case 1, 2:
			c.loseData(t)
			m.recordsDeletes = true
			for _, k := range m.keys {
				k.isChangedSinceLoss = false
			}
		}
		var placement kv.Placement
		if !invariants.Enabled { // Give both keys the same hash. The invariants would reject that.
			placement, _ = locate(key)
		}
		ops, last := make([]kv.Op, 1+rng.IntN(8)), &kv.Op{Kind: kv.Set}
		for i := range ops {
			ops[i] = nextModelOp(rng, m.now, last)
			ops[i].Key, ops[i].Placement = []byte(keys[rng.IntN(6)/5]), placement
			last = &ops[i]
		}
		prepared := node.Stats().Prepared
		results := runOps(node, ops...)
		// Access metadata is best effort. A prepare reads it after the round's own read has changed it.
		hasAccess := node.Stats().Prepared == prepared
		for i := range ops {
			got := results[i]
			want := withoutUndefined(&ops[i], m.apply(&ops[i], max(got.Item.CAS, 1)), hasAccess)
			if !got.Fetched && got.Accessed == 0 && want.Accessed == uint32(m.now/1000) { // Written in the same round
				got.Accessed = want.Accessed
			}
			if got = withoutUndefined(&ops[i], got, hasAccess); !reflect.DeepEqual(got, want) {
				t.Fatalf("batch %d, operation %d of %s:\n got %+v\nwant %+v", batch, i, formatOps(ops), got, want)
			}
		}
		if got := node.Stats().Expired; got != m.expired {
			t.Fatalf("batch %d of %s: %d items have expired, want %d", batch, formatOps(ops), got, m.expired)
		}
		time.Sleep(10 * ms) // The last replica catches up
	}
}

// formatOps lists the fields of the operations that are not zero.
func formatOps(ops []kv.Op) []byte {
	var b bytes.Buffer
	for _, op := range ops {
		fmt.Fprintf(&b, "\n  %v", op.Kind)
		for field, value := range reflect.ValueOf(op).Fields() {
			if !value.IsZero() {
				fmt.Fprintf(&b, " %s=%v", field.Name, value)
			}
		}
	}
	return b.Bytes()
}

// A round builds each new value beside the current one, whatever the operations in between.
func TestSharedRoundKeepsValueIntact(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, c *cluster, key string) {
		prepend := kv.Op{Kind: kv.Prepend, Key: []byte(key), Value: []byte("c")}
		ops := []kv.Op{set(key, "a"), appendOp(key, "b"), touch(key, 1e9), prepend, get(key)}
		if got := formatResult(runOps(c.newNode(1, delayAccepts), ops...)[4]); got != "ok cab" {
			t.Errorf("got %s", got)
		}
	})
}

// An operation counts as shared if another one's round has stored its result.
func TestSharedOperationsAreCounted(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		for _, tc := range []struct {
			queued []kv.Op
			want   int64
		}{
			{[]kv.Op{incr(key)}, 0},
			{[]kv.Op{get(key), get(key)}, 0},
			{[]kv.Op{incr(key), get(key), incr(key)}, 2},
		} {
			node := c.newNode(1, delayRemote(ms))
			first := startOps(node, set(key, "1"))
			runOps(node, tc.queued...)
			<-first
			if got := node.Stats().Shared; got != tc.want {
				t.Errorf("%s: %d are shared, want %d", formatOps(tc.queued), got, tc.want)
			}
		}
	})
}
