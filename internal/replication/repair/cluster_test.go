package repair_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
	"unkai/internal/telemetry/retries"
	"unkai/internal/test/nodetest"
)

// cluster adds repair helpers to nodetest.Cluster.
type cluster struct{ *nodetest.Cluster }

func newCluster(t testing.TB, size, buckets int, wrap ...func(store.Engine) store.Engine) *cluster {
	t.Helper()
	return &cluster{nodetest.New(t, size, buckets, wrap...)}
}

func (c *cluster) runPass(t testing.TB) {
	t.Helper()
	for _, n := range c.Nodes {
		if !n.Unreachable.Load() {
			n.Pass(t.Context())
		}
	}
}

// newLedCluster returns three nodes with 16 buckets. Node 1 leads all buckets, and compares their roots in every pass.
// Its clock is c.Now.
func newLedCluster(t *testing.T, wrap ...func(store.Engine) store.Engine) (c *cluster, leader *nodetest.Node) {
	t.Helper()
	c = newCluster(t, 3, 16, wrap...)
	c.setReplicas(t, 1, 2, 3)
	leader = c.Nodes[0]
	leader.ComparePairDigest = nil
	leader.Now = c.Now.Load
	leader.Log = discardLog
	return c, leader
}

var discardLog = slog.New(slog.DiscardHandler)

// lostSeat belongs to no node.
const lostSeat kv.Seat = 9

// setReplicas gives all buckets the same replicas in a new epoch. Each node's seat equals its ID.
func (c *cluster) setReplicas(t *testing.T, seats ...kv.Seat) {
	t.Helper()
	c.setReplicaSet(t, topology.ReplicaSet{Replicas: seats})
}

func (c *cluster) setReplicaSet(t *testing.T, set topology.ReplicaSet) {
	t.Helper()
	top := *c.Topology.Load()
	top.Epoch++
	top.MaxSeat = lostSeat
	set.Epoch = top.Epoch
	top.ReplicaSets = slices.Repeat([]topology.ReplicaSet{set}, top.Buckets)
	c.SetTopology(t, top)
}

// keysIn returns n keys of a bucket that start with prefix.
func (c *cluster) keysIn(b kv.Bucket, prefix string, n int) (keys []string) {
	space := c.View().Space()
	for i, key := int64(0), []byte(prefix); len(keys) < n; i++ {
		if key = strconv.AppendInt(key[:len(prefix)], i, 10); space.Bucket(space.Hash(key)) == b {
			keys = append(keys, string(key))
		}
	}
	return keys
}

// keyInLeaf returns a key below one leaf of a bucket's tree, in a cluster of 16 buckets with few keys.
func (c *cluster) keyInLeaf(b kv.Bucket, leaf int) string {
	space := c.View().Space()
	for i := 0; ; i++ {
		key := strconv.Itoa(i)
		hash := space.Hash([]byte(key))
		if space.Bucket(hash) == b && int(merkle.NodeIndex(hash, 4, merkle.MinDepth)) == leaf {
			return key
		}
	}
}

// store makes the given nodes accept a value, or a tombstone if the value is empty.
func (c *cluster) store(t *testing.T, key, value string, b kv.Ballot, ids ...kv.NodeID) {
	t.Helper()
	for _, id := range ids {
		if s := c.Accept(t, c.Nodes[id-1], key, value, b); s != replica.OK {
			t.Errorf("node %v did not accept %q: status %d", id, key, s)
		}
	}
}

// has reports whether a node stores the given version of a key.
func (c *cluster) has(t *testing.T, id kv.NodeID, key string, b kv.Ballot) bool {
	t.Helper()
	return c.StoredRecord(t, c.Nodes[id-1], key).Ballot == b
}

// exchange is a completed bucket RPC.
type exchange struct {
	to                kv.NodeID
	kind              bucketrpc.Kind
	request, response []byte
	err               error
}

// bucket returns the bucket of a request, or the first of several.
func (x *exchange) bucket() kv.Bucket { return kv.Bucket(wire.NewReader(x.request[1:]).U16()) }

// intercept calls f after each bucket RPC of a node. f may change the result.
func intercept(n *nodetest.Node, f func(*exchange)) {
	send := n.Send
	n.Send = func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
		x := exchange{to: to, kind: bucketrpc.Kind(request[0]), request: request}
		x.response, x.err = send(ctx, to, request)
		f(&x)
		return x.response, x.err
	}
}

var errInjected = errors.New("injected failure")

// passWithFailure runs a pass, and returns the failure that it has recorded for bucket 0, or nil.
func passWithFailure(ctx context.Context, n *nodetest.Node) error {
	n.Retries = new(retries.Tracker)
	n.Retries.Record(retries.Repair, 0, errors.New("earlier failure")) // Makes the next one persistent
	time.Sleep(retries.PersistsAfter)
	n.Pass(ctx)
	if failures := n.Retries.ListPersistent(); len(failures) > 0 {
		return failures[0].Err
	}
	return nil
}
