package router_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/router"
	"unkai/internal/peer"
	"unkai/internal/test/peertest"
	"unkai/internal/test/testenv"
)

// mapCoordinator stores values in a map. Like the real ones, it lets a Budget admit each operation.
type mapCoordinator struct {
	delay time.Duration

	mu       sync.Mutex
	values   map[string][]byte
	touches  int
	loaded   int // The bytes of the running batches
	peak     int
	retained int // The largest buffer that a batch has brought into a call
}

func (c *mapCoordinator) Do(b *kv.Batch) {
	c.mu.Lock()
	c.retained = max(c.retained, cap(b.Values))
	var budget coordinator.Budget
	loaded := 0
	budget.Start(b.Ops[len(b.Results):], b.Ops, b.Results)
	for _, op := range b.Ops[len(b.Results):] {
		if size, ok := budget.Admit(&op, func(op *kv.Op) int { return len(c.values[string(op.Key)]) }); !ok {
			b.Results = append(b.Results, budget.Defer(&op, size))
			continue
		}
		res, value := kv.Result{Status: kv.OK, Item: kv.Item{CAS: 1}}, c.values[string(op.Key)]
		if op.Retouch {
			c.touches++
		}
		switch {
		case op.Kind == kv.Append:
			c.values[string(op.Key)] = append(value, op.Value...)
		case op.Kind != kv.Get:
		default:
			res.Item.Value = b.Keep(value)
			loaded += len(value)
		}
		b.Results = append(b.Results, res)
	}
	c.loaded += loaded
	c.peak = max(c.peak, c.loaded)
	c.mu.Unlock()
	time.Sleep(c.delay)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.loaded -= loaded
}

func (c *mapCoordinator) storedSize(op *kv.Op) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.values[string(op.Key)])
}

// newMapRouter returns the router of a gateway whose three nodes share the coordinator c.
func newMapRouter(t *testing.T, c router.Coordinator) *router.Router {
	return router.New(newGatewayConfig(t, c))
}

func newGatewayConfig(t *testing.T, c router.Coordinator) router.Config {
	top, members := threeNodes(t)
	network := peertest.New(peertest.Node{Serve: startServer(t, c)}, members...)
	return router.Config{Self: 99, Network: network, Timeout: time.Hour, Topology: func() *topology.View { return &top.View }}
}

// A pipeline of gets and appends has the results of running them one at a time, whichever reads are
// deferred. Each call returns a bounded number of bytes.
func TestDeferredReadsKeepOrderAndBoundMemory(t *testing.T) {
	const room, largeValue, keys = 1000, 6000, 200
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 0))
		c, model := &mapCoordinator{values: map[string][]byte{}}, map[string][]byte{}
		largePercent, writePercent := rng.IntN(100), rng.IntN(3)*20
		for k := range keys {
			size := rng.IntN(50)
			if rng.IntN(100) < largePercent {
				size = largeValue
			}
			c.values[fmt.Sprint(k)], model[fmt.Sprint(k)] = bytes.Repeat([]byte{byte(k)}, size), bytes.Repeat([]byte{byte(k)}, size)
		}
		rt, b := newMapRouter(t, c), kv.Batch{Room: room}
		var want [][]byte
		for range 128 {
			op, key := b.Add(), fmt.Sprint(rng.IntN(keys))
			if op.Key = []byte(key); rng.IntN(100) < writePercent {
				op.Kind, op.Value = kv.Append, []byte("+")
				model[key] = append(model[key], '+')
				want = append(want, nil)
			} else {
				want = append(want, bytes.Clone(model[key]))
			}
		}
		limit := 4*room + largeValue + 128 // Held, in flight, and the first read of a repetition
		for first := 0; first < len(b.Ops); first = len(b.Results) {
			if rt.Do(&b); len(b.Results) == first || len(b.Values)+b.ParkedBytes() > limit {
				t.Fatalf("seed %d: %d results with %d bytes, and %d parked",
					seed, len(b.Results)-first, len(b.Values), b.ParkedBytes())
			}
			returned := 0
			for i := first; i < len(b.Results); i++ {
				if returned += b.Results[i].ValueBytes(); returned > len(b.Values) {
					t.Fatalf("seed %d: a value is outside the buffer that is charged", seed)
				}
				if res := b.Results[i]; res.Status != kv.OK || !bytes.Equal(res.Item.Value, want[i]) {
					t.Fatalf("seed %d, operation %d: %d bytes and %v, want %d bytes", seed, i, len(res.Item.Value), res.Err, len(want[i]))
				}
			}
			clear(b.Values)
			b.Values = b.Values[:0]
		}
	}
}

// shrinkingCoordinator returns a newer version for each read. Only the first value is large.
type shrinkingCoordinator struct{ version uint64 }

func (c *shrinkingCoordinator) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		c.version++
		res := kv.Result{Status: kv.OK, Item: kv.Item{CAS: c.version}}
		if c.version == 1 {
			res = coordinator.DeferredResult(1000)
		}
		b.Results = append(b.Results, res)
	}
}

func TestReadAfterDeferredReadIsNotOlder(t *testing.T) {
	rt := newMapRouter(t, new(shrinkingCoordinator))
	b := kv.Batch{Room: 10, Ops: []kv.Op{{Key: []byte("k")}, {Key: []byte("k")}}}
	b.Run(rt.Do)
	if first, second := b.Results[0].Item.CAS, b.Results[1].Item.CAS; first <= 1 || second < first {
		t.Errorf("read versions %d and %d", first, second)
	}
}

// redirectingReader redirects the first two reads to the coordinator, and returns version 1 for the
// others.
type redirectingReader struct{}

func (redirectingReader) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		res := kv.Result{Status: kv.OK, Item: kv.Item{CAS: 1}}
		if len(b.Results) < 2 {
			res = kv.Result{Status: kv.Failed, Err: coordinator.ErrNeedsCoordinator}
		}
		b.Results = append(b.Results, res)
	}
}

func TestReadAfterRetriedReadIsNotOlder(t *testing.T) {
	cfg := newGatewayConfig(t, &shrinkingCoordinator{version: 1})
	cfg.Local = redirectingReader{}
	rt, key := router.New(cfg), []byte("k")
	b := kv.Batch{Ops: []kv.Op{{Key: key}, {Key: key}, {Key: key, Meta: true}}}
	b.Run(rt.Do)
	for i, res := range b.Results { // The coordinator serves each read once, in order
		if want := uint64(2 + i); res.Item.CAS != want {
			t.Errorf("read %d returned version %d, want %d", i, res.Item.CAS, want)
		}
	}
}

// A write that ran behind a deferred read must not be reported as not applied.
func TestStoppingKeepsResultsOfHeldWrites(t *testing.T) {
	c := &mapCoordinator{values: map[string][]byte{"large": make([]byte, 1000)}}
	rt := newMapRouter(t, c)
	b := kv.Batch{Room: 10, Ops: []kv.Op{{Key: []byte("small")}, {Key: []byte("large")}, {Kind: kv.Append, Key: []byte("k"), Value: []byte("v")}}}
	if rt.Do(&b); len(b.Results) != 1 || string(c.values["k"]) != "v" {
		t.Fatalf("%d results, and the value is %q", len(b.Results), c.values["k"])
	}
	b.Reject(router.ErrStopped)
	if b.Results[1].Status != kv.Failed || b.Results[2].Status != kv.OK {
		t.Errorf("got %+v", b.Results)
	}
}

func TestLargestValueWithOtherReadsFitsIntoMessages(t *testing.T) {
	value := make([]byte, kv.MaxValueLen)
	cfg := newGatewayConfig(t, &mapCoordinator{values: map[string][]byte{"largest": value, "k": value[:3<<19]}})
	rt, key := router.New(cfg), []byte("k")
	b := kv.Batch{Ops: []kv.Op{{Key: []byte("largest"), Retouch: true}, {Key: key}, {Key: key}}}
	b.Run(rt.Do)
	for i, want := range []int{kv.MaxValueLen, 3 << 19, 3 << 19} {
		if res := b.Results[i]; len(res.Item.Value) != want {
			t.Errorf("read %d returned %d bytes and %v, want %d bytes", i, len(res.Item.Value), res.Err, want)
		}
	}
	if size := cfg.Network.(*peertest.Network).Traffic().MaxReplySize; size > peer.MaxBodyLen {
		t.Errorf("a response has %d bytes", size)
	}
}

// A burst arrives before any process knows a size. The account of the gateway, or that of the nodes, is small.
func TestBurstOfLargeValuesWaitsForMemory(t *testing.T) {
	testenv.SkipIfShort(t)
	const small = 4 << 20
	for name, ops := range map[string][]kv.Op{
		"get":              {{}},
		"gat":              {{Retouch: true}},
		"get before write": {{}, {Kind: kv.Touch}},
	} {
		for _, keys := range []int{1, 8} {
			t.Run(fmt.Sprint(name, keys), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testBurst(t, small, 0, keys, ops) })
				synctest.Test(t, func(t *testing.T) { testBurst(t, 0, small, keys, ops) })
			})
		}
	}
}

func testBurst(t *testing.T, gatewayBytes, nodeBytes int64, keys int, opsPerKey []kv.Op) {
	const valueBytes, clients = 200_000, 50
	c := &mapCoordinator{values: map[string][]byte{}, delay: time.Millisecond}
	var ops []kv.Op
	for k := range keys {
		c.values[fmt.Sprint(k)] = make([]byte, valueBytes)
		for _, op := range opsPerKey {
			op.Key = fmt.Append(nil, k)
			ops = append(ops, op)
		}
	}
	cfg := newGatewayConfig(t, c)
	cfg.Gate = admission.New(admission.Config{Memory: account.New(gatewayBytes)})
	nodeGate := admission.New(admission.Config{Memory: account.New(nodeBytes)})
	server := router.NewServer(nodeGate, c, c.storedSize)
	for _, node := range cfg.Network.(*peertest.Network).Nodes {
		node.Serve = server.Serve
	}
	rt := router.New(cfg)
	wait.ForEach(make([]kv.Batch, clients), func(_ int, b kv.Batch) {
		for b.Ops = slices.Clone(ops); len(b.Results) < len(b.Ops); b.Values = nil {
			rt.Do(&b)
		}
		for i, res := range b.Results {
			if res.Err != nil || ops[i].Kind == kv.Get && len(res.Item.Value) != valueBytes {
				t.Errorf("operation %d returned %d bytes and %v", i, len(res.Item.Value), res.Err)
			}
		}
	})
	server.Close()
	if int64(c.peak) > gatewayBytes+nodeBytes || c.retained > 0 {
		t.Errorf("%d bytes were in flight, and a worker retained %d", c.peak, c.retained)
	}
	if ops[0].Retouch && c.touches != clients*keys {
		t.Errorf("%d touches took effect, want %d", c.touches, clients*keys)
	}
	if leaked := cfg.Gate.Memory.Used() + nodeGate.Memory.Used(); leaked != 0 {
		t.Errorf("%d bytes were not released", leaked)
	}
}

func TestValueLargerThanAccountIsNotApplied(t *testing.T) {
	c := &mapCoordinator{values: map[string][]byte{"k": make([]byte, 200_000)}}
	cfg := newGatewayConfig(t, c)
	cfg.Gate = admission.New(admission.Config{Memory: account.New(100_000)})
	b := newBatch(1)
	b.Ops[0].Retouch = true
	router.New(cfg).Do(b)
	if checkRejected(t, b, "memory"); c.touches > 0 {
		t.Error("the operation took effect")
	}
}
