package node

import (
	"context"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/monitor/activity"
	"unkai/internal/monitor/latency"
	"unkai/internal/process/stats"
)

// runSampler periodically adds the clients' operations and latencies to the history, until ctx ends.
// It passes the end of each sample to onSample.
func (p *components) runSampler(ctx context.Context, now func() int64, onSample func(endedAt int64)) {
	var before activity.Sample
	var cursor, clientCursor latency.Cursor
	for range wait.Ticks(ctx.Done(), activity.SampleSeconds*time.Second) {
		totals, s := p.clientTotals(), activity.Sample{}
		for i := range totals {
			s[i] = totals[i] - before[i]
		}
		reads, writes := p.Latencies.Since(&cursor)
		s[3], s[4] = reads.P99.Microseconds(), writes.P99.Microseconds()
		if p.Frontend != nil {
			reads, writes = p.Frontend.Latencies.Since(&clientCursor)
			s[3] = max(s[3], reads.P99.Microseconds())
			s[4] = max(s[4], writes.P99.Microseconds())
		}
		endedAt := now()
		p.History.Add(s, endedAt)
		onSample(endedAt)
		before = totals
	}
}

// clientTotals returns the reads, writes and failures of clients since the process started.
func (p *components) clientTotals() (s activity.Sample) {
	if p.Frontend != nil {
		s[0], s[1], s[2] = stats.CountOperations(p.Frontend)
	}
	return s
}
