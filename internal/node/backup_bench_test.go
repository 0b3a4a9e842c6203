package node_test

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
)

// BenchmarkBackup makes a backup of three nodes on disk, and brings it up to date after one of a
// hundred keys has changed, anywhere. It reports how long the second takes by the first, and what it
// takes of the processor, of the nodes and the command together. Run it with -benchtime 1x.
func BenchmarkBackup(b *testing.B) {
	const records = 2_000_000
	for b.Loop() {
		p := prepare(b, records, 30)
		p.startAll(b)
		p.awaitKnown(b)
		dir := filepath.Join(b.TempDir(), "backup")
		whole, busy := p.backup(b, dir)
		var times, processor []float64
		for range 3 {
			change(b, p.nodes[0], records/100, records)
			p.awaitEqual(b)
			time.Sleep(2 * time.Second) // until nobody is taken for a client any more
			t, c := p.backup(b, dir)
			times, processor = append(times, t.Seconds()), append(processor, c.Seconds())
		}
		unchanged, _ := p.backup(b, dir)
		slices.Sort(times)
		slices.Sort(processor)
		b.ReportMetric(whole.Seconds(), "whole-s")
		b.ReportMetric(times[1], "changes-s")
		b.ReportMetric(times[1]/whole.Seconds(), "changes/whole")
		b.ReportMetric(unchanged.Seconds()/whole.Seconds(), "unchanged/whole")
		b.ReportMetric(processor[1]/busy.Seconds(), "changes/whole-processor")
	}
}

// backup brings a directory up to date, as the command does.
func (p *prepared) backup(b *testing.B, dir string) (took, processor time.Duration) {
	b.Helper()
	top := p.nodes[0].Topology()
	from := &backup.Source{Cluster: fmt.Sprintf("%016x", top.ClusterID), Parts: backup.PartCount(top.Buckets), RetryTimeout: time.Minute}
	for n := range p.each() {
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
		answer, err := http.DefaultClient.Do(r)
		if err != nil {
			return nil, err
		}
		return answer.Body, nil
	}
	began, before := time.Now(), processorTime()
	to, err := backup.Open(dir, true)
	if err != nil {
		b.Fatal(err)
	}
	run := backup.Updater{Source: from, Dir: to, Workers: 3}
	if err := errors.Join(run.UpdateOnce(b.Context()), to.Close()); err != nil {
		b.Fatal(err)
	}
	return time.Since(began), processorTime() - before
}
