package upgrade

import (
	"io/fs"
	"maps"
	"os"
	"strings"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/api"
	"unkai/internal/core/topology"
)

// A cluster runs the previous release, but has not finished that upgrade. This version names the missing step, and
// changes nothing until an operator has taken it.
func TestUnfinishedUpgradeIsRefused(t *testing.T) {
	t.Parallel()
	const finish = "run 'unkai upgrade finish'"
	previous := release.Find(t, release.Previous[0])
	c := unpackCluster(t, lastTooOld[0], savedArchive(lastTooOld[0]))
	launchAll(c.Cluster, previous)
	c.AwaitStable(savedNodes)
	upgraded, other := c.Members[0], c.Members[1]
	var before, after api.NodeList
	must(t, other.GetJSON("/v1/nodes", &before))
	if before.FeatureLevel >= topology.MinFeatureLevel {
		t.Skip("the previous release has added no feature level")
	}
	c.AwaitReady(other)
	c.ExpectCLI(3, finish, other, "status", "--restart-safe")

	upgraded.StopGracefully(t)
	files := readDurableFiles(t, upgraded.Dir)
	upgraded.Program = ""
	c.LaunchNode(0, "")
	upgraded.AwaitLog(t, finish)
	c.ExpectRejection(upgraded, finish, "status")
	c.ExpectRejection(upgraded, finish, "upgrade", "finish", "--yes")
	c.ExpectRejection(upgraded, finish, "namespace", "set", "new:", "--max-ttl", "1h", "--yes")
	gateway := harness.StartProcess(t, "gateway", harness.BinaryPath(t),
		"gateway", "--join", other.Peer, "--listen", harness.FreeAddr(t), "--http", "off")
	(&harness.Member{Process: gateway}).AwaitLog(t, finish)
	gateway.Kill(t)
	joining := &harness.Member{Process: harness.NewServerConfig(t, "memory", "--join", other.Peer).StartAsync(t)}
	joining.AwaitLog(t, finish)
	joining.Kill(t)
	c.expectKeys(other)
	upgraded.Kill(t)
	must(t, other.GetJSON("/v1/nodes", &after))
	if after.Epoch != before.Epoch {
		t.Errorf("the epoch has changed from %d to %d", before.Epoch, after.Epoch)
	}
	if now := readDurableFiles(t, upgraded.Dir); !maps.Equal(now, files) {
		maps.DeleteFunc(now, func(name, content string) bool { return files[name] == content })
		t.Errorf("the data directory has changed: %.40q", now)
	}

	// The node can return to the previous release. If it waits instead, it serves once the upgrade is finished.
	upgraded.Program = previous
	c.StartNode(0, "")
	c.expectKeys(upgraded)
	upgraded.StopGracefully(t)
	upgraded.Program = ""
	c.LaunchNode(0, "")
	upgraded.AwaitLog(t, finish)
	c.MustRunCLI(other, "upgrade", "finish", "--yes")
	c.expectKeys(upgraded)
}

// readDurableFiles returns the files of a data directory, except those that every start replaces.
func readDurableFiles(t *testing.T, dir string) map[string]string {
	files, root := map[string]string{}, os.DirFS(dir)
	must(t, fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		isSkipped := name == "book" || name == "login" || strings.Contains(name, "ballast")
		if err != nil || entry.IsDir() || isSkipped {
			return err
		}
		content, err := fs.ReadFile(root, name)
		files[name] = string(content)
		return err
	}))
	return files
}

// A cluster that is too old for a rolling upgrade rolls through the previous release.
func TestRollingUpgradeThroughPreviousRelease(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	c := startCluster(t, release.Find(t, lastTooOld[0]), 3)
	c.WriteKeys(fullStopKeys)
	for _, program := range []string{release.Find(t, release.Previous[0]), ""} {
		for i := range c.Members {
			restartNode(c, i, program, syscall.SIGTERM)
			c.CheckKeys(fullStopKeys)
		}
		c.ChangeCluster(c.Members[0], "upgrade", "finish", "--yes")
	}
	c.CheckKeys(fullStopKeys)
}
