package router_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/hold"
	"unkai/internal/datapath/router"
	"unkai/internal/test/peertest"
)

// addHolds gives a gateway's router three nodes with tables.
func addHolds(t *testing.T, cfg *router.Config) (tables []*hold.Table, network *peertest.Network) {
	top := *cfg.Topology()
	view := func() *topology.View { return &top }
	network = peertest.New(peertest.Node{}, 1, 2, 3)
	for _, node := range network.Nodes {
		tables = append(tables, hold.NewTable(view))
		node.Serve = tables[len(tables)-1].Serve
	}
	cfg.Holds = hold.NewClient(hold.Config{Self: cfg.Self, Network: network, Topology: view, Timeout: time.Hour})
	return tables, network
}

// Between two calls, a connection may wait for a client that reads nothing. No hold remains then, and so the writes
// that have run must be the first ones, whichever were deferred. The same applies if no hold can be placed.
func TestNoWriteIsOvertakenBetweenCalls(t *testing.T) {
	const keys, largeValue = 40, 60_000
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 0))
		c := &mapCoordinator{values: map[string][]byte{}}
		want := map[string][]byte{}
		for i := range keys {
			key, size := fmt.Sprint("k", i), rng.IntN(2)*largeValue
			c.values[key], want[key] = make([]byte, size), make([]byte, size)
		}
		cfg := newGatewayConfig(t, c)
		tables, network := addHolds(t, &cfg)
		if seed%4 == 0 {
			network.Nodes[1].Serve, network.Nodes[2].Serve = nil, nil
		}
		rt := router.New(cfg)
		b := &kv.Batch{Order: kv.InOrder, Room: 1000}
		for i := range 60 {
			op := b.Add()
			op.Key = fmt.Append(nil, "k", rng.IntN(keys))
			if rng.IntN(3) > 0 {
				op.Kind, op.Value = kv.Append, fmt.Appendf(nil, "<%d>", i)
			}
		}
		for next := 0; next < len(b.Ops); b.Values = b.Values[:0] {
			rt.Do(b)
			for ; next < len(b.Results); next++ {
				op, res := &b.Ops[next], &b.Results[next]
				key := string(op.Key)
				want[key] = append(want[key], op.Value...)
				if res.Err != nil || (op.Kind == kv.Get && !bytes.Equal(res.Item.Value, want[key])) {
					t.Fatalf("seed %d: operation %d returned %d bytes: %v", seed, next, len(res.Item.Value), res.Err)
				}
			}
			for _, table := range tables {
				if !table.IsEmpty() {
					t.Fatalf("seed %d: a hold remains", seed)
				}
			}
			expectWritesInOrder(t, c, b.Ops)
		}
	}
}

func expectWritesInOrder(t *testing.T, c *mapCoordinator, ops []kv.Op) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	firstMissing := -1
	for i, op := range ops {
		switch hasRun := bytes.Contains(c.values[string(op.Key)], op.Value); {
		case op.Kind != kv.Append:
		case hasRun && firstMissing >= 0:
			t.Fatalf("write %d has overtaken write %d", i, firstMissing)
		case !hasRun && firstMissing < 0:
			firstMissing = i
		}
	}
}

// The values of reads that a write could overtake exceed the account. Each call returns at most one window of them.
func TestHoldKeepsFewValues(t *testing.T) {
	const size, keys, window = 200 << 10, 60, 2 << 20
	for name, perKey := range map[string][]kv.Op{
		"touching reads":   {{Retouch: true}},
		"creating reads":   {{Vivify: true}},
		"reads and writes": {{}, {Kind: kv.Touch}},
	} {
		c := &mapCoordinator{values: map[string][]byte{}}
		b := &kv.Batch{Order: kv.InOrder}
		for i := range keys {
			c.values[fmt.Sprint(i)] = make([]byte, size)
			for _, op := range perKey {
				op.Key = fmt.Append(nil, i)
				b.Ops = append(b.Ops, op)
			}
		}
		b.Ops = append(b.Ops, kv.Op{Kind: kv.Set, Key: []byte("last")})
		cfg := newGatewayConfig(t, c)
		cfg.Gate = admission.New(admission.Config{Memory: account.New(4 * window)})
		addHolds(t, &cfg)
		b.Stream(router.New(cfg).Do, func(first int) bool {
			if kept := len(b.Values) + b.ParkedBytes(); kept > window {
				t.Fatalf("%s: one call has kept %d bytes", name, kept)
			}
			for i := first; i < len(b.Results); i++ {
				if res := &b.Results[i]; res.Err != nil || (b.Ops[i].Kind == kv.Get && len(res.Item.Value) != size) {
					t.Fatalf("%s: operation %d returned %d bytes: %v", name, i, len(res.Item.Value), res.Err)
				}
			}
			return true
		})
	}
}

// A write whose hold the replicas cannot confirm is in doubt, although it has taken effect.
func TestWritesOfBrokenHoldAreInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := newGatewayConfig(t, &mapCoordinator{values: map[string][]byte{}, delay: time.Second})
		tables, _ := addHolds(t, &cfg)
		time.AfterFunc(time.Millisecond, func() {
			tables[0].Close()
			tables[1].Close()
		})
		b := &kv.Batch{Order: kv.InOrder, Ops: []kv.Op{
			{Kind: kv.Set, Key: []byte("a")}, {Kind: kv.Set, Key: []byte("b")}, {Key: []byte("c")},
		}}
		router.New(cfg).Do(b)
		for i, want := range []kv.Status{kv.InDoubt, kv.InDoubt, kv.OK} {
			if got := b.Results[i]; got.Status != want {
				t.Errorf("operation %d has the status %d, want %d: %v", i, got.Status, want, got.Err)
			}
		}
	})
}

// Stalled clients have the whole account, and its overdraft. The append is deferred for its size.
func TestHoldDoesNotWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 4 << 20
		cfg := newGatewayConfig(t, &mapCoordinator{values: map[string][]byte{"a": make([]byte, 100_000)}})
		cfg.Gate = admission.New(admission.Config{Memory: account.New(size)})
		addHolds(t, &cfg)
		cfg.Gate.Memory.Add(size)
		if !cfg.Gate.Memory.NewConsumer(account.Shared, nil).Acquire(1, time.Second) {
			t.Fatal("the account has no overdraft")
		}
		b := &kv.Batch{Order: kv.InOrder, Ops: []kv.Op{
			{Kind: kv.Append, Key: []byte("a"), Value: []byte("+")}, {Kind: kv.Set, Key: []byte("b")},
		}}
		start := time.Now()
		router.New(cfg).Do(b)
		if took := time.Since(start); took > 0 || len(b.Results) != 2 || b.Results[0].Err != nil {
			t.Errorf("the batch took %v, and has the results %+v", took, b.Results)
		}
	})
}
