package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/internal/test/testenv"
)

var keptStorePattern = regexp.MustCompile(`'unkai (export --data \S+)'`)

// expectKept reads the files that a node has kept, with the command that its status gives.
func (c disasterCluster) expectKept(m *member, version string) {
	c.t.Helper()
	status, _ := c.runCLI(m, "status")
	commands := keptStorePattern.FindAllStringSubmatch(status, -1)
	if len(commands) == 0 {
		c.t.Fatalf("the status names no kept files:\n%s", status)
	}
	out, err := exec.Command(binaryPath(c.t), strings.Fields(commands[len(commands)-1][1])...).Output()
	if n := strings.Count(string(out), `"value":"`+version); err != nil || n != disasterKeys {
		c.t.Fatalf("the kept files have %d keys with the version %q; error %v", n, version, err)
	}
}

// Empty nodes take the addresses of the lost ones before the recovery, as in a StatefulSet.
func TestDisasterReplacementsAlreadyRun(t *testing.T) {
	testenv.SkipIfShort(t)
	c := newDisasterCluster(t, 3, "--peer-key", writeDisasterKey(t, "a"))
	lost := c.loseNodes(0, 1)
	for i := range 2 {
		c.launchEmpty(i, "--expect", "3")
	}
	c.members[0].awaitLog(t, "cannot join the cluster yet")
	c.runRecover(c.members[2], lost)
	c.awaitStable(3)
	c.expectAll(c.members[0], "old")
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
	testenv.SkipIfShort(t)
	c := newDisasterCluster(t, 3)
	c.stopNodes(2)
	snapshot := copyDir(t, c.members[2].dir)
	c.startNode(2, "")
	c.awaitStable(3)
	c.setAll(c.members[2], "new")
	c.stopNodes(2)
	c.members[2].dir = snapshot
	c.launchNode(2, "", "--restored")
	c.awaitStable(3)
	c.expectKept(c.members[2], "old")

	other := disasterCluster{&cluster{t: t, flags: c.flags}, t}
	other.growTo(1)
	other.setAll(other.members[0], "other")
	other.stopNodes(0)
	foreign := other.swapStore(0, "")
	c.stopNodes(1)
	c.swapStore(1, copyDir(t, foreign))
	c.startNode(1, "")
	c.awaitStable(3)
	c.expectKept(c.members[1], "other")

	// A recovery does not merge such a store either.
	lost := c.loseNodes(2)
	c.stopNodes(1)
	c.swapStore(1, foreign)
	c.launchNodes(1)
	c.awaitWaiting(1)
	c.runRecover(c.members[0], lost)
	c.awaitStatusText(c.members[1], "DATA LOSS")
	c.expectKept(c.members[1], "other")
	if n := c.awaitStatus(c.members[0]).Store.Items; n != disasterKeys {
		t.Errorf("the intact node has %d keys", n)
	}
}

// The operator recovers without the stores, and later puts one back.
func TestDisasterLateStoreIsKept(t *testing.T) {
	testenv.SkipIfShort(t)
	c := newDisasterCluster(t, 3)
	c.stopNodes(0, 1, 2)
	c.moveStores("store", "../away")
	c.launchNodes(0, 1, 2)
	c.awaitWaiting(0, 1, 2)
	c.runRecover(c.members[0])
	c.awaitStable(3)
	c.stopNodes(1)
	c.swapStore(1, filepath.Join(c.members[1].dir, "../away"))
	c.startNode(1, "")
	c.expectKept(c.members[1], "old")
}

func TestDisasterWrongPeerKeyIsNoLoss(t *testing.T) {
	testenv.SkipIfShort(t)
	c := newDisasterCluster(t, 3, "--peer-key", writeDisasterKey(t, "a"))
	c.stopNodes(2)
	c.launchNode(2, "", "--peer-key", writeDisasterKey(t, "b"))
	c.members[2].awaitLog(t, `"msg":"serving"`)
	args := []string{"recover", "--dry-run", "--lost", c.members[0].peer + "," + c.members[1].peer}
	c.awaitRejection("appears to be running", c.members[2], args...)
	c.awaitStatusText(c.members[2], "so it is not lost")
	c.expectCLI(0, "may be stale", c.members[2], append(args, "--force")...)
}

// Each key gets its newest value, whether that is in the backup, on the survivor or written since.
func TestDisasterBackupIsMerged(t *testing.T) {
	testenv.SkipIfShort(t)
	c := newDisasterCluster(t, 3)
	survivor, early, late := c.members[2], t.TempDir(), t.TempDir()
	set := func(m *member, value string, keys ...string) {
		c.awaitReady(m)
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
	c.runWhenReady(survivor, "namespace", "set", "cart:", "--r=1", "--w=2", "--yes")
	set(survivor, "first", all[:4]...)
	c.runWhenReady(survivor, "backup", early)
	c.runWhenReady(survivor, "backup", late)
	set(survivor, "second", all[:4]...)
	c.runWhenReady(survivor, "repair")
	c.stopNodes(2)
	c.setAll(c.members[0], "new")
	set(c.members[0], "third", all...)
	c.runWhenReady(c.members[0], "backup", late)
	lost := c.loseNodes(0, 1)
	c.launchNodes(2)
	c.runRecover(survivor, lost)
	c.expectAll(survivor, "old")
	set(survivor, "fourth", all[2:4]...)
	conn := connect(t, survivor.process)
	conn.expectReply(t, "touch stale 9000\r\ndelete deleted\r\ndelete cart:deleted\r\n", "TOUCHED\nNOT_FOUND\nNOT_FOUND")

	c.expectCLI(1, "use --merge", survivor, "restore", late, "--lost-buckets")
	c.expectCLI(0, "stored 0 keys", survivor, "restore", early, "--merge", "--overwrite")
	expect("second", all[:2]...)
	c.expectCLI(1, `["cart:stale"]`, survivor, "restore", late, "--merge")
	c.expectAll(survivor, "new")
	expect("third", "stale", "added", "cart:added")
	c.expectCLI(1, `["deleted"]`, survivor, "restore", late, "--merge", "--overwrite")
	expect("third", "cart:stale")
	expect("fourth", all[2:4]...)
	conn.expectReply(t, "get deleted cart:deleted\r\n", "END")
	c.expectCLI(0, "stored 1 key", survivor, "restore", late, "--lost-buckets", "--suspect-buckets", "--prefix", "deleted")
	expect("third", "deleted")
}

func TestDisasterGatewayFollowsSecondRestore(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for _, all := range [][]int{{0}, {0, 1}} {
		t.Run(fmt.Sprint(len(all)), func(t *testing.T) {
			c := newDisasterCluster(t, len(all))
			gateway := c.startGateway(c.members[0].peer)
			var snapshots []string
			for _, m := range c.members {
				snapshots = append(snapshots, m.dir)
			}
			for range 2 {
				c.stopNodes(all...)
				for i, m := range c.members {
					m.dir = copyDir(t, snapshots[i])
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
	testenv.SkipIfShort(t)
	c := newDisasterCluster(t, 3)
	restart := func(stop func(...int), version string) int {
		stop(2)
		c.setAll(c.members[0], version)
		stop(0, 1)
		c.launchRestored()
		c.expectAll(c.members[2], version)
		s := c.awaitStatus(c.members[2])
		if s.DataLoss != nil {
			t.Fatalf("after %q, %d buckets are suspect", version, len(s.DataLoss.Suspect))
		}
		return s.Recoveries
	}
	c.stopNodes(0, 1, 2)
	c.launchRestored()
	before := c.awaitStatus(c.members[0]).Recoveries
	if restart(c.stopNodes, "shutdown") != before {
		t.Error("a restart after a graceful shutdown ran a recovery")
	}
	restart(func(indexes ...int) { c.loseNodes(indexes...) }, "crash")
}

// A copy of a running node has a store that is older than its other files.
func TestDisasterSingleNodeFromRunningCopy(t *testing.T) {
	testenv.SkipIfShort(t)
	c := newDisasterCluster(t, 1)
	c.stopNodes(0)
	older := copyDir(t, filepath.Join(c.members[0].dir, "store"))
	c.launchNodes(0)
	c.setAll(c.members[0], "new")
	c.loseNodes(0)
	c.swapStore(0, older)
	c.launchRestored()
	c.expectAll(c.members[0], "old")
	c.expectCLI(0, "no backup was merged", c.members[0], "recover", "--acknowledge")
}
