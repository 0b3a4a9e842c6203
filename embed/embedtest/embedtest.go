// Package embedtest starts temporary Unkai nodes for Go tests. The nodes are closed and their data
// is deleted when the test ends.
package embedtest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"unkai/embed"
	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/connect/adminclient"
)

const (
	anyLoopbackPort = "127.0.0.1:0"
	cacheBytes      = 16 << 20
	// The timeouts are long because test machines are often overloaded.
	requestTimeout = 10 * time.Second
	clusterTimeout = 2 * time.Minute
	pollInterval   = 50 * time.Millisecond
)

// NewNode starts a node in a temporary directory. opts may be nil.
func NewNode(t testing.TB, opts *embed.Options) *embed.Node {
	t.Helper()
	n, err := embed.Open(t.TempDir(), opts)
	if err != nil {
		t.Fatalf("start an Unkai node: %v", err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Errorf("close an Unkai node: %v", err)
		}
	})
	return n
}

// NewCluster starts a cluster of size nodes, and waits until each node holds its share of the data.
// The nodes serve memcached clients, HTTP and peers on free loopback ports. A test can close a node
// to take it down.
func NewCluster(t testing.TB, size int) []*embed.Node {
	t.Helper()
	if size < 1 {
		t.Fatalf("invalid cluster size %d: must be at least 1", size)
	}
	opts := embed.Options{
		Listen:         anyLoopbackPort,
		HTTP:           anyLoopbackPort,
		Peer:           anyLoopbackPort,
		CacheBytes:     cacheBytes,
		RequestTimeout: requestTimeout,
	}
	nodes := make([]*embed.Node, size)
	for i := range nodes {
		nodes[i] = NewNode(t, &opts)
		opts.Join = []string{nodes[0].PeerAddr()}
	}
	ctx, cancel := context.WithTimeout(t.Context(), clusterTimeout)
	defer cancel()
	for _, n := range nodes {
		for {
			err := checkStable(ctx, n.HTTPAddr(), size)
			if err == nil {
				break
			}
			if wait.Sleep(ctx, pollInterval) != nil {
				t.Fatalf("wait for the Unkai cluster: %v", err)
			}
		}
	}
	return nodes
}

// checkStable returns nil if the node at addr reports that size nodes hold data and no bucket is migrating. All keys
// must also be available, and tolerate the failure of a minority of their replicas.
func checkStable(ctx context.Context, addr string, size int) error {
	list, _, err := adminclient.Client{Address: addr}.Nodes(ctx)
	if err != nil {
		return err
	}
	attached := slices.DeleteFunc(list.Nodes, func(n api.Node) bool { return n.State != "attached" || n.Replicas == 0 })
	minority := (min(size, list.Quorum.N) - 1) / 2 // Of a key's replicas
	if len(attached) < size || list.Migrating > 0 || list.Unavailable > 0 || list.ToleratedFailures < minority {
		return fmt.Errorf("%d of %d nodes are attached, and %d buckets are migrating",
			len(attached), size, list.Migrating)
	}
	return nil
}
