package source_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/backup"
	"unkai/internal/backup/source"
	"unkai/internal/core/kv"
	"unkai/internal/test/nodetest"
)

// distantCluster has one node in each of three zones. The backup command runs beside node 1.
type distantCluster struct {
	*nodetest.Cluster
	requests [3]atomic.Int64 // by node
	down     [3]atomic.Bool
}

const nearestZone = 150 * time.Millisecond

func newDistantCluster(t *testing.T, buckets, keys int) *distantCluster {
	c := &distantCluster{Cluster: nodetest.New(t, 3, buckets)}
	c.Fill(t, c.Nodes, keys, 10)
	c.RoundTrip = func(from, to kv.NodeID) time.Duration { return time.Duration(from+to) * nearestZone / 3 }
	return c
}

func (c *distantCluster) newSource(t *testing.T) *backup.Source {
	top := c.Topology.Load()
	connect := func(node string) (int, error) { // two round trips, with the request
		i := int(node[0] - '1')
		if i > 0 {
			time.Sleep(2 * c.RoundTrip(1, kv.NodeID(i+1)))
		}
		if c.down[i].Load() {
			return 0, errors.New("connection refused")
		}
		return i, nil
	}
	s := &backup.Source{Cluster: fmt.Sprintf("%016x", top.ClusterID), Parts: backup.PartCount(top.Buckets), Nodes: []string{"3", "2", "1"}, RetryTimeout: time.Minute}
	s.Send = func(ctx context.Context, node string, q *backup.Request) (io.ReadCloser, error) {
		i, err := connect(node)
		if err != nil {
			return nil, err
		}
		c.requests[i].Add(1)
		r, w := io.Pipe()
		request := *q
		context.AfterFunc(ctx, func() { _ = r.CloseWithError(ctx.Err()) })
		go func() { _ = w.CloseWithError((&source.Server{Lister: c.Nodes[i].Lister}).WritePart(ctx, &request, w)) }()
		return r, nil
	}
	s.MeasureDistances(t.Context(), func(_ context.Context, node string) error { _, err := connect(node); return err })
	return s
}

// streamKeys writes a backup as a stream, and returns the number of keys in it.
func streamKeys(t *testing.T, s *backup.Source) (keys int) {
	t.Helper()
	var b bytes.Buffer
	if err := s.WriteStream(t.Context(), &b, nil, nil); err != nil {
		t.Fatal(err)
	}
	for it := backup.NewStreamIterator("stream", &b); ; keys++ {
		if _, err := it.Next(); errors.Is(err, io.EOF) {
			return keys
		} else if err != nil {
			t.Fatal(err)
		}
	}
}

// A backup reads from the nearest node, and eight parts share each round trip to the nearest zone.
func TestBackupAcrossZones(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const parts, keys = 64, 500
		c := newDistantCluster(t, parts, keys)
		s := c.newSource(t)
		checkDuration := func(what string, start time.Time) {
			if n := time.Since(start) / nearestZone; n > parts/8+1 {
				t.Errorf("%s took %d round trips, want at most %d", what, n, parts/8+1)
			}
		}
		dir, err := backup.Open(filepath.Join(t.TempDir(), "backup"), true)
		if err != nil {
			t.Fatal(err)
		}
		start, run := time.Now(), &backup.Updater{Source: s, Dir: dir, Workers: s.Concurrency()}
		if err := errors.Join(run.Update(t.Context()), dir.Close()); err != nil {
			t.Fatal(err)
		}
		checkDuration("the directory", start)
		start = time.Now()
		streamed := streamKeys(t, s)
		checkDuration("the stream", start)
		if _, _, saved, _ := run.Progress(); saved != keys || streamed != keys {
			t.Errorf("got %d keys in the directory and %d in the stream, want %d", saved, streamed, keys)
		}
		if far := c.requests[1].Load() + c.requests[2].Load(); far > 0 {
			t.Errorf("%d parts were read from other zones", far)
		}
		c.down[0].Store(true)
		if got := streamKeys(t, s); got != keys {
			t.Errorf("got %d keys without the near node, want %d", got, keys)
		}
	})
}

// slowThrottle delays each caller for longer than a client waits for data.
type slowThrottle struct{}

func (slowThrottle) Wait(ctx context.Context, _ int) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(45 * time.Second):
		return nil
	}
}
func (slowThrottle) RecordResponse(time.Duration, bool) {}
func (slowThrottle) Refund(int)                         {}

// A client does not give up on a node whose parts wait for the throttle.
func TestThrottledPartKeepsConnectionAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const parts, keys = 16, 100
		c := newDistantCluster(t, parts, keys)
		c.Nodes[0].Throttle = slowThrottle{}
		got := streamKeys(t, c.newSource(t))
		if requests := c.requests[0].Load() + c.requests[1].Load() + c.requests[2].Load(); got != keys || requests != parts {
			t.Errorf("got %d keys in %d requests, want %d in %d", got, requests, keys, parts)
		}
	})
}
