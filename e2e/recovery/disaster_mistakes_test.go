package recovery

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
)

var replacedStorePattern = regexp.MustCompile(`'unkai (export --data \S+)'`)

// expectKept reads the files that a node has kept, with the command that its status gives.
func (c disasterCluster) expectKept(m *harness.Member, version string) {
	c.t.Helper()
	status, _ := c.RunCLI(m, "status")
	commands := replacedStorePattern.FindAllStringSubmatch(status, -1)
	// The status has the findings of all nodes.
	commands = slices.DeleteFunc(commands, func(match []string) bool { return !strings.Contains(match[1], m.Dir) })
	if len(commands) == 0 {
		c.t.Fatalf("the status names no kept files:\n%s", status)
	}
	out, err := exec.Command(harness.BinaryPath(c.t), strings.Fields(commands[len(commands)-1][1])...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok &&
		strings.Contains(string(exit.Stderr), "may lack the latest") {
		err = nil // One replica cannot know of later writes
	}
	if n := strings.Count(string(out), `"value":"`+version); err != nil || n != disasterKeys {
		c.t.Fatalf("the kept files have %d keys with the version %q; error %v", n, version, err)
	}
}

// Empty nodes take the addresses of the lost ones before the recovery, as in a StatefulSet.
func TestDisasterReplacementsAlreadyRun(t *testing.T) {
	c := newDisasterCluster(t, 3, "--peer-key", writeDisasterKey(t, "a"))
	lost := c.loseNodes(0, 1)
	for i := range 2 {
		c.launchEmpty(i, "--expect", "3")
	}
	c.Members[0].AwaitLog(t, "cannot join the cluster yet")
	c.runRecover(c.Members[2], lost)
	c.AwaitStable(3)
	c.expectAll(c.Members[0], "old")
}

func writeDisasterKey(t *testing.T, letter string) string {
	path := filepath.Join(t.TempDir(), "peer.key")
	if err := os.WriteFile(path, []byte(strings.Repeat(letter, 64)), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// A node keeps a snapshot that starts beside running peers, and the store of another cluster.
func TestDisasterUnexpectedStoresAreKept(t *testing.T) {
	c := newDisasterCluster(t, 3)
	c.stopNodes(2)
	snapshot := harness.CopyDir(t, c.Members[2].Dir)
	c.StartNode(2, "")
	c.AwaitStable(3)
	c.setAll(c.Members[2], "new")
	c.stopNodes(2)
	c.Members[2].Dir = snapshot
	c.LaunchNode(2, "", "--restored")
	c.AwaitStable(3)
	c.expectKept(c.Members[2], "old")

	other := disasterCluster{&harness.Cluster{T: t, Flags: c.Flags}, t}
	other.GrowTo(1)
	other.setAll(other.Members[0], "other")
	other.stopNodes(0)
	foreign := other.swapStore(0, "")
	c.stopNodes(1)
	c.swapStore(1, harness.CopyDir(t, foreign))
	c.StartNode(1, "")
	c.AwaitStable(3)
	c.expectKept(c.Members[1], "other")

	// A recovery does not merge such a store either.
	lost := c.loseNodes(2)
	c.stopNodes(1)
	c.swapStore(1, foreign)
	c.launchNodes(1)
	c.awaitWaiting(1)
	c.runRecover(c.Members[0], lost)
	c.awaitStatusText(c.Members[1], "DATA LOSS")
	c.expectKept(c.Members[1], "other")
	if n := c.AwaitStatus(c.Members[0]).Store.Items; n != disasterKeys {
		t.Errorf("the intact node has %d keys", n)
	}
}

// The operator recovers without the stores, and later puts one back.
func TestDisasterLateStoreIsKept(t *testing.T) {
	c := newDisasterCluster(t, 3)
	c.stopNodes(0, 1, 2)
	c.moveStores("store", "../away")
	c.launchNodes(0, 1, 2)
	c.awaitWaiting(0, 1, 2)
	c.runRecover(c.Members[0])
	c.AwaitStable(3)
	c.stopNodes(1)
	c.swapStore(1, filepath.Join(c.Members[1].Dir, "../away"))
	c.StartNode(1, "")
	c.expectKept(c.Members[1], "old")
}

func TestDisasterWrongPeerKeyIsNoLoss(t *testing.T) {
	c := newDisasterCluster(t, 3, "--peer-key", writeDisasterKey(t, "a"))
	c.stopNodes(2)
	c.LaunchNode(2, "", "--peer-key", writeDisasterKey(t, "b"))
	c.Members[2].AwaitLog(t, `"msg":"serving"`)
	args := []string{"recover", "--dry-run", "--lost", c.Members[0].Peer + "," + c.Members[1].Peer}
	c.awaitRejection("appears to be running", c.Members[2], args...)
	c.awaitStatusText(c.Members[2], "so it is not lost")
	c.ExpectCLI(0, "may be stale", c.Members[2], append(args, "--force")...)
}

// Each key gets its newest value, whether that is in the backup, on the survivor or written since.
func TestDisasterBackupIsMerged(t *testing.T) {
	c := newDisasterCluster(t, 3)
	survivor, early, late := c.Members[2], t.TempDir(), t.TempDir()
	set := func(m *harness.Member, value string, keys ...string) {
		c.AwaitReady(m)
		client := c.clientOf(m)
		for _, key := range keys {
			c.check(client.Set(&memcache.Item{Key: key, Value: []byte(value)}))
		}
	}
	expect := func(value string, keys ...string) {
		t.Helper()
		for _, key := range keys {
			if got := c.getItem(c.clientOf(survivor), key).Value; string(got) != value {
				t.Fatalf("%s is %q, want %q", key, got, value)
			}
		}
	}
	all := []string{"stale", "cart:stale", "rewritten", "cart:rewritten", "added", "cart:added", "deleted", "cart:deleted"}
	c.RunWhenReady(survivor, "namespace", "set", "cart:", "--r=1", "--w=2", "--yes")
	set(survivor, "first", all[:4]...)
	c.RunWhenReady(survivor, "backup", early)
	c.RunWhenReady(survivor, "backup", late)
	set(survivor, "second", all[:4]...)
	c.RunWhenReady(survivor, "repair")
	c.stopNodes(2)
	c.setAll(c.Members[0], "new")
	set(c.Members[0], "third", all...)
	c.RunWhenReady(c.Members[0], "backup", late)
	lost := c.loseNodes(0, 1)
	c.launchNodes(2)
	c.runRecover(survivor, lost)
	c.expectAll(survivor, "old")
	set(survivor, "fourth", all[2:4]...)
	conn := harness.Connect(t, survivor.Process)
	conn.ExpectReply(t, "touch stale 9000\r\ndelete deleted\r\ndelete cart:deleted\r\n", "TOUCHED\nNOT_FOUND\nNOT_FOUND")

	c.ExpectCLI(1, "use --merge", survivor, "restore", late, "--lost-buckets")
	c.ExpectCLI(0, "stored 0 keys", survivor, "restore", early, "--merge", "--overwrite")
	expect("second", all[:2]...)
	c.ExpectCLI(1, `["cart:stale"]`, survivor, "restore", late, "--merge")
	c.expectAll(survivor, "new")
	expect("third", "stale", "added", "cart:added")
	c.ExpectCLI(1, `["deleted"]`, survivor, "restore", late, "--merge", "--overwrite")
	expect("third", "cart:stale")
	expect("fourth", all[2:4]...)
	conn.ExpectReply(t, "get deleted cart:deleted\r\n", "END")
	c.ExpectCLI(0, "stored 1 key", survivor, "restore", late, "--lost-buckets", "--suspect-buckets", "--prefix", "deleted")
	expect("third", "deleted")
}

func TestDisasterGatewayFollowsSecondRestore(t *testing.T) {
	t.Parallel()
	for _, all := range [][]int{{0}, {0, 1}} {
		t.Run(fmt.Sprint(len(all)), func(t *testing.T) {
			c := newDisasterCluster(t, len(all))
			gateway := c.StartGateway(c.Members[0].Peer)
			var snapshots []string
			for _, m := range c.Members {
				snapshots = append(snapshots, m.Dir)
			}
			for range 2 {
				c.stopNodes(all...)
				for i, m := range c.Members {
					m.Dir = harness.CopyDir(t, snapshots[i])
				}
				c.launchRestored()
				c.expectAll(gateway, "old")
				c.setAll(gateway, "new")
			}
		})
	}
}

// --restored stays in the configuration, and the replicas differ when the whole cluster restarts.
func TestDisasterRestoredIsLeftOver(t *testing.T) {
	c := newDisasterCluster(t, 3)
	restart := func(stop func(...int), version string) int {
		stop(2)
		c.setAll(c.Members[0], version)
		stop(0, 1)
		c.launchRestored()
		c.expectAll(c.Members[2], version)
		s := c.AwaitStatus(c.Members[2])
		if s.DataLoss != nil {
			t.Fatalf("after %q, %d buckets are suspect", version, len(s.DataLoss.Suspect))
		}
		return s.Recoveries
	}
	c.stopNodes(0, 1, 2)
	c.launchRestored()
	before := c.AwaitStatus(c.Members[0]).Recoveries
	if restart(c.stopNodes, "shutdown") != before {
		t.Error("a restart after a graceful shutdown ran a recovery")
	}
	restart(func(indexes ...int) { c.loseNodes(indexes...) }, "crash")
}

// A copy of a running node has a store that is older than its other files.
func TestDisasterSingleNodeFromRunningCopy(t *testing.T) {
	c := newDisasterCluster(t, 1)
	c.stopNodes(0)
	older := harness.CopyDir(t, filepath.Join(c.Members[0].Dir, "store"))
	c.launchNodes(0)
	c.setAll(c.Members[0], "new")
	c.loseNodes(0)
	c.swapStore(0, older)
	c.launchRestored()
	c.expectAll(c.Members[0], "old")
	c.ExpectCLI(0, "no backup was merged", c.Members[0], "recover", "--acknowledge", "--yes")
}
