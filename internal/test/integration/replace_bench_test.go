package integration_test

import (
	"context"
	"flag"
	"os"
	"slices"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

var replaceRecords = flag.Int("replace-records", 400_000, "the number of 1 kB records in BenchmarkReplaceLoaded")

// BenchmarkReplaceLoaded replaces a lost one of three disk nodes, first without clients and then
// with open-loop clients at a third of the cluster's capacity, one third of them writes.
// "times-idle" is the ratio of the median durations. Latency is measured from an operation's
// scheduled time. One iteration is one replacement of each kind. Run it with -benchtime 2x.
func BenchmarkReplaceLoaded(b *testing.B) {
	const size = 1000
	records := *replaceRecords
	raiseMaxProcs(b)
	c := &replaceCluster{}
	for range 2 {
		c.survivors = append(c.survivors, startBenchNode(b, c.survivors))
		awaitIdle(b, c.survivors[0], len(c.survivors))
	}
	c.startVictim(b, withDefaults)
	awaitIdle(b, c.survivors[0], 3)
	fillFast(b, c.survivors[0], records, size)
	time.Sleep(10 * time.Second) // Compactions would lower the capacity
	l := startLoad(b, append(slices.Clone(c.survivors), c.victim), records, size, 1<<30)
	time.Sleep(4 * time.Second)
	l.stop()
	rate := float64(l.done.Load()) / 4 / 3

	var idle, loaded, before, during []time.Duration
	var failed int64
	for b.Loop() {
		time.Sleep(11 * time.Second) // Nodes report clients for this long after they have left
		idle = append(idle, c.replaceVictim(b, func() {}))

		l := startLoad(b, c.survivors, records, size, rate)
		time.Sleep(8 * time.Second) // The pacer measures its baseline
		loaded = append(loaded, c.replaceVictim(b, func() {
			taken := l.takeLatencies()
			before = append(before, taken.all()...)
		}))
		taken := l.takeLatencies()
		l.stop()
		during, failed = append(during, taken.all()...), failed+l.failed.Load()
	}
	b.Logf("without clients: %v; with clients: %v", idle, loaded)
	median := func(all []time.Duration) float64 {
		slices.Sort(all)
		return (all[(len(all)-1)/2] + all[len(all)/2]).Seconds() / 2
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(loaded)/median(idle), "times-idle")
	b.ReportMetric(float64(records*size)/median(idle)/(1<<20), "idle-MiB/s")
	b.ReportMetric(float64(records*size)/median(loaded)/(1<<20), "loaded-MiB/s")
	b.ReportMetric(rate, "client-ops/s")
	b.ReportMetric(float64(p99(before))/1e6, "ms-p99-before")
	b.ReportMetric(float64(p99(during))/1e6, "ms-p99-during")
	b.ReportMetric(float64(slices.Max(during))/1e6, "ms-max-during")
	b.ReportMetric(float64(failed), "failed")
}

// replaceCluster has two nodes that stay, and one that is replaced repeatedly.
type replaceCluster struct {
	survivors []*node.Node
	victim    *node.Node
	victimDir string
}

func (c *replaceCluster) startVictim(b *testing.B, set func(*node.Config)) {
	c.victim = startBenchNode(b, c.survivors, set, func(cfg *node.Config) { c.victimDir = cfg.DataDir })
}

// replaceVictim stops the victim, deletes its data and replaces it with a new node. It calls onStart
// when the job starts, and returns the job's duration.
func (c *replaceCluster) replaceVictim(b *testing.B, onStart func()) time.Duration {
	ctx, cancel := context.WithTimeout(b.Context(), time.Hour)
	defer cancel()
	lost := c.victim.ID().String()
	if err := c.victim.Stop(ctx); err != nil {
		b.Fatal(err)
	}
	if err := os.RemoveAll(c.victimDir); err != nil {
		b.Fatal(err)
	}
	c.startVictim(b, withManualAttach)
	request := api.JobRequest{Kind: "replace", Nodes: []string{lost, c.victim.ID().String()}, DiskLost: true}
	for until := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		_, err := c.survivors[0].Operator().StartJob(ctx, request)
		if err == nil {
			break
		}
		if time.Now().After(until) { // The nodes need a moment to notice the loss
			b.Fatal(err)
		}
	}
	onStart()
	start := time.Now()
	for ; c.survivors[0].Topology().CountMigrating() > 0; time.Sleep(10 * time.Millisecond) {
		if ctx.Err() != nil {
			b.Fatal("the job has not ended")
		}
	}
	took := time.Since(start)
	awaitIdle(b, c.survivors[0], 3)
	return took
}
