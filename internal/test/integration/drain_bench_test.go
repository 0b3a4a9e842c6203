package integration_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// BenchmarkDrain detaches one of four disk nodes. It reports the throughput from the start of the
// job until the node is removed, as BenchmarkAttach does. Run it with -benchtime 1x.
func BenchmarkDrain(b *testing.B) {
	for _, dataset := range []struct{ records, size int }{{1_000_000, 100}, {50_000, 4000}} {
		b.Run(fmt.Sprintf("%dB", dataset.size), func(b *testing.B) {
			for b.Loop() {
				drainOne(b, dataset.records, dataset.size)
			}
		})
	}
}

func startFourNodes(b *testing.B, set func(*node.Config)) (all []*node.Node) {
	for range 4 {
		all = append(all, startBenchNode(b, all, set))
		awaitIdle(b, all[0], len(all))
	}
	return all
}

func drainOne(b *testing.B, records, size int) {
	all := startFourNodes(b, func(*node.Config) {})
	fillFast(b, all[0], records, size)
	time.Sleep(11 * time.Second) // Buckets migrate in waves for this long after client traffic
	start := time.Now()
	startDetach(b, all[0], all[3])
	for fetchNodes(b, all[0]).Job != nil {
		time.Sleep(5 * time.Millisecond)
	}
	took := time.Since(start)
	<-all[3].Done()
	b.ReportMetric(float64(measureBareCopy(b, records*size*3/4))/float64(took), "of-bare")
	b.ReportMetric(took.Seconds(), "s")
}

// startDetach asks node via to detach leaver.
func startDetach(b *testing.B, via, leaver *node.Node) {
	b.Helper()
	text, err := json.Marshal(api.JobRequest{Kind: "detach", Nodes: []string{leaver.PeerAddr()}})
	if err != nil {
		b.Fatal(err)
	}
	for until := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
		resp, err := http.Post("http://"+via.HTTPAddr().String()+"/v1/jobs", "application/json", bytes.NewReader(text))
		if err != nil {
			b.Fatal(err)
		}
		_ = resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			return
		}
		if resp.StatusCode != http.StatusConflict || time.Now().After(until) { // A conflict means that nodes are still dropping buckets
			b.Fatal(resp.Status)
		}
	}
}

// BenchmarkDrainLoaded detaches one of four disk nodes that hold 80 MB, under the load of
// BenchmarkAttachLoaded. Clients stay on the leaving node until it closes their connections. It
// reports the same latencies during the migration, and the operations that failed until the node
// stopped. Run it with -benchtime 1x.
func BenchmarkDrainLoaded(b *testing.B) {
	for b.Loop() {
		drainLoaded(b, 20_000, 4000)
	}
}

func drainLoaded(b *testing.B, records, size int) {
	raiseMaxProcs(b)
	all := startFourNodes(b, func(c *node.Config) { c.DrainTimeout = 5 * time.Second })
	fillFast(b, all[0], records, size)
	l := startLoad(b, all, records, size, 1<<30)
	time.Sleep(2 * time.Second)
	l.stop()
	capacity := float64(l.done.Load()) / 2
	l = startLoad(b, all, records, size, 0.3*capacity)
	defer l.stop()
	time.Sleep(2 * time.Second)
	l.takeLatencies()
	time.Sleep(8 * time.Second)
	first := l.takeLatencies()
	time.Sleep(8 * time.Second)
	before := l.takeLatencies()
	b.ReportMetric(float64(p99(before.all()))/float64(p99(first.all())), "p99-of-itself")
	start := time.Now()
	startDetach(b, all[0], all[3])
	for {
		list := fetchNodes(b, all[0])
		if list.Job == nil || list.Job.Migrated.Replicas == list.Job.Planned.Replicas && list.Migrating == 0 {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	during := l.takeLatencies()
	took := time.Since(start).Seconds()
	<-all[3].Done()
	afterMigration := l.takeLatencies()
	time.Sleep(time.Second) // Include the clients that reconnected
	b.ReportMetric(float64(p99(during.all()))/float64(p99(before.all())), "p99-ratio")
	b.ReportMetric(float64(p99(during.reads))/float64(p99(before.reads)), "reads-p99-ratio")
	b.ReportMetric(float64(p99(during.writes))/float64(p99(before.writes)), "writes-p99-ratio")
	b.ReportMetric(float64(p99(afterMigration.all()))/float64(p99(before.all())), "farewell-p99-ratio")
	b.ReportMetric(float64(p99(before.all()))/1e6, "ms-p99-before")
	b.ReportMetric(took, "s")
	b.ReportMetric(float64(records*size)*3/4/took/(1<<20), "MiB/s")
	b.ReportMetric(0.3*capacity, "asked/s")
	b.ReportMetric(float64(l.failed.Load()), "failed")
}
