package node

import (
	"context"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/process/stats"
	"unkai/internal/telemetry/activity"
	"unkai/internal/telemetry/latency"
)

// runSampler periodically adds the clients' operations and latencies to the history, until ctx ends. It
// passes the end of each sample to onSample. The history is the last hour of this node, which /v1/history
// reports. A sample's p99 latency is the higher of two: that of the node's own clients, and that of the
// batches which it has coordinated.
func (p *components) runSampler(ctx context.Context, now func() int64, onSample func(endedAt int64)) {
	var before activity.Sample // The totals at the end of the previous sample
	var cursor, clientCursor latency.Cursor
	for range wait.Ticks(ctx.Done(), activity.SampleSeconds*time.Second) {
		var totals activity.Sample
		totals[activity.SampleReads], totals[activity.SampleWrites], totals[activity.SampleFailures] =
			stats.CountOperations(p.Frontend)
		var s activity.Sample
		for i := range totals {
			s[i] = totals[i] - before[i]
		}
		reads, writes := p.Latencies.Since(&cursor)
		clientReads, clientWrites := p.Frontend.Latencies.Since(&clientCursor)
		s[activity.SampleReadP99] = max(reads.P99, clientReads.P99).Microseconds()
		s[activity.SampleWriteP99] = max(writes.P99, clientWrites.P99).Microseconds()
		endedAt := now()
		p.History.Add(s, endedAt)
		onSample(endedAt)
		before = totals
	}
}
