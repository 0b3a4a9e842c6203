package integration_test

import (
	"fmt"
	"testing"
	"time"

	"unkai/internal/node"
)

// BenchmarkAttach attaches a fourth node to three disk nodes. It reports the job's throughput
// relative to a plain TCP copy into a file that is fsynced after each megabyte. The data set is
// large enough to outweigh the topology changes, which take a few tenths of a second. Run it with
// -benchtime 1x.
func BenchmarkAttach(b *testing.B) {
	for _, dataset := range []struct{ records, size int }{{1_000_000, 100}, {50_000, 4000}} {
		b.Run(fmt.Sprintf("%dB", dataset.size), func(b *testing.B) {
			for b.Loop() {
				took := measureIdleAttach(b, dataset.records, dataset.size)
				b.ReportMetric(float64(measureBareCopy(b, dataset.records*dataset.size*3/4))/float64(took), "of-bare")
			}
		})
	}
}

// measureIdleAttach reports and returns the duration of an attach without client load.
func measureIdleAttach(b *testing.B, records, size int) time.Duration {
	var all []*node.Node
	for range 3 {
		all = append(all, startBenchNode(b, all))
		awaitIdle(b, all[0], len(all))
	}
	fillFast(b, all[0], records, size)
	time.Sleep(11 * time.Second) // Buckets migrate in waves for this long after client traffic
	startBenchNode(b, all)
	var start time.Time
	for {
		list := fetchNodes(b, all[0])
		if start.IsZero() && list.Job != nil {
			start = time.Now()
		}
		if !start.IsZero() && list.Job == nil && list.Migrating == 0 {
			break
		}
		time.Sleep(25 * time.Millisecond) // Polling costs all nodes some work
	}
	took := time.Since(start)
	b.ReportMetric(took.Seconds(), "s")
	return took
}
