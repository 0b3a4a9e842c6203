package repair_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/sweep"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/testenv"
)

// deleteSteadily deletes keys for at least 30 seconds while all sweepers and repairers run. It returns the
// number of requests of each kind.
func deleteSteadily(t *testing.T) (requests map[bucketrpc.Kind]int64) {
	var counts [256]atomic.Int64
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		c.RebuildTrees(t)
		for _, n := range c.Nodes {
			send := n.Send
			n.Send = func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
				counts[request[0]].Add(1)
				return send(ctx, to, request)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		for _, n := range c.Nodes {
			s := &sweep.Sweeper{
				Replica: n.Local, Schedule: n.Local.Sweeps, CheckPurge: n.CanPurge, PurgeOnPeers: n.PurgeOnPeers, Now: c.Now.Load,
				OnError: func(_ kv.Bucket, err error) { t.Error(err) },
			}
			running.Go(func() { s.Run(ctx) })
			running.Go(func() { n.Run(ctx) })
			time.Sleep(310 * time.Millisecond)
		}
		for i := range testenv.ByTier(600, 2400) {
			key := fmt.Sprint("key", i)
			nodetest.RunOps(c.Nodes[0].Coordinator, setOp(key, "v"))
			nodetest.RunOps(c.Nodes[0].Coordinator, deleteOp(key))
			time.Sleep(50 * time.Millisecond)
		}
		time.Sleep(30 * time.Second)
		c.wantTombstones(t, 0, 0, 0)
		cancel()
		running.Wait()
	})
	requests = map[bucketrpc.Kind]int64{}
	for kind := range counts {
		requests[bucketrpc.Kind(kind)] = counts[kind].Load()
	}
	return requests
}

func TestPurgesStartNoRepairs(t *testing.T) {
	requests := deleteSteadily(t)
	if requests[bucketrpc.MsgPurge] == 0 || requests[bucketrpc.MsgListVersions] != 0 {
		t.Errorf("the replicas must purge together, so that repair lists no records; got the requests %v", requests)
	}
}

// The receiver purges only the very tombstone that was confirmed, and only in that epoch.
func TestPurgeOnPeersSparesOtherRecords(t *testing.T) {
	c := newCluster(t, 3, 16)
	call := c.NewCall("k")
	c.Accept(t, c.Nodes[1], "k", "", 2<<20)
	c.Accept(t, c.Nodes[2], "k", "v", 3<<20)
	purge := func(epoch kv.Epoch, ballot kv.Ballot) {
		c.Nodes[0].PurgeOnPeers(t.Context(), call.Bucket, epoch, []sweep.Tombstone{{Hash: call.Hash, Key: call.Key, Ballot: ballot}})
	}
	purge(call.Epoch-1, 2<<20)
	purge(call.Epoch, 3<<20)
	c.wantTombstones(t, 0, 1, 0)
	purge(call.Epoch, 2<<20)
	c.wantTombstones(t, 0, 0, 0)
	if r := c.StoredRecord(t, c.Nodes[2], "k"); string(r.Item.Value) != "v" {
		t.Errorf("the newer value is now %+v", r)
	}
}
