package router_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/base/atomicutil"
	"unkai/internal/base/wait"
	"unkai/internal/core/overload"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/router"
	"unkai/internal/peer"
	"unkai/internal/test/peertest"
)

// mapCoordinator stores values in a map, and stops when they fill a batch's Room.
type mapCoordinator struct {
	mu       sync.Mutex
	values   map[string][]byte
	sawQuota bool
}

func (c *mapCoordinator) Do(b *unkai.Batch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for first := true; len(b.Results) < len(b.Ops) && (first || b.Room == 0 || len(b.Values) < b.Room); first = false {
		op, res := &b.Ops[len(b.Results)], unkai.Result{Status: unkai.OK, Item: unkai.Item{CAS: 1}}
		c.sawQuota = c.sawQuota || op.Quota > 0
		switch op.Kind {
		case unkai.Append:
			c.values[string(op.Key)] = append(c.values[string(op.Key)], op.Value...)
		case unkai.Get:
			res.Item.Value = b.Keep(c.values[string(op.Key)])
		default:
		}
		b.Results = append(b.Results, res)
	}
}

// newMapRouter returns the router of a gateway whose three nodes share the coordinator c.
func newMapRouter(t *testing.T, c router.Coordinator, level int) *router.Router {
	return router.New(newGatewayConfig(t, c, level))
}

func newGatewayConfig(t *testing.T, c router.Coordinator, level int) router.Config {
	top, members := threeNodes(t)
	if level > top.FeatureLevel() {
		raised, err := top.RaiseFeatureLevel(level)
		if err = errors.Join(err, raised.Seal()); err != nil {
			t.Fatal(err)
		}
		top = &raised
	}
	network := peertest.New(peertest.Node{Serve: startServer(t, c)}, members...)
	return router.Config{Self: 99, Network: network, Timeout: time.Hour, Topology: func() *topology.View { return &top.View }}
}

// A pipeline of gets and appends has the results of running them one at a time, whichever reads are
// deferred. Each call returns a bounded number of bytes. Older nodes never receive a quota.
func TestDeferredReadsKeepOrderAndBoundMemory(t *testing.T) {
	const room, largeValue, keys = 1000, 6000, 200
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 0))
		level := topology.MaxFeatureLevel
		if seed%10 == 0 {
			level = 3
		}
		c, model := &mapCoordinator{values: map[string][]byte{}}, map[string][]byte{}
		largePercent, writePercent := rng.IntN(100), rng.IntN(2)*10
		for k := range keys {
			size := rng.IntN(50)
			if rng.IntN(100) < largePercent {
				size = largeValue
			}
			c.values[fmt.Sprint(k)], model[fmt.Sprint(k)] = bytes.Repeat([]byte{byte(k)}, size), bytes.Repeat([]byte{byte(k)}, size)
		}
		rt, b := newMapRouter(t, c, level), unkai.Batch{Room: room}
		var want [][]byte
		for range 128 {
			op, key := b.Add(), fmt.Sprint(rng.IntN(keys))
			if op.Key = []byte(key); rng.IntN(100) < writePercent {
				op.Kind, op.Value = unkai.Append, []byte("+")
				model[key] = append(model[key], '+')
				want = append(want, nil)
			} else {
				want = append(want, bytes.Clone(model[key]))
			}
		}
		limit := 3*8*room + largeValue // Held, in flight, and the first read of a repetition
		if level == 3 || writePercent > 0 {
			limit += 16 * (largeValue + 128)
		}
		for first := 0; first < len(b.Ops); first = len(b.Results) {
			if rt.Do(&b); len(b.Results) == first || len(b.Values)+b.HeldBytes() > limit {
				t.Fatalf("seed %d: %d results with %d bytes, and %d held", seed, len(b.Results)-first, len(b.Values), b.HeldBytes())
			}
			for i := first; i < len(b.Results); i++ {
				if res := b.Results[i]; res.Status != unkai.OK || !bytes.Equal(res.Item.Value, want[i]) {
					t.Fatalf("seed %d, operation %d: %d bytes and %v, want %d bytes", seed, i, len(res.Item.Value), res.Err, len(want[i]))
				}
			}
			clear(b.Values)
			b.Values = b.Values[:0]
		}
		if c.sawQuota != (level > 3) {
			t.Fatalf("seed %d: quotas at feature level %d: %v", seed, level, c.sawQuota)
		}
	}
}

// shrinkingCoordinator returns a newer version for each read. Only the first value is large.
type shrinkingCoordinator struct{ version uint64 }

func (c *shrinkingCoordinator) Do(b *unkai.Batch) {
	for len(b.Results) < len(b.Ops) {
		c.version++
		item := unkai.Item{CAS: c.version}
		if c.version == 1 {
			item.Value = make([]byte, 1000)
		}
		b.Results = append(b.Results, unkai.Result{Status: unkai.OK, Item: item})
	}
}

func TestReadAfterDeferredReadIsNotOlder(t *testing.T) {
	rt := newMapRouter(t, new(shrinkingCoordinator), topology.MaxFeatureLevel)
	b := unkai.Batch{Room: 10, Ops: []unkai.Op{{Key: []byte("k")}, {Key: []byte("k")}}}
	for len(b.Results) < len(b.Ops) {
		rt.Do(&b)
	}
	if first, second := b.Results[0].Item.CAS, b.Results[1].Item.CAS; first <= 1 || second < first {
		t.Errorf("read versions %d and %d", first, second)
	}
}

// redirectingReader redirects the first two reads to the coordinator, and returns version 1 for the
// others.
type redirectingReader struct{}

func (redirectingReader) Do(b *unkai.Batch) {
	for len(b.Results) < len(b.Ops) {
		res := unkai.Result{Status: unkai.OK, Item: unkai.Item{CAS: 1}}
		if len(b.Results) < 2 {
			res = unkai.Result{Status: unkai.Failed, Err: coordinator.ErrNeedsCoordinator}
		}
		b.Results = append(b.Results, res)
	}
}

func TestReadAfterRetriedReadIsNotOlder(t *testing.T) {
	cfg := newGatewayConfig(t, &shrinkingCoordinator{version: 1}, topology.MaxFeatureLevel)
	cfg.Local = redirectingReader{}
	rt, key := router.New(cfg), []byte("k")
	b := unkai.Batch{Ops: []unkai.Op{{Key: key}, {Key: key}, {Key: key, Meta: true}}}
	for len(b.Results) < len(b.Ops) {
		rt.Do(&b)
	}
	for i, res := range b.Results { // The coordinator serves each read once, in order
		if want := uint64(2 + i); res.Item.CAS != want {
			t.Errorf("read %d returned version %d, want %d", i, res.Item.CAS, want)
		}
	}
}

// A write that ran behind a deferred read must not be reported as not applied.
func TestStoppingKeepsResultsOfHeldWrites(t *testing.T) {
	c := &mapCoordinator{values: map[string][]byte{"large": make([]byte, 1000)}}
	rt := newMapRouter(t, c, topology.MaxFeatureLevel)
	b := unkai.Batch{Room: 10, Ops: []unkai.Op{{Key: []byte("small")}, {Key: []byte("large")}, {Kind: unkai.Append, Key: []byte("k"), Value: []byte("v")}}}
	if rt.Do(&b); len(b.Results) != 1 || string(c.values["k"]) != "v" {
		t.Fatalf("%d results, and the value is %q", len(b.Results), c.values["k"])
	}
	rt.Stop()
	if rt.Do(&b); b.Results[1].Status != unkai.Failed || b.Results[2].Status != unkai.OK {
		t.Errorf("got %+v", b.Results)
	}
}

// fixedSizeCoordinator returns the largest value for a gat, and 1.5 MiB for other reads.
type fixedSizeCoordinator struct{ value []byte }

func (c fixedSizeCoordinator) Do(b *unkai.Batch) {
	for _, op := range b.Ops[len(b.Results):] {
		item := unkai.Item{CAS: 1, Value: c.value}
		if !op.Retouch {
			item.Value = c.value[:3<<19]
		}
		b.Results = append(b.Results, unkai.Result{Status: unkai.OK, Item: item})
	}
}

func TestLargestValueWithOtherReadsFitsIntoMessages(t *testing.T) {
	cfg := newGatewayConfig(t, fixedSizeCoordinator{make([]byte, unkai.MaxValueLen)}, topology.MaxFeatureLevel)
	rt, key := router.New(cfg), []byte("k")
	b := unkai.Batch{Ops: []unkai.Op{{Key: key, Retouch: true}, {Key: key}, {Key: key}}}
	for len(b.Results) < len(b.Ops) {
		rt.Do(&b)
	}
	for i, want := range []int{unkai.MaxValueLen, 3 << 19, 3 << 19} {
		if res := b.Results[i]; len(res.Item.Value) != want {
			t.Errorf("read %d returned %d bytes and %v, want %d bytes", i, len(res.Item.Value), res.Err, want)
		}
	}
	if size := cfg.Network.(*peertest.Network).Traffic().MaxReplySize; size > peer.MaxBodyLen {
		t.Errorf("a response has %d bytes", size)
	}
}

// A batch keeps its quotas between calls. A single node never repeats a deferred read, so it must
// ignore them.
func TestSingleNodeIgnoresStaleQuotas(t *testing.T) {
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	c := new(mapCoordinator)
	rt := router.New(router.Config{Local: c, Self: 1, Topology: func() *topology.View { return &top.View }})
	if rt.Do(&unkai.Batch{Ops: []unkai.Op{{Key: []byte("k"), Quota: 1}}}); c.sawQuota {
		t.Error("the coordinator received a quota")
	}
}

// slowReader returns a large value after a millisecond, and counts the reads that may load it.
type slowReader struct {
	value   []byte
	mu      sync.Mutex
	loading int
	peak    int
}

func (c *slowReader) count(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.loading += n
	c.peak = max(c.peak, c.loading)
}

func (c *slowReader) Do(b *unkai.Batch) {
	if quota := b.Ops[0].Quota; quota == 0 || quota >= len(c.value) {
		c.count(1)
		defer c.count(-1)
	}
	time.Sleep(time.Millisecond)
	b.Results = append(b.Results, unkai.Result{Status: unkai.OK, Item: unkai.Item{Value: c.value}})
}

// The gate knows no sizes when the burst arrives.
func TestFirstBurstOfLargeReadsStaysWithinBuffers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &slowReader{value: make([]byte, 1<<20)}
		cfg := newGatewayConfig(t, c, topology.MaxFeatureLevel)
		cfg.Local = c
		cfg.Gate = admission.New(admission.Config{BufferBytes: 16 << 20})
		rt := router.New(cfg)
		var clients sync.WaitGroup
		for range 100 {
			clients.Go(func() {
				b := unkai.Batch{Ops: []unkai.Op{{Key: []byte("k")}}, Room: 1000}
				if rt.Do(&b); len(b.Results[0].Item.Value) != len(c.value) {
					t.Error(b.Results[0].Err)
				}
			})
		}
		if clients.Wait(); c.peak > 8 {
			t.Errorf("%d values were in flight", c.peak)
		}
	})
}

func TestDeferredBatchFreesItsValues(t *testing.T) {
	const size = 100_000
	c := &mapCoordinator{values: map[string][]byte{"large": make([]byte, size)}}
	cfg := newGatewayConfig(t, c, topology.MaxFeatureLevel)
	cfg.Local = c
	b := unkai.Batch{Room: 1000, Ops: []unkai.Op{{Key: []byte("large")}, {Key: []byte("empty")}}}
	router.New(cfg).Do(&b)
	if len(b.Results[0].Item.Value) != size || len(b.Values) != size {
		t.Errorf("the batch holds %d bytes for a value of %d, want %d", len(b.Values), len(b.Results[0].Item.Value), size)
	}
}

// No quota limits these reads, and a gateway admits them all before it knows a size.
func TestWaitingBatchesHoldLimitedValues(t *testing.T) {
	t.Run("gat", func(t *testing.T) { testWaitingBatches(t, unkai.Op{Retouch: true}) })
	t.Run("get before write", func(t *testing.T) { testWaitingBatches(t, unkai.Op{}, unkai.Op{Kind: unkai.Touch}) })
}

func testWaitingBatches(t *testing.T, opsPerKey ...unkai.Op) {
	const bufferBytes, valueBytes, keys = 4 << 20, 200_000, 8
	synctest.Test(t, func(t *testing.T) {
		c := &mapCoordinator{values: map[string][]byte{}}
		var ops []unkai.Op
		for k := range keys {
			c.values[fmt.Sprint(k)] = make([]byte, valueBytes)
			for _, op := range opsPerKey {
				op.Key = fmt.Append(nil, k)
				ops = append(ops, op)
			}
		}
		cfg := newGatewayConfig(t, c, topology.MaxFeatureLevel)
		cfg.Gate = admission.New(admission.Config{BufferBytes: bufferBytes})
		nodes := cfg.Network.(*peertest.Network).Nodes
		for _, node := range nodes {
			node.Delay = time.Millisecond
		}
		late := cfg.Topology().Locate(new(ops[0])).Route.Members[0]
		nodes[late] = &peertest.Node{Serve: startServer(t, &mapCoordinator{values: map[string][]byte{}}), Delay: time.Second}
		rt := router.New(cfg)

		sendBurst := func() (keptBytes, failed int) {
			batches := make([]unkai.Batch, overload.InitialUnits/len(ops))
			wait.ForEach(batches, func(i int, _ unkai.Batch) {
				b := &batches[i]
				b.Ops = slices.Clone(ops)
				for len(b.Results) < len(b.Ops) {
					rt.Do(b)
				}
			})
			for _, b := range batches {
				for i, res := range b.Results {
					keptBytes += len(res.Item.Value)
					if res.Err == nil {
						continue
					}
					failed++
					if ops[i].Kind != unkai.Get || (res.Status == unkai.InDoubt) != ops[i].Retouch || !errors.Is(res.Err, admission.ErrOverloaded) {
						t.Errorf("operation %d has the result %v, %v", i, res.Status, res.Err)
					}
				}
			}
			return keptBytes, failed
		}
		keptBytes, failed := sendBurst()
		if stats := cfg.Gate.Stats(); keptBytes == 0 || keptBytes > bufferBytes/2 || stats.Rejected != int64(failed) || !stats.LacksMemory {
			t.Errorf("the batches kept %d bytes, and %d reads failed; %+v", keptBytes, failed, stats)
		}
		for range 200 { // Small values must not hide the large ones
			rt.Do(&unkai.Batch{Ops: []unkai.Op{{Key: []byte("absent")}}})
		}
		if _, failed := sendBurst(); failed > 0 {
			t.Errorf("%d reads failed after the gate had learned the size", failed)
		}
	})
}

// retentionMeter records the largest buffer for values that a batch has brought into a call.
type retentionMeter struct {
	mapCoordinator
	retained atomic.Int64
}

func (c *retentionMeter) Do(b *unkai.Batch) {
	atomicutil.StoreMax(&c.retained, int64(cap(b.Values)))
	c.mapCoordinator.Do(b)
}

// No budget covers the buffer of a worker that is idle or waits at the gate.
func TestWaitingWorkerRetainsNoLargeValue(t *testing.T) {
	t.Run("between slices", func(t *testing.T) { testRetention(t, 0) })
	t.Run("after a deferred read", func(t *testing.T) { testRetention(t, 1000) })
}

func testRetention(t *testing.T, room int) {
	synctest.Test(t, func(t *testing.T) {
		value := make([]byte, 900_000)
		c := new(retentionMeter)
		c.values = map[string][]byte{"k": value}
		gate := admission.New(admission.Config{BufferBytes: 8 << 20})
		gate.RecordValue(len(value)) // Each slice has one read
		server := router.NewServer(gate, c)
		defer server.Close()
		cfg := newGatewayConfig(t, c, topology.MaxFeatureLevel)
		for _, node := range cfg.Network.(*peertest.Network).Nodes {
			node.Serve = server.Serve
			node.Delay = time.Millisecond // The worker is idle before the next request
		}
		b := unkai.Batch{Ops: slices.Repeat([]unkai.Op{{Key: []byte("k")}}, 4), Room: room}
		for rt := router.New(cfg); len(b.Results) < len(b.Ops); {
			rt.Do(&b)
		}
		if slices.ContainsFunc(b.Results, func(res unkai.Result) bool { return len(res.Item.Value) != len(value) }) {
			t.Error("a value is incomplete")
		}
		if retained := c.retained.Load(); retained > 0 {
			t.Errorf("a worker retained %d bytes", retained)
		}
	})
}
