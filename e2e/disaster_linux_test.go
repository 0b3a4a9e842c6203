package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
)

// A survivor finds out during the recovery that it must copy its store, and lacks the space.
func TestDisasterRunsOutOfSpace(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	start := func(t *testing.T) (*drill, *process) {
		d := newDrill(t)
		d.destroyNodes(0)
		d.fillDisk()
		d.removeManifest(2)
		var command *process
		eventually(t, "the recovery starts", func() error {
			if command == nil || command.HasExited() { // The lost node may have seemed reachable
				command = startProcess(t, "unkai recover", binaryPath(t), "recover", "--yes", "--lost", d.ids[0], "--http", d.members[1].httpAddr)
			}
			if !strings.Contains(d.members[1].output.String(), "suspending this node") {
				return errNotYet
			}
			return nil
		})
		d.awaitStatusText(d.members[1], "unkai recover --cancel")
		return d, command
	}
	t.Run("continue", func(t *testing.T) {
		d, command := start(t)
		d.loseNodes(2)
		d.launchNodes(2)
		d.awaitStatusText(d.members[2], "more free disk space")
		d.freeDisk()
		command.awaitExit(t)
		d.expectAll(d.members[2], "old")
	})
	t.Run("cancel", func(t *testing.T) {
		d, command := start(t)
		d.mustRunCLI(d.members[1], "recover", "--cancel")
		if code := command.awaitExit(t); code != 1 {
			t.Errorf("the cancelled command exited with %d", code)
		}
		d.awaitWaiting(2)
		d.awaitStatusText(d.members[1], "DAMAGED")
		d.awaitRejection("more free disk space", d.members[1], "recover", "--yes", "--lost", d.ids[0])
		d.freeDisk()
		d.launchNodes(0) // It was not fenced
		d.awaitStable(3)
		d.expectAll(d.members[0], "old")
	})
	t.Run("a store is lost during the wait", func(t *testing.T) {
		requireFullTier(t)
		d, _ := start(t)
		d.awaitStatusText(d.members[1], "to read its store")
		d.loseNodes(1)
		d.swapStore(1, "")
		d.launchNodes(1)
		d.freeDisk()
		d.followAdvice()
		d.expectAll(d.members[1], "old")
	})
}

func TestDisasterPartitionIsNoLoss(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	c, network := disasterCluster{&cluster{t: t, flags: []string{"--buckets", "16"}}, t}, newNetwork(t, 3)
	network.startNodes(c.cluster)
	network.setPartition(t, linksBetween([]int{2}, []int{0, 1})...)
	c.awaitStatusText(c.members[2], "2 of 3 nodes are down")
	c.awaitRejection("appears to be running", c.members[2], "recover", "--dry-run", "--lost", c.members[0].peer+","+c.members[1].peer)
	c.awaitStatusText(c.members[2], "so it is not lost")
}

// A corrupt block that only a scan has found is reported, and the plan checks the space for the rebuild.
func TestDisasterCorruptBlockOnSmallDisk(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	d := &drill{disk: mountDisk(t, 256<<20), disasterCluster: disasterCluster{&cluster{t: t}, t}}
	m := &member{dir: filepath.Join(d.disk, "data")}
	d.members = []*member{m}
	d.startNode(0, "")
	d.writeKeys(10_000)
	d.stopNodes(0)
	d.startNode(0, "") // Flushes the WAL
	d.stopNodes(0)
	m.corruptLargestFile(t, ".sst", 100<<10)
	d.fillDisk()
	d.startNode(0, "")
	d.expectCLI(1, "incomplete", m, "export")
	d.expectCLI(4, "unkai recover", m, "status")
	d.awaitRejection("more free disk space", m, "recover", "--dry-run")
	d.freeDisk()
	d.runRecover(m)
	d.expectCLI(0, "acknowledged", m, "recover", "--acknowledge")
	d.expectCLI(0, "stays", m, "export")
}
