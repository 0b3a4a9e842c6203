package node

import (
	"context"
	"time"

	"unkai/internal/activity"
	"unkai/internal/replication/throttle"
	"unkai/internal/wait"
)

// runSampler periodically adds the clients' operations and latencies to the history, until ctx ends.
func (p *components) runSampler(ctx context.Context, now func() int64) {
	var before activity.Sample
	var cursor throttle.LatencyCursor
	for range wait.Ticks(ctx.Done(), activity.SampleSeconds*time.Second) {
		totals, s := p.clientTotals(), activity.Sample{}
		for i := range totals {
			s[i] = max(0, totals[i]-before[i]) // "stats reset" zeroes the totals
		}
		reads, writes := p.Throttle.LatencySince(&cursor)
		s[3], s[4] = reads.P99.Microseconds(), writes.P99.Microseconds()
		p.History.Add(s, now())
		before = totals
	}
}

// clientTotals returns the reads, writes and failures of clients since the process started.
func (p *components) clientTotals() (s activity.Sample) {
	if p.Clients == nil {
		return s
	}
	all := p.Clients.Stats()
	s[0], s[2] = all.Commands["cmd_get"], all.Failures
	for _, name := range [...]string{"cmd_set", "cmd_touch", "delete_hits", "delete_misses", "incr_hits", "incr_misses", "decr_hits", "decr_misses"} {
		s[1] += all.Commands[name]
	}
	return s
}
