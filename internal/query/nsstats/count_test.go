package nsstats

import (
	"context"
	"testing"

	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store/memory"
)

// A count that a shutdown interrupts must report an error instead of zero keys.
func TestInterruptedCountReportsError(t *testing.T) {
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	e, err := memory.Open(memory.Config{Buckets: top.Buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	currentTopology := func() *topology.View { return &top.View }
	c := New(Config{Replica: replica.New(e, 1, currentTopology), Topology: currentTopology, Now: func() int64 { return 1 }})
	q := CountRequest{ID: 1, Prefix: []byte("cart:")}
	if _, err := c.HandleCount(q); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	if resp := c.countKeys(ctx, q, noHints); resp.Error != "" {
		t.Errorf("got %+v, want no error", resp)
	}
	cancel()
	if resp := c.countKeys(ctx, q, noHints); resp.Error == "" {
		t.Errorf("got %+v, want an error", resp)
	}
}

func noHints() *replica.Hints { return nil }
