package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/api"
	"unkai/internal/cluster/membership"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

func incarnationOf(t *testing.T, list api.NodeList, n *node.Node) uint32 {
	t.Helper()
	for _, m := range list.Nodes {
		if m.ID == n.ID().String() {
			return uint32(m.Incarnation)
		}
	}
	t.Fatalf("%v is not in the node list: %+v", n.ID(), list.Nodes)
	return 0
}

// A node that lost its store has also lost its Paxos promises. It rejoins as a new incarnation and
// counts toward quorums once it has its buckets again.
func TestNodeWithLostStoreRejoins(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	all, dir := startDiskCluster(t)
	dial(t, all[0]).fillKeys(0, 200)
	stop(t, all[2])
	if err := os.RemoveAll(filepath.Join(dir, "store")); err != nil {
		t.Fatal(err)
	}
	all[2] = startMember(t, node.StoreDisk, dir, all[0].PeerAddr())
	if i := incarnationOf(t, awaitSettled(t, 3, all...), all[2]); i != 2 {
		t.Errorf("incarnation %d", i)
	}
	stop(t, all[1])
	dial(t, all[2]).checkKeys(200)
}

// A node started from an old copy of its data directory or store would serve stale data and break
// later promises. It rejoins as a new incarnation instead.
func TestNodeWithOldCopyRejoins(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for _, part := range []string{".", "store"} {
		t.Run(part, func(t *testing.T) {
			t.Parallel()
			all, dir := startDiskCluster(t)
			dial(t, all[0]).fillKeys(0, 100)
			stop(t, all[2])
			old := filepath.Join(t.TempDir(), "copy")
			if err := os.CopyFS(old, os.DirFS(filepath.Join(dir, part))); err != nil {
				t.Fatal(err)
			}
			all[2] = startMember(t, node.StoreDisk, dir)
			if i := incarnationOf(t, awaitSettled(t, 3, all...), all[2]); i != 1 {
				t.Errorf("after a restart it has incarnation %d", i)
			}
			dial(t, all[0]).fillKeys(50, 200)
			stop(t, all[2])
			if err := os.RemoveAll(filepath.Join(dir, part)); err != nil {
				t.Fatal(err)
			}
			if err := os.CopyFS(filepath.Join(dir, part), os.DirFS(old)); err != nil {
				t.Fatal(err)
			}
			all[2] = startMember(t, node.StoreDisk, dir)
			if i := incarnationOf(t, awaitSettled(t, 3, all...), all[2]); i != 2 {
				t.Errorf("with an old copy it has incarnation %d", i)
			}
			stop(t, all[1])
			dial(t, all[2]).checkKeys(200)
		})
	}
}

// A single node cannot recover a lost store from peers, so it fails to start instead of silently
// starting empty.
func TestSingleNodeRejectsLostStore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startMember(t, node.StoreDisk, dir)
	dial(t, n).fillKeys(0, 10)
	stop(t, n)
	if err := os.RemoveAll(filepath.Join(dir, "store")); err != nil {
		t.Fatal(err)
	}
	c := testConfig(t, node.StoreDisk)
	c.DataDir = dir
	for range 3 { // A failed start must not change the outcome of the next
		if n, err := node.Start(context.Background(), c); err == nil || !strings.Contains(err.Error(), "mount or restore") {
			t.Errorf("%v", err)
			if err == nil {
				stop(t, n)
			}
		}
	}
}

func removeAllButIDFile(t *testing.T, dir string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if entry.Name() == "node" {
			continue
		}
		if err := os.RemoveAll(filepath.Join(dir, entry.Name())); err != nil {
			t.Fatal(err)
		}
	}
}

// A data directory that retains only the node ID is not treated as a new node. The peers' evidence reveals the loss
// too, but only at the levels at which nodes keep histories.
func TestNodeWithOnlyIDFileRejoins(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for _, level := range []int{topology.MinFeatureLevel, topology.MaxFeatureLevel} {
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) {
			t.Parallel()
			all, dir := startDiskClusterAtLevel(t, level)
			dial(t, all[0]).fillKeys(0, 100)
			stop(t, all[2])
			removeAllButIDFile(t, dir)
			all[2] = startMember(t, node.StoreDisk, dir, all[0].PeerAddr())
			if i := incarnationOf(t, awaitSettled(t, 3, all...), all[2]); i < 2 {
				t.Errorf("incarnation %d", i)
			}
			stop(t, all[1])
			dial(t, all[2]).checkKeys(100)
		})
	}
}

// The node also rejoins if its clock was ahead when it last reported to its peers.
func TestEmptiedNodeRejoinsAfterClockWasAhead(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	all := startCluster(t, 2, withDefaults)
	dir := t.TempDir()
	ahead := func(by time.Duration) *node.Node {
		return startWith(t, func(c *node.Config) {
			c.DataDir, c.Store = dir, node.StoreDisk
			c.Now = func() int64 { return time.Now().Add(by).UnixMilli() }
		}, all[0].PeerAddr())
	}
	last := ahead(time.Hour)
	awaitSettled(t, 3, append(all, last)...)
	stop(t, last)
	removeAllButIDFile(t, dir)
	last = ahead(0)
	if i := incarnationOf(t, awaitSettled(t, 3, append(all, last)...), last); i < 2 {
		t.Errorf("incarnation %d", i)
	}
}

// The last member of a cluster starts without waiting for former members.
func TestLastMemberStartsAlone(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dir := t.TempDir()
		first := startMember(t, node.StoreDisk, dir)
		other := startMember(t, node.StoreDisk, t.TempDir(), first.PeerAddr())
		awaitSettled(t, 2, first, other)
		dial(t, first).fillKeys(0, 50)
		req := api.JobRequest{Kind: "detach", Nodes: []string{other.ID().String()}}
		if code, text := post(t, first, "/v1/jobs", req, nil); code != http.StatusConflict || !strings.Contains(text, "keep 1 replica, fewer than the 2 that the write quorum requires") {
			t.Fatalf("%d %s", code, text)
		}
		var j api.Job
		req.Force = true
		if code, text := post(t, first, "/v1/jobs", req, &j); code != http.StatusOK {
			t.Fatalf("%d %s", code, text)
		}
		if done := awaitJobEnd(t, first, j.ID); done.State != api.JobDone {
			t.Fatalf("%+v", done)
		}
		removedAddr := other.PeerAddr()
		stop(t, other)
		stop(t, first)
		first = startMember(t, node.StoreDisk, dir, removedAddr)
		c := dial(t, first)
		c.checkKeys(50)
		c.fillKeys(50, 60)
	})
}

// A node that was removed while it was down fails to start instead of waiting to rejoin.
func TestNodeRemovedWhileDownFailsToStart(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		var cfg node.Config
		down := startWith(t, func(c *node.Config) { cfg = *c; withManualAttach(&cfg); *c = cfg }, all[0].PeerAddr())
		stop(t, down)
		_, j := startJob(t, all[0], "detach", down.ID().String())
		if done := awaitJobEnd(t, all[0], j.ID); done.State != api.JobDone {
			t.Fatalf("%+v", done)
		}
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		if n, err := startNode(ctx, t, cfg); !errors.Is(err, topology.ErrRemoved) {
			t.Errorf("%v, %v", n, err)
		}
	})
}

// A node that reaches no peer at startup may be running on an old copy. Until a peer responds, it
// serves no client and makes no topology change, even if it is the only manager.
func TestNodeIsQuarantinedUntilPeerResponds(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dirs := []string{t.TempDir(), t.TempDir()}
		first := startMember(t, node.StoreDisk, dirs[0])
		other := startMember(t, node.StoreDisk, dirs[1], first.PeerAddr())
		awaitSettled(t, 2, first, other)
		dial(t, first).fillKeys(0, 20)
		peer := other.PeerAddr()
		stop(t, other)
		stop(t, first)
		first = startMember(t, node.StoreDisk, dirs[0], peer)
		if list := fetchNodes(t, first).Nodes; !slices.ContainsFunc(list, func(m api.Node) bool { return strings.Contains(m.Problem, "checking with other nodes") }) {
			t.Errorf("the quarantine is not reported: %+v", list)
		}
		if code, text := mustReadyz(t, first); code != http.StatusServiceUnavailable || !strings.Contains(text, "checking with other nodes") {
			t.Errorf("/readyz: got %d %s, want the quarantine as the reason", code, text)
		}
		if !isRefused(t, first.ClientAddr().String()) {
			t.Error("the node accepts clients")
		}
		var b kv.Batch
		b.Add().Key = []byte("key1")
		if first.Do(&b); b.Results[0].Status != kv.Failed || !strings.HasPrefix(b.Results[0].Err.Error(), "this node is checking") {
			t.Errorf("a read is answered with %+v", b.Results[0])
		}
		if err := first.Flush(0); err == nil || !strings.HasPrefix(err.Error(), "this node is checking") {
			t.Errorf("a flush is answered with %v", err)
		}
		if code, text := post(t, first, "/v1/jobs", api.JobRequest{Kind: "weigh", Nodes: []string{first.ID().String()}, Weight: 2}, nil); code == 200 {
			t.Errorf("a job was started: %s", text)
		}
		other = startMember(t, node.StoreDisk, dirs[1], first.PeerAddr())
		awaitSettled(t, 2, first, other)
		awaitReadyz(t, first.HTTPAddr().String(), http.StatusOK, "ready")
		dial(t, first).checkKeys(20)
		dial(t, other).checkKeys(20)
	})
}

// A node started with --restored keeps running on an old copy, even if it starts first and learns
// only later that its peers remember a newer state.
func TestRestoredNodeStartsBeforePeers(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	dirs := []string{t.TempDir(), t.TempDir()}
	disk := func(i int) func(*node.Config) {
		return func(c *node.Config) { c.DataDir, c.Store, c.Restored = dirs[i], node.StoreDisk, true }
	}
	first := startWith(t, disk(0))
	second := startWith(t, disk(1), first.PeerAddr())
	awaitSettled(t, 2, first, second)
	dial(t, first).fillKeys(0, 100)
	stop(t, first)
	old := filepath.Join(t.TempDir(), "copy")
	if err := os.CopyFS(old, os.DirFS(dirs[0])); err != nil {
		t.Fatal(err)
	}
	first = startMember(t, node.StoreDisk, dirs[0], second.PeerAddr()) // The second node records this start
	awaitSettled(t, 2, first, second)
	stop(t, first)
	stop(t, second)
	dirs[0] = old
	first = startWith(t, disk(0))
	second = startWith(t, disk(1), first.PeerAddr())
	awaitSettled(t, 2, first, second)
	select {
	case <-first.Done():
		t.Fatal("the restored node has stopped")
	default:
	}
	dial(t, first).checkKeys(100)
}

// A delayed request for a new incarnation takes the seat from a node that is serving, or that
// returns with all its data. Acknowledged writes and deletes both survive.
func TestLateNewIncarnationLosesNoWrites(t *testing.T) {
	t.Parallel()
	for _, down := range []bool{false, true} {
		t.Run(fmt.Sprintf("away=%v", down), func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				all, dir := startDiskCluster(t)
				c := dial(t, all[0])
				c.fillKeys(0, 200)
				c.set("key300", "old")
				if down {
					stop(t, all[2])
				}
				id := all[2].ID()
				if err := all[0].ChangeTopology(t.Context(), func(top *topology.Topology) (topology.Topology, error) { return top.StartNewIncarnation(id) }); err != nil {
					t.Fatal(err)
				}
				dial(t, all[1]).fillKeys(200, 300)
				if got := c.roundTrip("delete key300\r\n"); got != "DELETED" {
					t.Fatal(got)
				}
				if down {
					all[2] = startMember(t, node.StoreDisk, dir, all[0].PeerAddr())
				}
				if i := incarnationOf(t, awaitSettled(t, 3, all...), all[2]); i != 2 {
					t.Errorf("incarnation %d", i)
				}
				stop(t, all[1])
				c = dial(t, all[2])
				c.checkKeys(300)
				if got := c.get("key300"); got != "" {
					t.Errorf("the deleted key has reappeared: %q", got)
				}
			})
		})
	}
}

// A node that leaves quarantine with an outdated topology would serve keys that were flushed since.
func TestNodeCatchesUpBeforeItLeavesQuarantine(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		const roundTrip = 50 * time.Millisecond
		var lastConfig node.Config
		c := startZonedClusterAt(t, roundTrip, roundTrip, roundTrip, func(cfg *node.Config) { lastConfig = *cfg })
		stop(t, c.nodes[len(c.nodes)-1])
		stop(t, c.nodes[zoneC])
		if err := c.nodes[zoneA].Flush(0); err != nil {
			t.Fatal(err)
		}
		flushed := c.nodes[zoneA].Topology().FlushEpoch
		c.wan.setCut(zoneC, true)
		last, err := startNode(t.Context(), t, lastConfig)
		if err != nil {
			t.Fatal(err)
		}
		defer stop(t, last)
		c.wan.setCut(zoneC, false)
		for start := time.Now(); ; time.Sleep(roundTrip / 10) {
			b := kv.Batch{Ops: []kv.Op{{Key: []byte("k")}}}
			if synctest.Wait(); last.Topology().FlushEpoch >= flushed {
				break
			}
			if last.Do(&b); !errors.Is(b.Results[0].Err, membership.ErrQuarantined) || time.Since(start) > testTimeout {
				t.Fatalf("after %v, the node lacks the flush and responds with %+v", time.Since(start), b.Results[0])
			}
		}
		awaitReadyz(t, last.HTTPAddr().String(), http.StatusOK, "ready")
	})
}

// A removed node still has evidence about the members, after they have dropped theirs about it.
func TestRemovedNodeMakesNoMemberAnOldCopy(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		var cfg node.Config
		down := startWith(t, func(c *node.Config) { withManualAttach(c); cfg = *c }, all[0].PeerAddr())
		time.Sleep(15 * time.Second)
		stop(t, down)
		_, j := startJob(t, all[0], "detach", down.ID().String())
		awaitJobEnd(t, all[0], j.ID)
		time.Sleep(2 * time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		if _, err := startNode(ctx, t, cfg); !errors.Is(err, topology.ErrRemoved) {
			t.Errorf("the removed node started with %v", err)
		}
		nodes := awaitSettled(t, 3, all...)
		for _, n := range all {
			if i := incarnationOf(t, nodes, n); i != 1 {
				t.Errorf("node %v has incarnation %d", n.ID(), i)
			}
		}
	})
}
