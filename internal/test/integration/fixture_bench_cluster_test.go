package integration_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/node"
)

// This file starts and fills the clusters of the benchmarks.

func startBenchNode(b *testing.B, others []*node.Node, set ...func(*node.Config)) *node.Node {
	b.Helper()
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.Store = filepath.Join(b.TempDir(), "data"), "disk"
	cfg.Listen, cfg.Peer, cfg.HTTP = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	cfg.Log = slog.New(slog.DiscardHandler)
	if len(others) > 0 {
		cfg.Join = []string{others[0].PeerAddr()}
	}
	for _, do := range set {
		do(&cfg)
	}
	n, err := node.Start(b.Context(), cfg)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := n.Stop(ctx); err != nil {
			b.Error(err)
		}
	})
	return n
}

// awaitIdle waits until want nodes hold replicas and no bucket is migrating.
func awaitIdle(b *testing.B, n *node.Node, want int) {
	b.Helper()
	for until := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
		list, attached := fetchNodes(b, n), 0
		for _, m := range list.Nodes {
			if m.State == "attached" && m.Replicas > 0 {
				attached++
			}
		}
		if attached == want && list.Job == nil && list.Migrating == 0 {
			return
		}
		if time.Now().After(until) {
			b.Fatalf("%+v", list)
		}
	}
}

// await polls until ready returns true and returns the elapsed time.
func await(b *testing.B, what string, limit time.Duration, ready func() bool) time.Duration {
	b.Helper()
	start := time.Now()
	for !ready() {
		if time.Since(start) > limit {
			b.Fatalf("timed out after %v waiting until %s", limit, what)
		}
		time.Sleep(2 * time.Millisecond)
	}
	return time.Since(start)
}

// fillFast stores incompressible records. The size in bytes includes the key.
func fillFast(b *testing.B, n *node.Node, records, size int) {
	b.Helper()
	const clients, pipelined = 8, 250
	var all sync.WaitGroup
	for i := range clients {
		all.Go(func() { fillStripe(b, n, i*pipelined, records, clients*pipelined, pipelined, size) })
	}
	all.Wait()
	if b.Failed() {
		b.FailNow()
	}
}

// fillStripe stores pipelined records at each stride from index from up to index to.
func fillStripe(b *testing.B, n *node.Node, from, to, stride, pipelined, size int) {
	c, err := net.Dial("tcp", n.ClientAddr().String())
	if err != nil {
		b.Error(err)
		return
	}
	defer func() { _ = c.Close() }()
	r, value := bufio.NewReader(c), make([]byte, size-len("key000000000"))
	random := rand.NewChaCha8([32]byte{byte(from)})
	for at := from; at < to; at += stride {
		var q strings.Builder
		for i := at; i < at+pipelined; i++ {
			_, _ = random.Read(value) // never fails
			fmt.Fprintf(&q, "set key%09d 0 0 %d\r\n%s\r\n", i, len(value), value)
		}
		if _, err := io.WriteString(c, q.String()); err != nil {
			b.Error(err)
			return
		}
		for range pipelined {
			if line, err := r.ReadString('\n'); err != nil || line != "STORED\r\n" {
				b.Error(line, err)
				return
			}
		}
	}
}

// updateKeys overwrites the given number of keys, spread evenly over total.
func updateKeys(b *testing.B, n *node.Node, keys, total int) {
	value := []byte(strings.Repeat("w", 100))
	for i := range uint32(keys) {
		var q kv.Batch
		op := q.Add()
		op.Kind, op.Key, op.Value = kv.Set, benchKey(nil, i*uint32(total/keys)), value
		for len(q.Results) == 0 {
			n.Do(&q)
		}
		if q.Results[0].Status != kv.OK {
			b.Fatal(q.Results[0])
		}
	}
}

// raiseMaxProcs gives each node as many threads as it would have in its own process. A thread
// blocked on the disk keeps its P for a while. With one P per core, four nodes that fsync
// constantly starve runnable goroutines a third of the time.
func raiseMaxProcs(b *testing.B) {
	b.Helper()
	previous := runtime.GOMAXPROCS(0)
	runtime.GOMAXPROCS(4 * previous)
	b.Cleanup(func() { runtime.GOMAXPROCS(previous) })
}

// measureBareCopy times a TCP copy into a file that is fsynced after each megabyte. It returns the
// median of five runs, because disk speed varies.
func measureBareCopy(b *testing.B, bytes int) time.Duration {
	b.Helper()
	var took []time.Duration
	for range 5 {
		took = append(took, copyOnce(b, bytes))
	}
	slices.Sort(took)
	b.ReportMetric(took[len(took)/2].Seconds(), "bare-s")
	return took[len(took)/2]
}

func copyOnce(b *testing.B, bytes int) time.Duration {
	b.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	f, err := os.Create(filepath.Join(b.TempDir(), "bare"))
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	start := time.Now()
	sent := make(chan error, 1)
	go func() {
		c, err := net.Dial("tcp", l.Addr().String())
		if err == nil {
			_, err = c.Write(make([]byte, bytes))
			_ = c.Close()
		}
		sent <- err
	}()
	c, err := l.Accept()
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	for n := int64(1); n > 0; {
		if n, err = io.CopyN(f, c, 1<<20); err != nil && !errors.Is(err, io.EOF) {
			b.Fatal(err)
		}
		if err := f.Sync(); err != nil {
			b.Fatal(err)
		}
	}
	took := time.Since(start)
	if err := <-sent; err != nil {
		b.Fatal(err)
	}
	return took
}
