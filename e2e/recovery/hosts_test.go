package recovery

import (
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
)

// Every process on loopback is admitted. These tests give each node its own host and default settings, so a node
// admits only the members that it knows, and the hosts that its own topology lists.

// hostPool is the network of one test.
type hostPool struct {
	*netns.Network
	used int
}

// hostPools maps each test that has called useSeparateHosts to its *hostPool.
var hostPools sync.Map

// useSeparateHosts gives each further member of the test a new host.
func useSeparateHosts(t *testing.T, hosts int) *hostPool {
	pool := &hostPool{Network: netns.New(t, hosts)}
	hostPools.Store(t, pool)
	return pool
}

// hosts returns nil if the test runs on loopback.
func (c disasterCluster) hosts() *hostPool {
	if pool, ok := hostPools.Load(c.t); ok {
		return pool.(*hostPool)
	}
	return nil
}

func (c disasterCluster) newMember() *harness.Member {
	pool := c.hosts()
	if pool == nil {
		return &harness.Member{Dir: filepath.Join(c.t.TempDir(), "data")}
	}
	pool.used++
	return pool.NewDefaultMember(c.t, pool.used-1)
}

// GrowTo is like that of harness.Cluster. On separate hosts, it admits them before the second node joins.
func (c disasterCluster) GrowTo(n int) {
	c.t.Helper()
	for i := len(c.Members); i < n; i++ {
		if pool := c.hosts(); pool != nil && i == 1 {
			c.RunWhenReady(c.Members[0], "user", "admit-hosts", pool.HostIP(0)+"/24")
		}
		c.Members = append(c.Members, c.newMember())
		c.StartNode(i, c.Members[0].Peer)
	}
	c.AwaitStable(n)
}

// These scenarios have the same outcome as on loopback.
func TestOnSeparateHosts(t *testing.T) {
	t.Parallel()
	for _, scenario := range []struct {
		name    string
		hosts   int
		run     func(*testing.T)
		isCheap bool
	}{
		{"LoneCopyWaitsForItsSeeds", 3, TestLoneCopyWaitsForItsSeeds, true},
		{"OnlyManagerLost", 2, TestDisasterOnlyManagerLost, true},
		{"RecentCopyIsRefilled", 3, TestRecentCopyIsRefilled, false},
		{"RecentCopyKeepsKeysDeleted", 3, TestRecentCopyKeepsKeysDeleted, false},
		{"RestoredCopyJoinsItsRunningCluster", 3, TestRestoredCopyJoinsItsRunningCluster, false},
		{"LateSnapshotKeepsKeysDeleted", 4, TestLateSnapshotKeepsKeysDeleted, false},
		{"RestoredFlagLiftsNoFence", 3, TestRestoredFlagLiftsNoFence, false},
		{"RejectedClonesNeverTakeOver", 5, TestRejectedClonesNeverTakeOver, false},
		{"CrashLoopMakesNoOldCopy", 3, TestCrashLoopMakesNoOldCopy, false},
		{"StoresMissing", 3, TestDisasterStoresMissing, false},
		{"WALTruncated", 3, TestDisasterWALTruncated, false},
		{"MismatchedSnapshots", 3, TestDisasterMismatchedSnapshots, false},
		{"LateStoreIsKept", 3, TestDisasterLateStoreIsKept, false},
		{"BucketsLost", 5, TestDisasterBucketsLost, false},
	} {
		t.Run(scenario.name, func(t *testing.T) {
			if !scenario.isCheap {
				harness.RequireFullTier(t)
			}
			useSeparateHosts(t, scenario.hosts)
			scenario.run(t)
		})
	}
}

// expectPause waits until a lone node has met its cluster, and checks that it then serves nothing and says why.
func (c disasterCluster) expectPause(m *harness.Member) {
	c.t.Helper()
	m.AwaitLog(c.t, `"msg":"serving"`)
	m.AwaitLog(c.t, "expects a member of its cluster at this address")
	out, err := c.RunCLI(m, "status")
	out = strings.Join(strings.Fields(out), " ")
	saysWhy := strings.Contains(out, "may be a second cluster") && strings.Contains(out, "mount its current disk")
	if err == nil || !saysWhy {
		c.t.Fatalf("unkai status: %v: %s", err, out)
	}
	c.expectErrors(m)
	c.ExpectRejection(m, "may be a second cluster", "set", "lock", "mine")
}

// The members' dials first reach the node when it has created its own cluster, which does not admit their hosts.
func TestFirstHostBootsWithoutItsDisk(t *testing.T) {
	hosts := useSeparateHosts(t, 3)
	c := newDisasterCluster(t, 3)
	first, disk := c.Members[0], c.Members[0].Dir
	hosts.SetPartition(t, netns.LinksBetween([]int{0}, []int{1, 2})...)
	first.Kill(t)
	first.Dir = filepath.Join(t.TempDir(), "mount point")
	c.StartNode(0, "")
	hosts.SetPartition(t)
	c.expectPause(first)

	first.Kill(t)
	first.Dir = disk
	c.StartNode(0, "")
	c.expectAll(first, "old")
}

// The members' dials reach the node before it has a cluster, and so before it can tell them from a stranger's.
func TestEmptyDirectoryOnlyPausesForUnknownHosts(t *testing.T) {
	harness.RequireFullTier(t) // It waits for the pause to end
	useSeparateHosts(t, 2)
	c := newDisasterCluster(t, 2)
	first := c.Members[0]
	c.stopNodes(0)
	first.Dir = filepath.Join(t.TempDir(), "mount point")
	c.launchNodes(0)
	first.AwaitLog(t, "expects a member of its cluster at this address")
	if _, err := c.RunCLI(first, "set", "lock", "mine"); err == nil {
		t.Error("the node serves while its cluster dials it")
	}

	c.stopNodes(1)
	c.setAll(first, "own")
}

func TestLoneCopyPausesForUnknownHosts(t *testing.T) {
	harness.RequireFullTier(t)
	useSeparateHosts(t, 3)
	c := growFromOne(t)
	c.launchNodes(0)
	c.expectPause(c.Members[0])
	c.stopNodes(0)
	c.LaunchNode(0, c.Members[1].Peer)
	c.expectRefill(0, "new")
}

func TestRestoredCopyPausesForUnknownHosts(t *testing.T) {
	harness.RequireFullTier(t)
	useSeparateHosts(t, 3)
	c := growFromOne(t)
	c.stopNodes(1, 2)
	c.LaunchNode(0, "", "--restored")
	c.expectAll(c.Members[0], "old")
	c.launchNodes(1, 2)
	c.expectPause(c.Members[0])
	c.expectAll(c.Members[1], "new")
}

// The stranger is a node of another cluster, whose former member had the single node's address.
func TestStrangerOnlyPausesSingleNode(t *testing.T) {
	harness.RequireFullTier(t) // It waits for the pause to end
	hosts := useSeparateHosts(t, 3)
	strangers := newDisasterCluster(t, 2)
	strangers.stopNodes(0, 1)
	single := disasterCluster{&harness.Cluster{T: t, Flags: strangers.Flags}, t}
	single.Members = []*harness.Member{hosts.NewDefaultMember(t, 1)}
	node := single.Members[0]
	single.StartNode(0, "")
	single.setAll(node, "private")
	strangers.launchNodes(0)
	single.expectPause(node)

	single.stopNodes(0) // A restart during the dials must not make the pause permanent
	single.launchNodes(0)
	single.expectPause(node)
	gateway := harness.StartProcess(t, "gateway", "ip", "netns", "exec", hosts.HostName(2), harness.BinaryPath(t),
		"gateway", "--join", node.Peer)
	(&harness.Member{Process: gateway}).AwaitLog(t, "is not an admitted host")

	strangers.stopNodes(0)
	single.expectAll(node, "private")
}
