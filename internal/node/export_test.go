package node

import (
	"context"
	"sync/atomic"
	"time"

	"unkai/internal/core/topology"
	"unkai/internal/monitor/latency"
)

// ChangeTopology applies f to the cluster's topology.
func (n *Node) ChangeTopology(ctx context.Context, f func(*topology.Topology) (topology.Topology, error)) error {
	_, err := n.current.Load().members.ChangeTopology(ctx, f)
	return err
}

// DisableThrottle disables the throttling of background transfers. Call it before any transfer
// starts.
func (n *Node) DisableThrottle() { n.current.Load().keys.components.Load().Repairer.Throttle = nil }

// SimulateSlowReceiver records a slow response from the receiver of a transfer.
func (n *Node) SimulateSlowReceiver() {
	n.current.Load().keys.components.Load().Throttle.RecordResponse(time.Minute, false)
}

// CountBatches starts counting the client batches that the throttle observes.
func (n *Node) CountBatches() func() (reads, writes int64) {
	c := &countingLatencies{Recorder: &n.current.Load().keys.components.Load().Latencies}
	n.current.Load().inbound.local.Latencies = c
	return func() (reads, writes int64) { return c.reads.Load(), c.writes.Load() }
}

// countingLatencies counts the batches whose latency it records.
type countingLatencies struct {
	*latency.Recorder
	reads, writes atomic.Int64
}

func (c *countingLatencies) Start(mayWrite bool) latency.BatchTimer {
	if mayWrite {
		c.writes.Add(1)
	} else {
		c.reads.Add(1)
	}
	return c.Recorder.Start(mayWrite)
}

// Phase returns why the node does not serve, or "".
func (n *Node) Phase() string { return n.current.Load().process.Phase() }
