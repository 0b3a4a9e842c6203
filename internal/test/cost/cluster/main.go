//go:build linux && amd64

// Command cluster runs one load on a cluster in this process, and writes its counts to a file. It is the
// program that internal/test/cost builds with a virtual clock and measures under callgrind.
package main

import (
	"cmp"
	"context"
	cryptorand "crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"unkai/internal/node"
	"unkai/internal/server/redis"
	"unkai/internal/server/redis/script"
)

// options are the flags.
type options struct {
	dir, load    string
	nodes, scale int
}

func main() {
	var o options
	flag.StringVar(&o.dir, "dir", "", "empty directory for the stores and for counts.json")
	flag.StringVar(&o.load, "load", "", "name of the load")
	flag.IntVar(&o.nodes, "nodes", 3, "number of nodes")
	flag.IntVar(&o.scale, "scale", 1, "multiplies the requests, keys, buckets and memtables; a power of two")
	flag.Parse()
	runtime.MemProfileRate = 0 // The number of samples varies between runs, and each unwinds a stack
	if err := run(o); err != nil {
		fmt.Fprintln(os.Stderr, "cluster:", err)
		os.Exit(1)
	}
}

// The sizes at scale 1. A run is short, so the buckets are few and the memtables small. A sweep then finds
// as many keys in a bucket as under a sustained load, and the run includes flushes and compactions.
const (
	baseRequests = 32 * clientCount
	baseKeys     = 16 * clientCount
	baseBuckets  = 64
	baseMemTable = 512 << 10
)

const (
	// startInterval keeps the nodes' periodic work apart. Real nodes never tick at the same instant.
	startInterval = 330 * time.Millisecond
	pollInterval  = 100 * time.Millisecond
	maxWait       = 2 * time.Minute
)

func run(o options) error {
	newLoad, ok := loads[o.load]
	if !ok {
		return fmt.Errorf("unknown load %q", o.load)
	}
	cryptorand.Reader = rand.NewChaCha8([32]byte{}) // The length of a random ID's text would shift the heap's layout
	nodes, err := startCluster(o)
	if err != nil {
		return err
	}
	l := newLoad(&generator{Rand: rand.New(rand.NewPCG(1, 1)), keys: baseKeys * o.scale}, baseRequests*o.scale)
	c, err := connect(nodes, l.usesRedis)
	if err != nil {
		return err
	}
	if err := c.send(l.fill); err != nil {
		return fmt.Errorf("fill: %w", err)
	}
	time.Sleep(time.Second)

	before, err := readTotals(nodes, c)
	if err != nil {
		return err
	}
	var heapBefore, heapAfter runtime.MemStats // These exclude readTotals, which allocates more than a small load
	runtime.ReadMemStats(&heapBefore)
	notifyCallgrind(startInstrumentation)
	notifyCallgrind(zeroStats)
	if err := c.send(l.measured); err != nil {
		return err
	}
	time.Sleep(l.removalTime)
	notifyCallgrind(stopInstrumentation)
	runtime.ReadMemStats(&heapAfter)
	after, err := readTotals(nodes, c)
	if err != nil {
		return err
	}
	if l.removalTime > 0 && after["records"] != before["records"] {
		return fmt.Errorf("%d records remain %v after the load", after["records"]-before["records"], l.removalTime)
	}

	for name := range after {
		after[name] -= before[name]
	}
	after["allocations"] = int64(heapAfter.Mallocs - heapBefore.Mallocs)
	after["allocated_bytes"] = int64(heapAfter.TotalAlloc - heapBefore.TotalAlloc)
	after["requests"] = int64(cmp.Or(l.requests, baseRequests*o.scale))
	text, err := json.Marshal(after)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(o.dir, "counts.json"), text, 0o600)
}

// startCluster returns when every node has its buckets.
func startCluster(o options) ([]*node.Node, error) {
	var nodes []*node.Node
	for i := range o.nodes {
		cfg := node.DefaultConfig()
		cfg.DataDir = filepath.Join(o.dir, strconv.Itoa(i))
		cfg.Listen, cfg.Peer, cfg.HTTP = "127.0.0.1:0", "127.0.0.1:0", ""
		cfg.Redis = redis.Settings{Listen: "127.0.0.1:0", Scripts: script.NewEngine()}
		cfg.Buckets = min(cfg.Buckets, baseBuckets*o.scale)
		cfg.MemTableBytes = int64(baseMemTable * o.scale)
		cfg.Rand = rand.New(rand.NewPCG(2, uint64(i))).Uint64 // The process has one thread and no preemption
		cfg.Log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
		if i > 0 {
			cfg.Join = []string{nodes[0].PeerAddr()}
		}
		n, err := node.Start(context.Background(), cfg)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, n)
		time.Sleep(startInterval)
	}
	for deadline := time.Now().Add(maxWait); !isSettled(nodes); time.Sleep(pollInterval) {
		if time.Now().After(deadline) {
			return nil, errors.New("the nodes were not attached in time")
		}
	}
	return nodes, nil
}

func isSettled(nodes []*node.Node) bool {
	for _, n := range nodes {
		status := n.Status()
		if !status.Ready || status.Job != nil || status.Quorum.N != min(len(nodes), 3) {
			return false
		}
	}
	return true
}

// readTotals returns the counters of the whole process by name.
func readTotals(nodes []*node.Node, c *clients) (map[string]int64, error) {
	totals := map[string]int64{"client_calls": c.systemCalls}
	for _, n := range nodes {
		status := n.Status()
		totals["records"] += status.Store.Items + status.Store.Tombstones
		for _, link := range status.Links {
			totals["messages"] += 2 * link.Calls // A request and its response
			totals["peer_bytes"] += link.BytesIn + link.BytesOut
		}
	}
	written, err := readWrittenBytes()
	totals["disk_bytes"] = written - totals["peer_bytes"] - c.bytes
	return totals, err
}

// readWrittenBytes returns the bytes that the process has written to files and sockets.
func readWrittenBytes() (int64, error) {
	text, err := os.ReadFile("/proc/self/io")
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(text), "wchar: ")
	number, _, _ := strings.Cut(rest, "\n")
	return strconv.ParseInt(number, 10, 64)
}
