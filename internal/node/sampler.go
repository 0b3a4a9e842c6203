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
		totals := p.clientTotals()
		var s activity.Sample
		for i := range totals {
			s[i] = totals[i] - before[i]
		}
		reads, writes := p.Latencies.Since(&cursor)
		s[activity.SampleReadP99] = reads.P99.Microseconds()
		s[activity.SampleWriteP99] = writes.P99.Microseconds()
		if p.Frontend != nil {
			reads, writes = p.Frontend.Latencies.Since(&clientCursor)
			s[activity.SampleReadP99] = max(s[activity.SampleReadP99], reads.P99.Microseconds())
			s[activity.SampleWriteP99] = max(s[activity.SampleWriteP99], writes.P99.Microseconds())
		}
		endedAt := now()
		p.History.Add(s, endedAt)
		onSample(endedAt)
		before = totals
	}
}

// clientTotals returns the reads, writes and failures of clients since the components were opened.
func (p *components) clientTotals() (s activity.Sample) {
	if p.Frontend != nil {
		s[activity.SampleReads], s[activity.SampleWrites], s[activity.SampleFailures] =
			stats.CountOperations(p.Frontend)
	}
	return s
}
