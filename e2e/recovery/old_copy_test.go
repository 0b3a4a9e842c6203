package recovery

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/internal/core/history"
	"unkai/internal/peer/positions"
	"unkai/internal/store/datadir"
)

const oldCopyLog = `"reason":"the data directory is an older copy"`

// deleteAll deletes the keys through m, and waits until the given nodes have purged the tombstones.
func (c disasterCluster) deleteAll(m *harness.Member, purgers ...*harness.Member) {
	c.AwaitReady(m)
	client := c.clientOf(m)
	for i := range disasterKeys {
		harness.MustSucceed(c.t, "a delete", func() error { return client.Delete(disasterKey(i)) })
	}
	for _, m := range purgers {
		harness.Eventually(c.t, "the tombstones are purged", func() error {
			if s := c.AwaitStatus(m).Store; s == nil || s.Tombstones+s.Items > 0 {
				return fmt.Errorf("the store is %+v", s)
			}
			return nil
		})
	}
}

// expectRefill waits until node i has replaced its data, and checks the keys at all nodes after a repair.
func (c disasterCluster) expectRefill(i int, version string) {
	c.t.Helper()
	c.Members[i].AwaitLog(c.t, oldCopyLog)
	c.AwaitReady(c.Members[i])
	c.AwaitStable(len(c.Members))
	c.RunWhenReady(c.Members[i], "repair")
	for _, m := range c.Members {
		c.expectAll(m, version)
	}
}

// expectExit waits until a node fails with a phrase.
func (c disasterCluster) expectExit(m *harness.Member, phrase string) {
	c.t.Helper()
	code := m.AwaitExit(c.t)
	if out := strings.Join(strings.Fields(m.Output.String()), " "); code == 0 || !strings.Contains(out, phrase) {
		c.t.Fatalf("%s exited with %d, and without %q:\n%s", m.Name, code, phrase, m.Output.Tail())
	}
}

// growFromOne returns a cluster of three with the version "new", and a copy of its first node from when that was the
// only member. The first node is stopped, and has that copy as its directory.
func growFromOne(t *testing.T) disasterCluster {
	c := newDisasterCluster(t, 1)
	c.stopNodes(0)
	lone := harness.CopyDir(t, c.Members[0].Dir)
	c.StartNode(0, "")
	c.GrowTo(3)
	c.setAll(c.Members[1], "new")
	c.stopNodes(0)
	c.Members[0].Dir = lone
	return c
}

// newClone returns a member on a copy of a directory, at another address.
func (c disasterCluster) newClone(original *harness.Member) *harness.Member {
	clone := c.newMember()
	clone.Dir = harness.CopyDir(c.t, original.Dir)
	return clone
}

// A paused process stands for a machine that is cut off, or that is later reverted with its memory.
func TestOldProcessReturnsAfterItsCopyHasRun(t *testing.T) {
	harness.ForEachStore(t, func(t *testing.T, store string) {
		c := disasterCluster{&harness.Cluster{T: t, Flags: []string{"--buckets", "64", "--store", store}}, t}
		c.GrowTo(3)
		c.setAll(c.Members[0], "old")
		original := c.Members[2]
		original.SendSignal(t, syscall.SIGSTOP)
		c.Members[2] = c.newClone(original)
		c.StartNode(2, "")
		c.AwaitStable(3)
		c.setAll(c.Members[0], "new")
		c.stopNodes(2)
		c.Members[2] = original
		original.SendSignal(t, syscall.SIGCONT)
		c.expectRefill(2, "new")
	})
}

// The other nodes crash too, so only their stores have the evidence.
func TestRecentCopyIsRefilled(t *testing.T) {
	c := newDisasterCluster(t, 3)
	third := c.Members[2]
	third.SendSignal(t, syscall.SIGSTOP)
	recent := harness.CopyDir(t, third.Dir)
	third.SendSignal(t, syscall.SIGCONT)
	client := c.clientOf(third)
	for i := range 20 { // The pause may have closed the node's connections
		item := &memcache.Item{Key: fmt.Sprint("later", i)}
		harness.Eventually(t, "a set succeeds", func() error { return client.Set(item) })
	}
	c.loseNodes(0, 1, 2)
	third.Dir = recent
	c.launchNodes(0, 1, 2)
	c.expectRefill(2, "old")
	c.getItem(c.clientOf(third), "later0")
}

func TestRecentCopyKeepsKeysDeleted(t *testing.T) {
	harness.RequireFullTier(t) // It waits for a purge
	c := newDisasterCluster(t, 3)
	third := c.Members[2]
	third.SendSignal(t, syscall.SIGSTOP)
	recent := harness.CopyDir(t, third.Dir)
	third.SendSignal(t, syscall.SIGCONT)
	c.deleteAll(c.Members[0], c.Members...)
	third.Kill(t)
	third.Dir = recent
	c.LaunchNode(2, "", "--restored")
	c.expectRefill(2, "")
}

func TestRestoredCopyJoinsItsRunningCluster(t *testing.T) {
	c := growFromOne(t)
	c.LaunchNode(0, c.Members[1].Peer, "--restored")
	c.expectRefill(0, "new")
}

// The copy cannot know of the other nodes until they return. They must not take its restore for their own.
func TestRestoredCopyYieldsToItsReturningCluster(t *testing.T) {
	c := growFromOne(t)
	c.stopNodes(1, 2)
	c.LaunchNode(0, "", "--restored")
	c.expectAll(c.Members[0], "old")
	c.launchNodes(1, 2)
	c.expectExit(c.Members[0], "its cluster is still running")
	c.expectAll(c.Members[1], "new")
	c.expectAll(c.Members[2], "new")
}

func TestLateSnapshotKeepsKeysDeleted(t *testing.T) {
	harness.RequireFullTier(t) // It waits for a restore without one node, and for a purge
	c := newDisasterCluster(t, 3)
	c.MustRunCLI(c.Members[0], "namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes")
	c.stopNodes(0, 1, 2)
	late := c.Members[2]
	c.LaunchNode(0, "", "--restored")
	c.LaunchNode(1, "", "--restored")
	c.expectAll(c.Members[0], "old")
	c.Members[2] = c.newMember()
	c.Members[2].ManualAttach = true
	c.StartNode(2, c.Members[0].Peer)
	c.RunWhenReady(c.Members[0], "replace", late.Peer, c.Members[2].Peer, "--yes")
	c.deleteAll(c.Members[0], c.Members...)
	c.Members = append(c.Members, late)
	c.LaunchNode(3, "")
	c.Members[0].AwaitLog(t, `"recovery":2`)
	late.AwaitLog(t, "finished a recovery")
	c.RunWhenReady(c.Members[0], "repair")
	c.expectAll(c.Members[0], "")
}

func TestRestoredFlagLiftsNoFence(t *testing.T) {
	c := newDisasterCluster(t, 3)
	c.runRecover(c.Members[2], c.loseNodes(0, 1))
	c.AwaitReady(c.Members[2])
	c.launchNodes(0, 1)
	c.expectExit(c.Members[0], "this node is fenced")
	c.expectExit(c.Members[1], "this node is fenced")
	c.stopNodes(2)
	c.LaunchNode(0, "", "--restored")
	c.LaunchNode(1, "", "--restored")
	c.awaitStatusText(c.Members[0], "is fenced")
	c.expectErrors(c.Members[0])
}

func TestLoneCopyWaitsForItsSeeds(t *testing.T) {
	c := growFromOne(t)
	c.stopNodes(1, 2)
	c.StartNode(0, c.Members[1].Peer)
	c.awaitStatusText(c.Members[0], "start the nodes at")
	c.expectErrors(c.Members[0])
	c.launchNodes(1, 2)
	c.expectRefill(0, "new")
}

func TestLoneCopyIsFoundByItsCluster(t *testing.T) {
	c := growFromOne(t)
	c.launchNodes(0)
	c.expectRefill(0, "new")
}

func TestEmptyDirectoryFoundsNoSecondCluster(t *testing.T) {
	c := newDisasterCluster(t, 3)
	first, disk := c.Members[0], c.Members[0].Dir
	c.stopNodes(0)
	first.Dir = filepath.Join(t.TempDir(), "mount point")
	c.launchNodes(0)
	c.expectExit(first, "a running cluster expects another node")

	c.stopNodes(1, 2) // The evidence outlasts the nodes that have shown it
	c.launchNodes(0)
	c.expectExit(first, "a running cluster expects another node")

	c.check(os.Remove(filepath.Join(first.Dir, "expected")))
	c.StartNode(0, "")
	c.launchNodes(1, 2) // Nodes that return later stop the second cluster too
	c.expectExit(first, "a running cluster expects another node")

	first.Dir = disk
	c.launchNodes(0)
	c.expectAll(first, "old")
}

func TestNodeReturnsFromBorrowedAddress(t *testing.T) {
	c := newDisasterCluster(t, 2)
	c.stopNodes(1)
	single := disasterCluster{&harness.Cluster{T: t, Flags: c.Flags}, t}
	single.GrowTo(1)
	node := single.Members[0]
	single.setAll(node, "own")
	single.stopNodes(0)
	own := node.Peer
	node.Peer = c.Members[1].Peer
	single.launchNodes(0)
	single.expectExit(node, "a running cluster expects another node")

	node.Peer = own
	single.StartNode(0, "")
	single.expectAll(node, "own")
}

func TestRejectedClonesNeverTakeOver(t *testing.T) {
	c := newDisasterCluster(t, 3)
	clones := disasterCluster{&harness.Cluster{T: t, Flags: c.Flags}, t}
	for _, i := range []int{1, 2} {
		c.stopNodes(i)
		clones.Members = append(clones.Members, c.newClone(c.Members[i]))
		c.StartNode(i, "")
	}
	c.AwaitStable(3)
	c.setAll(c.Members[0], "new")
	clones.launchNodes(0, 1)
	for _, clone := range clones.Members {
		harness.Eventually(t, "the status reports the clone", func() error {
			out, _ := c.RunCLI(c.Members[0], "status", "--json")
			if !strings.Contains(out, clone.Peer+" is rejected") {
				return harness.ErrNotYet
			}
			return nil
		})
	}
	for k, clone := range clones.Members {
		c.stopNodes(k + 1)
		harness.Eventually(t, "the clone is accepted, and withdraws", func() error {
			out := clone.Output.String()
			if strings.Contains(out, "older copy") || strings.Contains(out, "is an old copy") {
				t.Fatalf("the clone takes the place of its original:\n%s", clone.Output.Tail())
			}
			if !strings.Contains(out, "this process has withdrawn") {
				return harness.ErrNotYet
			}
			return nil
		})
		clones.awaitStatusText(clone, "duplicate")
		clone.Kill(t)
		clones.launchNodes(k)
		clones.expectExit(clone, "this node is a duplicate")
		c.StartNode(k+1, "")
		c.AwaitReady(c.Members[k+1])
	}
	c.AwaitStable(3)
	c.expectAll(c.Members[2], "new")
}

// bufferFile is a positions.File in memory.
type bufferFile struct{ text []byte }

func (f *bufferFile) Load() ([]byte, error) { return f.text, nil }

func (f *bufferFile) Save(text []byte) error {
	f.text = text
	return nil
}

// addStarts changes the history of a stopped node as a crash loop beside a running peer would.
func (c disasterCluster) addStarts(m *harness.Member, starts int) {
	file := datadir.File(filepath.Join(m.Dir, "history"))
	text, err := file.Load()
	c.check(err)
	buffer := &bufferFile{text}
	const progress = 1 << 40 // Covers whatever the last real run has reported
	for id := range uint32(starts) {
		var tracker positions.Tracker
		c.check(tracker.Load(buffer, 0 /* recovery */, progress))
		link := tracker.NewLink(1)
		c.check(link.Check([]history.Position{link.Position()}))
		c.check(tracker.BeginRun(1, id, progress))
	}
	c.check(file.Save(buffer.text))
}

func TestCrashLoopMakesNoOldCopy(t *testing.T) {
	c := newDisasterCluster(t, 3)
	c.stopNodes(2)
	for i := range 2 { // The two now cite later runs than the third node does
		c.stopNodes(i)
		c.StartNode(i, "")
		c.AwaitReady(c.Members[i])
	}
	c.setAll(c.Members[0], "new")
	c.stopNodes(0, 1)
	for _, m := range c.Members[:2] {
		c.addStarts(m, history.MaxRuns-2)
	}
	c.launchNodes(0, 1, 2)
	harness.Eventually(t, "the third node has connected to both", func() error {
		for _, m := range c.Members {
			if out := m.Output.String(); strings.Contains(out, "older copy") ||
				strings.Contains(out, "is an old copy") {
				t.Fatalf("%s counts as an old copy:\n%s", m.Name, m.Output.Tail())
			}
		}
		if l, err := c.Members[2].ListNodes(); err != nil || l.FaultTolerance < 1 {
			return harness.ErrNotYet
		}
		return nil
	})
	c.expectAll(c.Members[2], "new")
}
