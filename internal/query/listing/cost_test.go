package listing_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/test/nodetest"
)

// The estimate's error exceeds twice its stated margin once in 15,000 runs, and practically never
// exceeds four times the margin.
func TestEstimateCount(t *testing.T) {
	c := nodetest.New(t, 3, 16)
	const all = 15_000
	for i := range all {
		for _, n := range c.Nodes[:2] {
			c.Accept(t, n, fmt.Sprint("key", i), "value", 1<<20)
		}
	}
	n, err := c.Nodes[2].Lister.EstimateCount(t.Context(), [][]byte{[]byte("key")})
	if err != nil || n.Within > all/20 || max(n.Keys-all, all-n.Keys) > 4*n.Within {
		t.Errorf("%d keys are counted as %+v, %v", all, n, err)
	}
	if n, err = c.Nodes[2].Lister.EstimateCount(t.Context(), [][]byte{[]byte("key77")}); err != nil || n != (kv.Count{Keys: 111}) {
		t.Errorf("111 keys are counted as %+v, %v", n, err)
	}
}

// countingThrottle counts the bytes that scans read, and never blocks.
type countingThrottle struct{ bytes atomic.Int64 }

func (c *countingThrottle) Wait(_ context.Context, bytes int) error {
	c.bytes.Add(int64(bytes))
	return nil
}
func (*countingThrottle) RecordResponse(time.Duration, bool) {}
func (*countingThrottle) Refund(int)                         {}

// One replica returns the values. The other replicas of the quorum must not request them from their stores.
func TestListingRequestsEachValueOnce(t *testing.T) {
	const keys, valueSize = 100, 10_000
	c := nodetest.New(t, 3, 16)
	var throttle countingThrottle
	for _, node := range c.Nodes {
		node.Throttle = &throttle
		for i := range keys {
			c.Accept(t, node, fmt.Sprint("key", i), strings.Repeat("v", valueSize), 1<<20)
		}
	}
	page, err := c.Nodes[0].Lister.ListPage(t.Context(), &kv.List{Values: true, Bytes: 10 * keys * valueSize})
	if err != nil || len(page.Keys) != keys {
		t.Fatalf("got %d keys and %v, want %d keys", len(page.Keys), err, keys)
	}
	for _, k := range page.Keys {
		if len(k.Item.Value) != valueSize || k.Size != valueSize {
			t.Errorf("%s has %d bytes and the size %d, want %d", k.Key, len(k.Item.Value), k.Size, valueSize)
		}
	}
	if read := throttle.bytes.Load(); read > keys*valueSize*11/10 {
		t.Errorf("the scans have read %d bytes for %d bytes of values", read, keys*valueSize)
	}
}

// BenchmarkListKeys lists pages of keys without values, as SCAN and DBSIZE do.
func BenchmarkListKeys(b *testing.B) {
	c := nodetest.New(b, 3, 128)
	for i := range 25_000 {
		for _, n := range c.Nodes {
			c.Accept(b, n, fmt.Sprint("key", i), "value", 1<<20)
		}
	}
	for _, limit := range []int{100, 10_000} {
		b.Run(fmt.Sprint(limit), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				page, err := c.Nodes[0].Lister.ListPage(b.Context(), &kv.List{KeysOnly: true, Limit: limit})
				if err != nil || len(page.Keys) != limit {
					b.Fatalf("got %d keys and %v", len(page.Keys), err)
				}
			}
		})
	}
}
