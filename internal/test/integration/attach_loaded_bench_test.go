package integration_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"unkai/internal/node"
)

// BenchmarkAttachLoaded attaches a fourth node to three disk nodes that hold 80 MB. Open-loop
// clients run at 30% of capacity, with one third writes. It reports the p99 latency during the
// attach relative to before, with and without the throttle. "p99-of-itself" compares two periods
// before the attach and shows the noise. "times-idle" is the duration relative to an attach without
// clients. Latency is measured from an operation's scheduled time. Run it with -benchtime 1x.
func BenchmarkAttachLoaded(b *testing.B) {
	const records, size = 20_000, 4000
	var idle []time.Duration // One entry per run with -count
	b.Run("idle", func(b *testing.B) {
		raiseMaxProcs(b)
		for b.Loop() {
			idle = append(idle, measureIdleAttach(b, records, size))
		}
	})
	slices.Sort(idle)
	for _, limited := range []bool{false, true} {
		b.Run(fmt.Sprintf("limited=%v", limited), func(b *testing.B) {
			for b.Loop() {
				if took := attachLoaded(b, records, size, limited); len(idle) > 0 {
					b.ReportMetric(took/idle[len(idle)/2].Seconds(), "times-idle")
				}
			}
		})
	}
}

func attachLoaded(b *testing.B, records, size int, limited bool) (seconds float64) {
	raiseMaxProcs(b)
	start := func(others []*node.Node) *node.Node {
		n := startBenchNode(b, others)
		if !limited {
			n.DisableThrottle()
		}
		return n
	}
	var all []*node.Node
	for range 3 {
		all = append(all, start(all))
		awaitIdle(b, all[0], len(all))
	}
	fillFast(b, all[0], records, size)
	l := startLoad(b, all, records, size, 1<<30)
	time.Sleep(2 * time.Second)
	l.stop()
	capacity := float64(l.done.Load()) / 2
	l = startLoad(b, all, records, size, 0.3*capacity)
	defer l.stop()
	time.Sleep(2 * time.Second)
	l.takeLatencies()
	time.Sleep(8 * time.Second) // Longer than the interval between compactions
	first := l.takeLatencies()
	time.Sleep(8 * time.Second)
	before := l.takeLatencies()
	b.ReportMetric(float64(p99(before.all()))/float64(p99(first.all())), "p99-of-itself")
	start(all)
	var startedAt, ended time.Time
	for ended.IsZero() {
		seen := fetchNodes(b, all[0])
		switch {
		case startedAt.IsZero() && seen.Job != nil:
			startedAt = time.Now()
			l.takeLatencies()
		case !startedAt.IsZero() && seen.Job == nil && seen.Migrating == 0:
			ended = time.Now()
		}
		time.Sleep(100 * time.Millisecond)
	}
	during := l.takeLatencies()
	took := ended.Sub(startedAt).Seconds()
	b.ReportMetric(float64(p99(during.all()))/float64(p99(before.all())), "p99-ratio")
	b.ReportMetric(float64(p99(during.reads))/float64(p99(before.reads)), "reads-p99-ratio")
	b.ReportMetric(float64(p99(during.writes))/float64(p99(before.writes)), "writes-p99-ratio")
	b.ReportMetric(float64(p99(before.all()))/1e6, "ms-p99-before")
	b.ReportMetric(took, "s")
	b.ReportMetric(float64(records*size)*3/4/took/(1<<20), "MiB/s")
	b.ReportMetric(0.3*capacity, "asked/s")
	b.ReportMetric(float64(l.failed.Load()), "failed")
	return took
}
