package upgrade

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai"
	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/api"
	"unkai/internal/core/paxos"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
	"unkai/internal/test/testenv"
)

const fullStopKeys = 100

// A cluster of each release restarts with this version. It has a member that is down, and a chosen change that no
// node has learned. The nodes crash during the upgrade.
func TestFullStopUpgrade(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	// The gate runs the last one, whose level must rise.
	releases := slices.Concat(release.TooOld[len(release.BelowLevel9):], release.BelowLevel9)
	release.ForEach(t, releases, func(t *testing.T, old string) {
		c := startCluster(t, old, 3, "--buckets", "16")
		c.WriteKeys(fullStopKeys)
		killAll(c)
		joined := choosePendingJoin(t, c.Members[:2])

		survivors := &harness.Cluster{T: t, Members: c.Members[:2], Flags: c.Flags}
		random := harness.NewRand(harness.Seed(t), 0)
		for range 3 {
			launchAll(survivors, "")
			harness.Pause(time.Duration(random.Int64N(int64(time.Second)))) // Selects the moment of the crash
			killAll(survivors)
		}
		launchAll(survivors, "")
		survivors.CheckKeys(fullStopKeys)

		c.Members[2].Program = ""
		c.StartNode(2, "")
		c.CheckKeys(fullStopKeys)
		// At the latest, the next change reveals the chosen one.
		c.ChangeCluster(c.Members[0], "namespace", "set", "new:", "--max-ttl", "1h", "--yes")
		for _, m := range c.Members {
			var list api.NodeList
			if err := m.GetJSON("/v1/nodes", &list); err != nil {
				t.Fatal(err)
			}
			hasJoined := slices.ContainsFunc(list.Nodes, func(n api.Node) bool { return n.ID == joined.String() })
			if !hasJoined || list.FeatureLevel != topology.MinFeatureLevel {
				t.Errorf("%s has level %d; it has the chosen change: %t", m.Name, list.FeatureLevel, hasJoined)
			}
		}
	})
}

// An old cluster rolls through the previous release, and never finishes that upgrade. The first node of this version
// then raises the level while the others serve.
func TestRollingUpgradeThroughPreviousRelease(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	release.ForEach(t, release.BelowLevel9[len(release.BelowLevel9)-1:], func(t *testing.T, old string) {
		release.ForEach(t, release.Previous, func(t *testing.T, previous string) {
			c := startCluster(t, old, 3, "--buckets", "16")
			c.WriteKeys(fullStopKeys)
			rollTo := func(program string, wantLevel int) {
				for i := range c.Members {
					c.SwitchBinary(i, program)
					c.AwaitStable(3)
					c.CheckKeys(fullStopKeys)
				}
				var list api.NodeList
				if err := c.Members[0].GetJSON("/v1/nodes", &list); err != nil || list.FeatureLevel != wantLevel {
					t.Fatalf("%q has level %d, want %d (%v)", program, list.FeatureLevel, wantLevel, err)
				}
			}
			rollTo(previous, topology.MinFeatureLevel-1)
			rollTo("", topology.MinFeatureLevel)
			c.ChangeCluster(c.Members[0], "upgrade", "finish", "--yes")
			c.CheckKeys(fullStopKeys)
		})
	})
}

// choosePendingJoin makes stopped managers accept the join of a node, as if its proposer had crashed before the commit.
func choosePendingJoin(t *testing.T, managers []*harness.Member) unkai.NodeID {
	const joined = unkai.NodeID(99)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var base *topology.Topology
	for _, m := range managers {
		text, err := datadir.File(filepath.Join(m.Dir, "topology")).Load()
		must(err)
		stored, err := topology.Decode(text)
		must(err)
		if base != nil && stored.Epoch != base.Epoch {
			t.Fatalf("the managers have the epochs %d and %d", base.Epoch, stored.Epoch)
		}
		base = stored
	}
	next, err := base.Join(topology.Node{ID: joined, Weight: 1, ManualAttach: true})
	must(err)
	next.RaisedLevel = base.RaisedLevel // The earlier release has proposed it
	must(next.Seal())
	ballot := paxos.Ballot{Counter: 1000, Node: base.Nodes[0].ID}
	state := paxos.State{Epoch: next.Epoch, Promised: ballot, Accepted: ballot, Value: next.EncodeDelta(base)}
	vote, err := json.Marshal(state)
	must(err)
	for _, m := range managers {
		must(datadir.File(filepath.Join(m.Dir, "decree")).Save(vote))
	}
	return joined
}

// One node has accepted writes while the others were down. It holds the only copy of some keys as hints.
func TestFullStopUpgradeDeliversHints(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	release.ForEach(t, release.WithNamespaces, func(t *testing.T, old string) {
		c := startCluster(t, old, 4, "--buckets", "16", "--r", "1", "--w", "1")
		holder := c.Members[3]
		killAll(&harness.Cluster{T: t, Members: c.Members[:3]})
		for k := range fullStopKeys {
			harness.Eventually(t, "the node accepts a write alone", func() error {
				return expectReply(holder, fmt.Sprintf("set cart:%d 0 0 1\r\nv\r\n", k), "STORED")
			})
		}
		holder.Kill(t)

		launchAll(c, "")
		c.AwaitStable(4)
		for k := range fullStopKeys {
			harness.Eventually(t, "the key is delivered", func() error {
				return expectReply(c.Members[0], fmt.Sprintf("mg cart:%d\r\n", k), "HD")
			})
		}
	})
}

// expectReply uses a new connection, because a node closes its clients when it loses its quorum.
func expectReply(m *harness.Member, request, want string) error {
	conn, err := harness.Dial(m.Process)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	reply, err := conn.TryRequest(request)
	if err == nil && reply != want {
		return harness.UnexpectedReply(reply)
	}
	return err
}

// An operator tries a rolling upgrade from a release that is too old. The new nodes say what to do, and change nothing
// while an old node runs, so a rollback stays possible.
func TestTooOldReleaseIsRefused(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.TooOld[7:], func(t *testing.T, old string) {
		c := startCluster(t, old, 3, "--buckets", "16")
		c.WriteKeys(fullStopKeys)
		upgraded := &harness.Cluster{T: t, Members: c.Members[:2], Flags: c.Flags}
		killAll(upgraded)
		launchAll(upgraded, "")
		for _, m := range upgraded.Members {
			m.AwaitLog(t, "too old")
			if !strings.Contains(old, release.LastWithoutCounterMarks[0]) { // That release has the current level
				m.AwaitLog(t, "still runs a release that is too old")
			}
			harness.Eventually(t, "the status says what to do", func() error {
				out, _ := c.RunCLI(m, "status") // It exits with an error
				if !strings.Contains(strings.Join(strings.Fields(out), " "), "start this release on all") {
					return harness.UnexpectedReply(out)
				}
				return nil
			})
		}
		killAll(upgraded)
		launchAll(upgraded, old)
		c.AwaitStable(3)
		c.CheckKeys(fullStopKeys)
	})
}

// Only one node of three has survived, so the managers cannot raise the level.
func TestOldClusterWithoutMajorityRecovers(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.BelowLevel9, func(t *testing.T, old string) {
		c := startCluster(t, old, 3, "--buckets", "16")
		c.WriteKeys(fullStopKeys)
		c.RunWhenReady(c.Members[0], "repair")
		killAll(c)
		survivor := &harness.Cluster{T: t, Members: c.Members[:1], Flags: c.Flags}
		launchAll(survivor, "")
		c.Members[0].AwaitLog(t, "cannot raise the feature level")
		c.AwaitExitCode(0, c.Members[0], "recover", "--yes", "--lost", c.Members[1].Peer+","+c.Members[2].Peer)
		survivor.CheckKeys(fullStopKeys)
	})
}

func killAll(c *harness.Cluster) {
	for _, m := range c.Members {
		m.Kill(c.T)
	}
}

func launchAll(c *harness.Cluster, program string) {
	for i, m := range c.Members {
		m.Program = program
		c.LaunchNode(i, "")
	}
}
