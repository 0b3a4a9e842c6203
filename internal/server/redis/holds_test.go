package redis

import (
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/hold"
	"unkai/internal/server/frontend"
)

// admitter calls Batch.OnAdmit as the router does, and then a hook.
type admitter struct {
	frontend.Handler
	onBatch func(*kv.Batch)
}

func (a *admitter) Do(b *kv.Batch) {
	if b.OnAdmit != nil {
		if err := b.OnAdmit(); err != nil {
			b.Reject(err)
			return
		}
	}
	a.onBatch(b)
	if len(b.Results) < len(b.Ops) {
		a.Handler.Do(b)
	}
}

func withHolds(onBatch func(*kv.Batch)) func(*frontend.Config, *Config) {
	return func(shared *frontend.Config, cfg *Config) {
		top := *cfg.Topology()
		view := func() *topology.View { return &top }
		shared.Handler = &admitter{shared.Handler, onBatch}
		shared.Holds = hold.NewClient(hold.Config{Self: 1, Table: hold.NewTable(view), Topology: view})
	}
}

// The router lets such a batch overdraw the account.
func TestQueuesReportHoldToRouter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var last kv.Order
		c := newTestServer(t, withHolds(func(b *kv.Batch) { last = b.Order })).pipe()
		mustSend(t, c, "INCR a\r\nINCR b\r\n")
		if a, b := c.Receive(), c.Receive(); a != ":1" || b != ":1" || last != kv.CallerHolding {
			t.Errorf("got %q and %q with the order %d", a, b, last)
		}
		if c.Want("INCR a", ":2"); last != kv.CallerOrdered {
			t.Errorf("a single command has the order %d", last)
		}
	})
}
