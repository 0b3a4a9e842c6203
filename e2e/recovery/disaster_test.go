package recovery

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/internal/api"
)

// No node gives up its store after a failed mount on all of them, not even with --restored.
func TestDisasterStoresMissing(t *testing.T) {
	c := newDisasterCluster(t, 3)
	c.stopNodes(0, 1, 2)
	c.moveStores("store", "../away")
	c.launchNodes(0, 1, 2)
	c.awaitWaiting(0, 1, 2)
	c.stopNodes(0, 1, 2)
	for i := range c.Members {
		c.LaunchNode(i, "", "--restored")
	}
	for _, m := range c.Members {
		harness.Eventually(t, "the restore stops", func() error {
			if out, err := c.RunCLI(m, "status", "--json"); !strings.Contains(out, "no snapshot holds 64") {
				return errors.Join(err, errors.New(out))
			}
			return nil
		})
	}
	c.stopNodes(0, 1, 2)
	c.moveStores("../away", "store")
	c.launchNodes(0, 1, 2)
	c.expectAll(c.Members[1], "old")
}

// A clean-up of *.log files deletes no other data, and the operator can accept what is left.
func TestDisasterLogsDeleted(t *testing.T) {
	t.Parallel()
	for _, all := range [][]int{{0}, {0, 1, 2}} {
		t.Run(fmt.Sprint(len(all)), func(t *testing.T) {
			c := newDisasterCluster(t, len(all))
			c.stopNodes(all...)
			c.launchNodes(all...)
			c.AwaitStable(len(all))
			c.stopNodes(all...)
			for _, i := range all {
				c.check(os.Remove(c.newestWAL(i)))
			}
			c.launchNodes(all...)
			c.awaitWaiting(all...)
			if result := c.runRecover(c.Members[0]); len(result.Suspect) != 64 {
				t.Errorf("the result is %+v, want 64 suspect buckets", result)
			}
			c.expectAll(c.Members[0], "old")
		})
	}
}

// A replica that has lost the end of its WAL does not outvote the only other one with those writes.
func TestDisasterWALTruncated(t *testing.T) {
	c := newDisasterCluster(t, 3)
	c.stopNodes(2)
	c.setAll(c.Members[0], "new")
	c.Members[1].Kill(t)
	c.stopNodes(0)
	c.check(os.Truncate(c.newestWAL(1), 1000))
	c.launchNodes(1, 2)
	c.awaitWaiting(1)
	c.expectErrors(c.Members[2])
	c.launchNodes(0)
	c.expectAll(c.Members[2], "new")
	c.AwaitStable(3)
}

// A copy that can reach the original neither writes to it nor stops it, and gets its own identity.
func TestDisasterStagingCopy(t *testing.T) {
	c := newDisasterCluster(t, 3)
	c.stopNodes(0, 1, 2)
	staging := disasterCluster{&harness.Cluster{T: t, Flags: c.Flags}, t}
	for _, m := range c.Members {
		staging.Members = append(staging.Members, &harness.Member{Dir: harness.CopyDir(t, m.Dir), Peer: harness.FreeAddr(t)})
	}
	c.launchNodes(0, 1)
	gateway := c.StartGateway(c.Members[0].Peer)
	for i := range staging.Members {
		staging.LaunchNode(i, staging.Members[0].Peer+","+c.Members[0].Peer, "--restored")
	}
	staging.AwaitStable(3)
	staging.expectAll(staging.Members[2], "old")
	staging.setAll(staging.Members[2], "staging")
	staging.runRecover(staging.Members[1], "--new-identity")
	staging.expectAll(staging.Members[0], "staging")
	c.launchNodes(2)
	c.AwaitStable(3)
	c.expectAll(gateway, "old")
	var original, copied api.NodeList
	c.check(errors.Join(c.Members[0].GetJSON("/v1/nodes", &original), staging.Members[0].GetJSON("/v1/nodes", &copied)))
	if original.Cluster == copied.Cluster {
		t.Errorf("both clusters have the ID %s", copied.Cluster)
	}
}

// The newest snapshot wins, also for keys whose tombstones it has purged, and also if it starts
// after the others have begun to serve.
func TestDisasterMismatchedSnapshots(t *testing.T) {
	harness.RequireFullTier(t) // It waits for a purge. internal/test/integration has the same test in virtual time.
	c := newDisasterCluster(t, 3)
	c.stopNodes(0, 1)
	old := []string{harness.CopyDir(t, c.Members[0].Dir), harness.CopyDir(t, c.Members[1].Dir)}
	c.launchNodes(0, 1)
	c.AwaitStable(3)
	c.setAll(c.Members[2], "new")
	for i := range disasterKeys / 2 {
		c.check(c.clientOf(c.Members[2]).Delete(disasterKey(i)))
	}
	harness.Eventually(t, "the tombstones are purged", func() error {
		if s := c.AwaitStatus(c.Members[2]).Store; s.Tombstones > 0 || s.Items != disasterKeys/2 {
			return fmt.Errorf("%d items, %d tombstones", s.Items, s.Tombstones)
		}
		return nil
	})
	c.stopNodes(0, 1, 2)
	for i, dir := range old {
		c.Members[i].Dir = dir
		c.LaunchNode(i, "", "--restored")
	}
	c.expectAll(c.Members[0], "old")
	c.LaunchNode(2, "", "--restored")
	c.AwaitStable(3)
	if got := c.countVersions(c.Members[0]); got[""] != disasterKeys/2 || got["new"] != disasterKeys/2 {
		t.Errorf("the keys have the versions %v", got)
	}
	if c.AwaitStatus(c.Members[0]).DataLoss == nil {
		t.Error("no bucket is suspect")
	}
}

// The survivor of two nodes has every write, but cannot know that the manager has not replaced it.
func TestDisasterOnlyManagerLost(t *testing.T) {
	c := newDisasterCluster(t, 2)
	if result := c.runRecover(c.Members[1], c.loseNodes(0)); len(result.Suspect) != 64 {
		t.Errorf("the result is %+v, want 64 suspect buckets", result)
	}
	c.expectAll(c.Members[1], "old")
}

func TestDisasterMajorityLost(t *testing.T) {
	c := newDisasterCluster(t, 3)
	survivor, gateway := c.Members[2], c.StartGateway(c.Members[0].Peer)
	c.expectAll(gateway, "old")
	before := c.getItem(c.clientOf(gateway), disasterKey(0))
	c.AwaitExitCode(3, survivor, "recover", "--yes", "--lost", c.Members[0].Peer)
	lost := c.loseNodes(0, 1)
	c.AwaitExitCode(3, survivor, "recover", "--yes", "--lost", c.Members[0].Peer)
	if result := c.runRecover(survivor, lost); len(result.Suspect) != 64 {
		t.Errorf("the result is %+v, want 64 suspect buckets", result)
	}
	if c.runRecover(survivor, lost).Needed {
		t.Error("a repeated command started another recovery")
	}
	c.expectAll(gateway, "old")
	client := c.clientOf(gateway)
	if err := c.compareAndSwap(client, before); !errors.Is(err, memcache.ErrCASConflict) {
		t.Errorf("a CAS unique from before the recovery got %v", err)
	}
	c.check(c.compareAndSwap(client, c.getItem(client, disasterKey(0))))

	c.launchNodes(0, 1)
	for _, m := range c.Members[:2] {
		if code := m.AwaitExit(t); code != 6 || !strings.Contains(m.Output.String(), "is fenced") {
			t.Errorf("a lost node exited with %d", code)
		}
	}
	if out := c.RunWhenReady(survivor, "keys", "--suspect"); strings.Count(out, "key") < disasterKeys {
		t.Errorf("the suspect keys are %q", out)
	}
	c.RunWhenReady(survivor, "recover", "--acknowledge", "--yes")
	if loss := c.AwaitStatus(survivor).DataLoss; loss != nil {
		t.Errorf("after the acknowledgment, the status has %+v", loss)
	}
	c.Members = c.Members[2:]
	c.GrowTo(3)
	c.expectAll(c.Members[2], "old")
}

// A backup fills the buckets that have lost all replicas, and changes no other key.
func TestDisasterBucketsLost(t *testing.T) {
	c := newDisasterCluster(t, 5)
	survivor, backup := c.Members[4], t.TempDir()
	c.RunWhenReady(survivor, "backup", backup)
	c.setAll(survivor, "new")
	c.RunWhenReady(survivor, "repair")
	result := c.runRecover(survivor, c.loseNodes(0, 1, 2, 3))
	got := c.countVersions(survivor)
	if len(result.Lost) == 0 || got[""] == 0 || got[""]+got["new"] != disasterKeys {
		t.Fatalf("%d buckets are lost, and the keys have the versions %v", len(result.Lost), got)
	}
	c.RunWhenReady(survivor, "restore", backup, "--lost-buckets")
	if filled := c.countVersions(survivor); filled["old"] != got[""] || filled["new"] != got["new"] {
		t.Errorf("the restore changed the versions from %v to %v", got, filled)
	}
}

// A recovery requires the operate permission, also on a node that does not serve, and is audited.
func TestDisasterWithUsersAndTLS(t *testing.T) {
	dir := harness.CreateCertificates(t)
	path := func(name string) string { return filepath.Join(dir, name) }
	c := newDisasterCluster(t, 3, "--tls-cert", path("node.crt"), "--tls-key", path("node.key"), "--tls-ca", path("ca.crt"), "--tls-optional", "listen,http")
	m := c.Members[0]
	c.check(os.WriteFile(path("password"), []byte("word\n"), 0o600))
	for user, can := range map[string]string{"ops": "operate", "app": "read"} {
		c.check(os.WriteFile(path(user), []byte(user+":word\n"), 0o600))
		c.RunWhenReady(m, "user", "add", user, "--can", can, "--password-file", path("password"))
	}
	c.RunWhenReady(m, "user", "require", "--yes")
	lost := c.loseNodes(2)
	c.stopNodes(0)
	c.check(os.Remove(c.newestWAL(0)))
	c.launchNodes(0)
	m.AwaitLog(t, "keeps its damaged store")
	for want, login := range map[string][]string{"authentication": nil, "403": {"--login", path("app")}} {
		if out, err := c.RunCLI(m, append([]string{"recover", "--yes", lost}, login...)...); err == nil || !strings.Contains(out, want) {
			t.Fatalf("got %v, want %q: %s", err, want, out)
		}
	}
	c.runRecover(m, lost, "--tls-ca", path("ca.crt"), "--login", path("ops"))
	m.AwaitLog(t, `"action":"recover"`)
	harness.Eventually(t, "the node is ready", func() error { return m.GetJSON("/readyz", nil) })
	if out := c.MustRunCLI(m, "get", disasterKey(0), "--login", path("app")); !strings.HasPrefix(out, "old") {
		t.Errorf("the key is %.20q", out)
	}
}

// The only survivor of a disaster was down during a delete and a flush.
func TestClearedKeysDoNotReturn(t *testing.T) {
	t.Parallel()
	c := disasterCluster{harness.NewCacheCluster(t, 3), t}
	first, last := c.Members[0], c.Members[2]
	c.ChangeCluster(first, "namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes")
	c.StoreKeys(last, "cache:1 cart:1 cart:2 session:1 user:1")
	last.Kill(t)
	c.awaitStatusText(first, "1 of 3 nodes")
	c.ExpectCLI(2, "warning: unreachable or lagging nodes", first, "delete", "--prefix", "cart:")
	if out := c.MustRunCLI(first, "delete", "--prefix", "cart:", "--yes", "--json"); !strings.Contains(out, `"unreachable"`) {
		t.Errorf("no warning in the result: %s", out)
	}
	first.AwaitLog(t, " unreachable=")
	c.MustRunCLI(first, "delete", "--prefix", "user:", "--yes")
	harness.Connect(t, first.Process).ExpectServed(t, "flush_all\r\n", "OK")
	c.StartNode(2, "")
	c.AwaitReady(last)
	harness.Connect(t, last.Process).ExpectServed(t, "get cache:1 user:1\r\n", "END")
	harness.Connect(t, last.Process).ExpectServed(t, "get cart:1 cart:2\r\n", "END")
	c.RunWhenReady(first, "repair")
	c.runRecover(last, c.loseNodes(0, 1))
	c.AwaitReady(last)
	c.ExpectListing(last, "session:1")
}
