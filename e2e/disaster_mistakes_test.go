package e2e

import (
	"errors"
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

// expectCLI runs a command once, and checks its exit code and a phrase in its output.
func (c disasterCluster) expectCLI(code int, phrase string, m *member, args ...string) {
	c.t.Helper()
	out, err := c.runCLI(m, args...)
	got := 0
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		got = exit.ExitCode()
	}
	if got != code || !strings.Contains(strings.Join(strings.Fields(out), " "), phrase) {
		c.t.Fatalf("unkai %v: %v, want code %d and %q:\n%s", args, err, code, phrase, out)
	}
}

// awaitRejection waits until a command exits with code 3 for a given reason. A stalled survivor can
// cause another reason first.
func (c disasterCluster) awaitRejection(reason string, m *member, args ...string) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("unkai %v prints %q", args, reason), func() error {
		if out := c.awaitExitCode(3, m, args...); !strings.Contains(strings.Join(strings.Fields(out), " "), reason) {
			return errors.New(out)
		}
		return nil
	})
}

// awaitStatusText waits until unkai status prints a phrase, with any exit code.
func (c disasterCluster) awaitStatusText(m *member, phrase string) (out string) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("the status contains %q", phrase), func() error {
		if out, _ = c.runCLI(m, "status"); !strings.Contains(out, phrase) {
			return errors.New(out)
		}
		return nil
	})
	return out
}

// launchEmpty starts a new node at the addresses of node i, which must be stopped.
func (c disasterCluster) launchEmpty(i int, flags ...string) {
	var peers []string
	for _, m := range c.members {
		peers = append(peers, m.peer)
	}
	c.members[i].dir = filepath.Join(c.t.TempDir(), "data")
	c.launchNode(i, strings.Join(peers, ","), flags...)
}

func (c disasterCluster) launchRestored() {
	for i := range c.members {
		c.launchNode(i, "", "--restored")
	}
	c.awaitStable(len(c.members))
}

// swapStore replaces the store of a stopped node, and returns where the old one is. from may be empty.
func (c disasterCluster) swapStore(i int, from string) string {
	parent, err := os.MkdirTemp(filepath.Dir(c.members[i].dir), "") // On the same disk
	c.check(err)
	path, old := filepath.Join(c.members[i].dir, "store"), filepath.Join(parent, "old")
	c.check(os.MkdirAll(path, 0o700))
	c.check(os.Rename(path, old))
	if from != "" {
		c.check(os.Rename(from, path))
	}
	return old
}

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

func TestDisasterDuringUpgradeFromEarlierRelease(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	start := func(t *testing.T, old string) disasterCluster {
		c := disasterCluster{&cluster{t: t, flags: []string{"--buckets", "64"}}, t}
		for i := range 3 {
			c.members = append(c.members, &member{dir: filepath.Join(t.TempDir(), "data"), program: old})
			c.startNode(i, c.members[0].peer)
		}
		c.awaitStable(3)
		c.setAll(c.members[0], "old")
		c.runWhenReady(c.members[0], "repair")
		c.switchBinary(2, "")
		return c
	}
	forEachRelease(t, lastLevel4Release, func(t *testing.T, old string) {
		c := start(t, old)
		lost := c.loseNodes(0, 1)
		c.awaitCLIOutput(c.members[2], "does not exit when it returns", "recover", lost, "--dry-run")
		c.runRecover(c.members[2], lost)
		c.expectCLI(0, "releases before 0.4.0 cannot run", c.members[2], "upgrade")
	})
	// Survivors of both releases recover together, and the older one can read the backups.
	forEachRelease(t, releases[5:], func(t *testing.T, old string) {
		c, backup := start(t, old), t.TempDir()
		c.runWhenReady(c.members[2], "backup", backup)
		c.check(exec.Command(old, "restore", backup, "--dry-run").Run())
		lost := c.loseNodes(0)
		c.stopNodes(2)
		c.swapStore(2, "")
		c.launchNodes(2)
		c.awaitWaiting(2)
		c.runRecover(c.members[2], lost)
		c.expectCLI(0, "stored 0 keys", c.members[2], "restore", backup, "--merge")
		c.runWhenReady(c.members[1], "recover", "--acknowledge")
		c.stopNodes(2)
		c.members[2].program = old
		c.launchNodes(2)
		c.expectAll(c.members[2], "old")
	})
}

func TestEarlierReleaseRecognizesNewerBackup(t *testing.T) {
	requireFullTier(t)
	forEachRelease(t, lastLevel6Release, func(t *testing.T, old string) {
		c, backup := disasterCluster{&cluster{t: t, flags: []string{"--buckets", "16"}}, t}, t.TempDir()
		c.growTo(1)
		c.setAll(c.members[0], "old")
		c.runWhenReady(c.members[0], "backup", backup)
		for _, args := range [][]string{{"restore", backup, "--dry-run"}, {"backup", backup, "--http", c.members[0].httpAddr}} {
			out, err := exec.Command(old, args...).CombinedOutput()
			if err == nil || !strings.Contains(string(out), "needs a newer release") {
				t.Errorf("unkai %s: %v:\n%s", args[0], err, out)
			}
		}
		c.awaitExitCode(0, c.members[0], "restore", backup, "--dry-run")
	})
}
