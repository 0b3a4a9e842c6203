package recovery

import (
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/mount"
	"unkai/e2e/internal/netns"
)

// A survivor finds out during the recovery that it must copy its store, and lacks the space.
func TestDisasterRunsOutOfSpace(t *testing.T) {
	t.Parallel()
	start := func(t *testing.T) (*drill, *harness.Process) {
		d := newDrill(t)
		d.destroyNodes(0)
		d.fillDisk()
		d.removeManifest(2)
		var command *harness.Process
		harness.Eventually(t, "the recovery starts", func() error {
			if command == nil || command.HasExited() { // The lost node may have seemed reachable
				command = harness.StartProcess(t, "unkai recover", harness.BinaryPath(t), "recover", "--yes", "--lost", d.ids[0], "--http", d.Members[1].HTTPAddr)
			}
			if !strings.Contains(d.Members[1].Output.String(), "suspending this node") {
				return harness.ErrNotYet
			}
			return nil
		})
		d.awaitStatusText(d.Members[1], "unkai recover --cancel")
		return d, command
	}
	t.Run("continue", func(t *testing.T) {
		d, command := start(t)
		d.loseNodes(2)
		d.launchNodes(2)
		d.awaitStatusText(d.Members[2], "more free disk space")
		d.freeDisk()
		command.AwaitExit(t)
		d.expectAll(d.Members[2], "old")
	})
	t.Run("cancel", func(t *testing.T) {
		d, command := start(t)
		d.MustRunCLI(d.Members[1], "recover", "--cancel")
		if code := command.AwaitExit(t); code != 1 {
			t.Errorf("the cancelled command exited with %d", code)
		}
		d.awaitWaiting(2)
		d.awaitStatusText(d.Members[1], "DAMAGED")
		d.awaitRejection("more free disk space", d.Members[1], "recover", "--yes", "--lost", d.ids[0])
		d.freeDisk()
		d.launchNodes(0) // It was not fenced
		d.AwaitStable(3)
		d.expectAll(d.Members[0], "old")
	})
	t.Run("a store is lost during the wait", func(t *testing.T) {
		harness.RequireFullTier(t)
		d, _ := start(t)
		d.awaitStatusText(d.Members[1], "to read its store")
		d.loseNodes(1)
		d.swapStore(1, "")
		d.launchNodes(1)
		d.freeDisk()
		d.followAdvice()
		d.expectAll(d.Members[1], "old")
	})
}

func TestDisasterPartitionIsNoLoss(t *testing.T) {
	t.Parallel()
	c, network := disasterCluster{&harness.Cluster{T: t, Flags: []string{"--buckets", "16"}}, t}, netns.New(t, 3)
	network.StartNodes(c.Cluster)
	network.SetPartition(t, netns.LinksBetween([]int{2}, []int{0, 1})...)
	c.awaitStatusText(c.Members[2], "2 of 3 nodes are down")
	c.awaitRejection("appears to be running", c.Members[2], "recover", "--dry-run", "--lost", c.Members[0].Peer+","+c.Members[1].Peer)
	c.awaitStatusText(c.Members[2], "so it is not lost")
}

// A corrupt block that only a scan has found is reported, and the plan checks the space for the rebuild.
func TestDisasterCorruptBlockOnSmallDisk(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	d := &drill{disk: mount.Tmpfs(t, 256<<20), disasterCluster: disasterCluster{&harness.Cluster{T: t}, t}}
	m := &harness.Member{Dir: filepath.Join(d.disk, "data")}
	d.Members = []*harness.Member{m}
	d.StartNode(0, "")
	d.WriteKeys(10_000)
	d.stopNodes(0)
	d.StartNode(0, "") // Flushes the WAL
	d.stopNodes(0)
	m.CorruptLargestFile(t, ".sst", 100<<10)
	d.fillDisk()
	d.StartNode(0, "")
	d.ExpectCLI(1, "incomplete", m, "export")
	d.ExpectCLI(4, "unkai recover", m, "status")
	d.awaitRejection("more free disk space", m, "recover", "--dry-run")
	d.freeDisk()
	d.runRecover(m)
	d.ExpectCLI(0, "acknowledged", m, "recover", "--acknowledge", "--yes")
	d.ExpectCLI(0, "stays", m, "export")
}
