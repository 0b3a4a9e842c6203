package integration_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"unkai/internal/backup"
	"unkai/internal/base/child"
)

// BenchmarkBackup backs up three disk nodes, changes 1% of the keys and updates the backup. It
// reports the duration and CPU time of the update relative to the full backup. CPU time includes
// the nodes and the command. Run it with -benchtime 1x.
func BenchmarkBackup(b *testing.B) {
	const records = 2_000_000
	for b.Loop() {
		p := preloadCluster(b, records, 30)
		p.startAll(b)
		p.awaitTreesBuilt(b)
		dir := filepath.Join(b.TempDir(), "backup")
		full, fullCPU := p.updateBackup(b, dir)
		var times, cpu []float64
		for range 3 {
			updateKeys(b, p.nodes[0], records/100, records)
			p.awaitRootsEqual(b)
			time.Sleep(2 * time.Second) // Until the throttle no longer sees client traffic
			t, c := p.updateBackup(b, dir)
			times, cpu = append(times, t.Seconds()), append(cpu, c.Seconds())
		}
		unchanged, _ := p.updateBackup(b, dir)
		slices.Sort(times)
		slices.Sort(cpu)
		b.ReportMetric(full.Seconds(), "whole-s")
		b.ReportMetric(times[1], "changes-s")
		b.ReportMetric(times[1]/full.Seconds(), "changes/whole")
		b.ReportMetric(unchanged.Seconds()/full.Seconds(), "unchanged/whole")
		b.ReportMetric(cpu[1]/fullCPU.Seconds(), "changes/whole-processor")
	}
}

// updateBackup updates the backup in dir, as the backup command does.
func (p *preloadedCluster) updateBackup(b *testing.B, dir string) (took, cpu time.Duration) {
	b.Helper()
	top := p.nodes[0].Topology()
	from := &backup.Source{Cluster: fmt.Sprintf("%016x", top.ClusterID), Parts: backup.PartCount(top.Buckets), RetryTimeout: time.Minute}
	for n := range p.runningNodes() {
		from.Nodes = append(from.Nodes, n.HTTPAddr().String())
	}
	from.Send = func(ctx context.Context, node string, q *backup.Request) (io.ReadCloser, error) {
		path, body, err := q.Encode()
		if err != nil {
			return nil, err
		}
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+node+path, bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			return nil, err
		}
		return resp.Body, nil
	}
	start, before := time.Now(), child.SelfCPUTime()
	to, err := backup.Open(dir, true)
	if err != nil {
		b.Fatal(err)
	}
	run := backup.Updater{Source: from, Dir: to, Workers: 3}
	if err := errors.Join(run.Update(b.Context()), to.Close()); err != nil {
		b.Fatal(err)
	}
	return time.Since(start), child.SelfCPUTime() - before
}
