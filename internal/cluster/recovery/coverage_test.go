package recovery

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/peer"
	"unkai/internal/store"
	"unkai/internal/test/peertest"
)

// newCoverage returns the Coverage of node 1. Node stopped does not serve.
func newCoverage(n *testNode, stopped kv.NodeID) *Coverage {
	return &Coverage{
		Participant: n.Participant,
		Remotes:     &replica.Remotes{Network: n.network, Timeout: time.Minute},
		ServingFunc: func(*topology.Topology) func(kv.NodeID) bool {
			return func(id kv.NodeID) bool { return id != stopped }
		},
	}
}

// serveStore gives a peer a store, in which the last bucket may be corrupt.
func (n *testNode) serveStore(id kv.NodeID, isCorrupt bool) {
	engine := newDamagedStore(n.t)
	if isCorrupt {
		engine.corrupt[numBuckets-1] = []string{"key"}
	}
	n.peers[id].records.Serve(engine, numBuckets, 0)
}

// A store is covered if N-W+1 other replicas of each bucket serve and have read their copies.
func TestCoverageNeedsVerifiedReplicas(t *testing.T) {
	for name, c := range map[string]struct {
		w       int
		corrupt []kv.NodeID
		stopped kv.NodeID
		wantErr string
	}{
		"intact":            {w: 2},
		"corrupt":           {w: 2, corrupt: []kv.NodeID{3}, wantErr: "1 of its buckets"},
		"not serving":       {w: 2, stopped: 3, wantErr: "16 of its buckets"},
		"node 2 suffices":   {w: 3, corrupt: []kv.NodeID{3}},
		"node 3 suffices":   {w: 3, corrupt: []kv.NodeID{2}},
		"neither is intact": {w: 3, corrupt: []kv.NodeID{2, 3}, wantErr: "1 of its buckets"},
	} {
		runInBubble(t, name, func(t *testing.T) {
			top := newTopology(t, func(top *topology.Topology) { top.W, top.Namespaces = c.w, nil })
			n := newNode(t, 1, top, state{}).addPeers(2, 3)
			for id := range n.peers {
				n.serveStore(id, slices.Contains(c.corrupt, id))
			}
			checkError(t, newCoverage(n, c.stopped).Check(t.Context(), top), c.wantErr)
		})
	}
}

// A verification holds until its node restarts. A failed one is repeated after a delay.
func TestCoverageRemembersVerifications(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top := newTopology(t)
		n := newNode(t, 1, top, state{}).addPeers(2, 3)
		coverage := newCoverage(n, 0)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		checkError(t, coverage.Check(ctx, top), "context canceled")
		n.serveStore(2, false)
		n.serveStore(3, false)
		must(t, coverage.Check(t.Context(), top))
		n.checkPhase("verifying the other replicas: 0 of 32", "verifying the other replicas: 24 of 32")
		n.serveStore(3, true)
		must(t, coverage.Check(t.Context(), top))
		n.peers[3].link.BootID++
		checkError(t, coverage.Check(t.Context(), top), "1 of its buckets")
		n.serveStore(3, false)
		time.Sleep(reverifyDelay - time.Nanosecond)
		checkError(t, coverage.Check(t.Context(), top), "1 of its buckets")
		time.Sleep(time.Nanosecond)
		must(t, coverage.Check(t.Context(), top))
	})
}

// A handoff succeeds only if another serving replica has stored each always-writable record of this cluster.
func TestHandOff(t *testing.T) {
	top, record := newTopology(t), encodeCausal(causalValue(1, 1, "value"))
	entryOf := func(key string, r store.Record) store.Entry {
		return store.Entry{Hash: top.Space().Hash([]byte(key)), Key: []byte(key), Record: r}
	}
	entries := []store.Entry{
		entryOf("strong", strongValue(1, 1, "value")), {Hash: 1, Key: []byte("e:foreign"), Record: record},
		entryOf("e:own", record),
	}
	const failed = "not handed off yet"
	for name, c := range map[string]struct {
		full        []kv.NodeID
		stopped     kv.NodeID
		isCancelled bool
		wantErr     string
	}{
		"healthy":        {},
		"node 2 is full": {full: []kv.NodeID{2}},
		"node 3 is full": {full: []kv.NodeID{3}},
		"both are full":  {full: []kv.NodeID{2, 3}, wantErr: failed},
		"not serving":    {full: []kv.NodeID{2}, stopped: 3, wantErr: failed},
		"cancelled":      {isCancelled: true, wantErr: failed},
	} {
		runInBubble(t, name, func(t *testing.T) {
			n := newNode(t, 1, top, state{})
			var stored atomic.Int64
			for _, id := range top.NodeIDs() {
				n.network.Nodes[id] = &peertest.Node{Delay: time.Second, Serve: func(r *peer.Request) {
					if id == 1 || !bytes.Contains(r.Body, []byte("e:own")) {
						t.Errorf("node %v has received %q", id, r.Body)
					}
					status := replica.Failed
					if !slices.Contains(c.full, id) {
						status = replica.OK
						stored.Add(1)
					}
					r.Respond(append([]byte{byte(status)}, make([]byte, 13)...)) // No epoch, ballot or flags
				}}
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if c.isCancelled {
				cancel()
			}
			err := newCoverage(n, c.stopped).HandOff(ctx, top, slices.Values(entries))
			checkError(t, err, c.wantErr)
			if (stored.Load() == 1) != (err == nil) {
				t.Errorf("the record was stored %d times", stored.Load())
			}
		})
	}
}
