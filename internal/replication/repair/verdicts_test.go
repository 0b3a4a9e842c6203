package repair_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// A verified bucket may purge its tombstones. A replica that gives no usable root must therefore prevent that.
func TestBucketWithoutUsableRootIsNotVerified(t *testing.T) {
	setStatus := func(s bucketrpc.Status) func([]byte) []byte {
		return func(root []byte) []byte { return append([]byte{byte(s)}, root[1:]...) }
	}
	setDepth := func(depth byte) func([]byte) []byte {
		return func(root []byte) []byte { return append([]byte{root[0], depth}, root[2:]...) }
	}
	for name, distort := range map[string]func(root []byte) []byte{
		"intact":      func(root []byte) []byte { return root },
		"other epoch": setStatus(bucketrpc.StatusFenced),
		"no tree":     setStatus(bucketrpc.StatusUnknown),
		"too deep":    setDepth(255),
		"no response": func([]byte) []byte { return nil },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, 16)
			c.RebuildTrees(t)
			leader := c.leader(0)
			send, faulty := leader.Send, c.Topology.Load().Route(0).Members[2]
			leader.Send = func(ctx context.Context, to unkai.NodeID, request []byte) ([]byte, error) {
				response, err := send(ctx, to, request)
				if to == faulty && request[0] == byte(bucketrpc.MsgRoots) {
					response = distort(response) // The first root is that of bucket 0
				}
				return response, err
			}
			leader.ComparePairDigest = func(context.Context, unkai.NodeID, uint64) (bool, error) { return false, nil }
			leader.Pass(t.Context())
			if isVerified := leader.Verified(0) == time.Now().UnixMilli(); isVerified != (name == "intact") {
				t.Errorf("%s: verified is %t", name, isVerified)
			}
		})
	}
}

// unsyncableEngine fails every forced fsync.
type unsyncableEngine struct{ store.Engine }

var errSync = errors.New("fsync failed")

func (e unsyncableEngine) Barrier(w *store.Write) {
	if !w.ForceSync {
		e.Engine.Barrier(w)
		return
	}
	w.Err = errSync
	w.Callback.WriteDone(w)
}

// A leader skips the records that a replica lists, so the replica must not list what a power loss can undo.
func TestReplicaListsOnlyDurableVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16, func(e store.Engine) store.Engine { return unsyncableEngine{e} })
		c.Fill(t, c.Nodes[:2], 50, 1)
		var listings atomic.Int64
		for _, n := range c.Nodes {
			send := n.Send
			n.Send = func(ctx context.Context, to unkai.NodeID, request []byte) ([]byte, error) {
				response, err := send(ctx, to, request)
				if request[0] == byte(bucketrpc.MsgListVersions) {
					listings.Add(1)
					if !errors.Is(err, errSync) {
						t.Errorf("node %v listed its versions without an fsync: %v", to, err)
					}
				}
				return response, err
			}
		}
		for range 3 {
			c.runPass(t)
			time.Sleep(time.Second)
		}
		if listings.Load() == 0 {
			t.Error("no node has requested versions")
		}
	})
}

type statsEngine struct {
	store.Engine
	stats store.Stats
}

func (e statsEngine) Stats() store.Stats { return e.stats }

// A sole replica needs no tree. It scans its store only to find the buckets with corruption.
func TestSoleReplicaScansOnlyDamagedStore(t *testing.T) {
	for _, stats := range []store.Stats{{Items: 1}, {Items: 1, Corrupt: 1}, {Items: 1, MissingFiles: 1}} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, 16, func(e store.Engine) store.Engine { return statsEngine{e, stats} })
			defer c.startRepairers(t)()
			time.Sleep(10 * time.Second)
			if isBuilt := c.Nodes[0].Local.Trees.TreeInfo(0).Built; isBuilt != (stats.Corrupt+stats.MissingFiles > 0) {
				t.Errorf("%+v: scanned is %t", stats, isBuilt)
			}
		})
	}
}
