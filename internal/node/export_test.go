package node

import (
	"context"
	"sync/atomic"
	"time"

	"unkai/internal/activity"
	"unkai/internal/core/topology"
)

// Change changes the topology.
func (n *Node) Change(ctx context.Context, f func(*topology.Topology) (topology.Topology, error)) error {
	_, err := n.members.ChangeTopology(ctx, f)
	return err
}

// Unpace takes away the limit on what copies may cost clients. Nothing may be copied
// yet.
func (n *Node) Unpace() { n.parts.Load().Repairer.Throttle = nil }

// ReceiverSlow has it look as if a receiver had taken long for what it was brought.
func (n *Node) ReceiverSlow() { n.parts.Load().Throttle.RecordResponse(time.Minute, false) }

// Seen counts the batches of clients that are seen from now on.
func (n *Node) Seen() func() (reads, writes int64) {
	c := &counted{Latencies: &n.parts.Load().Throttle.Latencies}
	n.inbound.local.Latencies = c
	return func() (reads, writes int64) { return c.reads.Load(), c.writes.Load() }
}

// counted are latencies that also counts how many there are.
type counted struct {
	*activity.Latencies
	reads, writes atomic.Int64
}

func (c *counted) Start(mayWrite bool) activity.BatchTimer {
	if mayWrite {
		c.writes.Add(1)
	} else {
		c.reads.Add(1)
	}
	return c.Latencies.Start(mayWrite)
}
