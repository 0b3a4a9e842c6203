package integration_test

import (
	"encoding/json"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// BenchmarkMoved runs an attach, a replace and a detach. For each job it reports the replicas
// migrated and the bytes sent relative to the minimum, and the largest deviation of a node from its
// ideal share, in percent. Run it with -benchtime 1x.
func BenchmarkMoved(b *testing.B) {
	const records, size = 60_000, 1000
	for b.Loop() {
		var all []*node.Node
		for range 3 {
			all = append(all, startBenchNode(b, all))
			awaitIdle(b, all[0], len(all))
		}
		fillFast(b, all[0], records, size)
		m := &migrationBench{b: b, all: &all, stored: records * size}
		m.measureJob("attach", func() { all = append(all, startBenchNode(b, all)) }, 4)
		m.measureJob("replace", func() {
			all = append(all, startBenchNode(b, all, func(c *node.Config) { c.Attach = node.AttachManual }))
			m.startJob("replace", all[3].PeerAddr(), all[4].PeerAddr())
			all = append(all[:3], all[4])
		}, 4)
		m.measureJob("detach", func() {
			m.startJob("detach", all[3].PeerAddr())
			all = all[:3]
		}, 3)
	}
}

type migrationBench struct {
	b      *testing.B
	all    *[]*node.Node
	stored int // Bytes of keys and values, before replication
}

// measureJob starts a job, waits for it to end and reports its metrics.
func (m *migrationBench) measureJob(name string, start func(), nodesAfter int) {
	m.b.Helper()
	time.Sleep(3 * time.Second) // Keep earlier repair traffic out of the measurement
	before, jobsBefore := fetchNodes(m.b, (*m.all)[0]), len(m.endedJobs())
	known := slices.Clone(*m.all)
	sent := linkBytes(known)
	start()
	await(m.b, name+" has ended", 2*time.Minute, func() bool { return len(m.endedJobs()) > jobsBefore })
	awaitIdle(m.b, (*m.all)[0], nodesAfter)
	for _, n := range *m.all {
		if !slices.Contains(known, n) {
			known = append(known, n)
		}
	}
	sent = linkBytes(known) - sent
	after := fetchNodes(m.b, (*m.all)[0])
	minReplicas, deviation := 0, 0.0
	for _, n := range after.Nodes {
		previous := 0
		for _, o := range before.Nodes {
			if o.ID == n.ID {
				previous = o.Replicas
			}
		}
		minReplicas += max(0, n.Replicas-previous)
		deviation = max(deviation, 100*math.Abs(float64(n.Replicas)/n.IdealReplicas-1))
	}
	ended := m.endedJobs()
	moved := ended[len(ended)-1].Migrated.Replicas
	m.b.ReportMetric(float64(moved)/float64(minReplicas), name+"-of-least")
	m.b.ReportMetric(deviation, name+"-off-%")
	m.b.ReportMetric(float64(sent)/(float64(m.stored)*float64(minReplicas)/float64(after.Buckets)), name+"-bytes-of-least")
}

func linkBytes(all []*node.Node) (sum int64) {
	for _, n := range all {
		sum += n.PeerBytes()
	}
	return sum
}

// endedJobs returns the jobs that have ended, oldest first.
func (m *migrationBench) endedJobs() []api.Job {
	m.b.Helper()
	resp, err := http.Get("http://" + (*m.all)[0].HTTPAddr().String() + "/v1/jobs")
	if err != nil {
		m.b.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	var j api.JobList
	if err := json.NewDecoder(resp.Body).Decode(&j); err != nil {
		m.b.Fatal(err)
	}
	return j.Ended
}

// startJob retries until the job starts, because nodes may still be dropping buckets.
func (m *migrationBench) startJob(kind string, names ...string) {
	m.b.Helper()
	body, err := json.Marshal(api.JobRequest{Kind: kind, Nodes: names})
	if err != nil {
		m.b.Fatal(err)
	}
	await(m.b, kind+" begins", 20*time.Second, func() bool {
		resp, err := http.Post("http://"+(*m.all)[0].HTTPAddr().String()+"/v1/jobs", "application/json", strings.NewReader(string(body)))
		if err != nil {
			m.b.Fatal(err)
		}
		_ = resp.Body.Close() // measureJob reads the result after the job ends
		return resp.StatusCode == http.StatusOK
	})
}
