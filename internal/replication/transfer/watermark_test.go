package transfer_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/test/nodetest"
)

// loseWatermarks makes each MsgWatermark of a node fail.
func loseWatermarks(n *nodetest.Node) {
	next := n.Send
	n.Send = func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
		if request[0] == byte(bucketrpc.MsgWatermark) {
			return nil, errors.New("the connection broke")
		}
		return next(ctx, to, request)
	}
}

// Nodes 1 and 2 send records, but no watermark. The next sender finds equal records on the new replica. It must
// still send the watermark, or the new replica would accept a late copy of a deleted value.
func TestEqualRecordsDoNotReplaceWatermark(t *testing.T) {
	withGrowingCluster(t, 100, func(t *testing.T, g *growingCluster) {
		watermark := kv.Watermark{Counter: 7, Seat: 3}
		for _, n := range g.Nodes {
			for b := range kv.Bucket(16) {
				if err := n.Engine.SetWatermark(b, watermark); err != nil {
					t.Fatal(err)
				}
			}
		}
		loseWatermarks(g.Nodes[0])
		loseWatermarks(g.Nodes[1])
		g.StartAttach(t)
		g.RunMigrators(t, time.Minute)
		for i, want := range []int{0, 0, len(g.MigratingBuckets())} {
			if buckets, _ := g.Migrators[i].TransferredBuckets(); len(buckets) != want {
				t.Errorf("node %d has transferred %d buckets, want %d", i+1, len(buckets), want)
			}
		}
		for _, b := range g.MigratingBuckets() {
			if got := g.Nodes[3].Engine.Watermark(b); got != watermark {
				t.Errorf("bucket %d: the new replica has watermark %v, want %v", b, got, watermark)
			}
		}
	})
}
