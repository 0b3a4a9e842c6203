package upgrade

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
	"unkai/e2e/internal/release"
	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
	"unkai/internal/test/testenv"
)

const fullStopKeys = 100

// lastTooOld is the release before the previous one.
var lastTooOld = release.TooOld[len(release.TooOld)-1:]

// A cluster of each release restarts with this version. It has a member that is down, and a chosen change that no
// node has learned. The nodes crash during the upgrade.
func TestFullStopUpgrade(t *testing.T) {
	t.Parallel()
	forEachSaved(t, testenv.ByTier(lastTooOld, release.TooOld), func(t *testing.T, commit string) {
		c := unpackCluster(t, commit, savedArchive(commit))
		joined := choosePendingJoin(t, c.Members[:2])

		survivors := &harness.Cluster{T: t, Members: c.Members[:2], Flags: c.Flags}
		random := harness.NewRand(harness.Seed(t), 0)
		for range 3 {
			launchAll(survivors, "")
			harness.Pause(time.Duration(random.Int64N(int64(time.Second)))) // Selects the moment of the crash
			killAll(survivors)
		}
		launchAll(survivors, "")
		c.expectKeys(survivors.Members...)

		c.StartNode(2, "")
		c.expectKeys(c.Members...)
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

// A full stop from level 9 or lower switches on the rules for other hosts. Clients and gateways without credentials
// learn what to do, and that step restores their access.
func TestFullStopExplainsLostAccess(t *testing.T) {
	t.Parallel()
	const gatewayHost = savedNodes
	network := netns.New(t, savedNodes+1)
	distrusting := func(host int) []string { return []string{"ip", "netns", "exec", network.HostName(host)} }
	var members []*harness.Member
	for host := range savedNodes {
		members = append(members, network.NewMember(t, host))
		members[host].CommandPrefix = distrusting(host)
	}
	c := unpackCluster(t, release.LastTrustingHosts, savedArchive(release.LastTrustingHosts), members...)
	launchAll(c.Cluster, "")
	for _, m := range members {
		m.AwaitLog(t, `"msg":"serving"`)
	}
	harness.Eventually(t, "a client learns what to do", func() error {
		conn, err := net.Dial("tcp", members[0].Addr)
		if err != nil {
			return err
		}
		defer conn.Close()
		_, writeErr := io.WriteString(conn, "delete absent\r\n") // A read only closes the connection
		reply, readErr := bufio.NewReader(conn).ReadString('\n')
		if !strings.Contains(reply, "start this server with --trusted-network") {
			return errors.Join(harness.UnexpectedReply(reply), writeErr, readErr)
		}
		return nil
	})
	members[0].AwaitLog(t, "rejected an anonymous client on another host")
	command := append(distrusting(gatewayHost), harness.BinaryPath(t), "gateway", "--join", members[0].Peer)
	gateway := &harness.Member{Process: harness.StartProcess(t, "gateway", command[0], command[1:]...)}
	gateway.AwaitLog(t, "unkai user admit-hosts "+network.HostIP(gatewayHost))

	killAll(c.Cluster)
	c.Flags = append(c.Flags, "--trusted-network")
	launchAll(c.Cluster, "")
	c.expectKeys(members...)
	gateway.AwaitLog(t, `"msg":"serving"`)
}

// choosePendingJoin makes stopped managers accept the join of a node, as if its proposer had crashed before the commit.
func choosePendingJoin(t *testing.T, managers []*harness.Member) kv.NodeID {
	const joined = kv.NodeID(99)
	var base *topology.Topology
	for _, m := range managers {
		text, err := datadir.File(filepath.Join(m.Dir, "topology")).Load()
		must(t, err)
		stored, err := topology.Decode(text)
		must(t, err)
		if base != nil && stored.Epoch != base.Epoch {
			t.Fatalf("the managers have the epochs %d and %d", base.Epoch, stored.Epoch)
		}
		base = stored
	}
	next, err := base.Join(topology.Node{ID: joined, Weight: 1, ManualAttach: true})
	must(t, err)
	next.RaisedLevel = base.RaisedLevel // The earlier release has proposed it
	must(t, next.Seal())
	ballot := paxos.Ballot{Counter: 1000, Node: base.Nodes[0].ID}
	state := paxos.State{Epoch: next.Epoch, Promised: ballot, Accepted: ballot, Value: next.EncodeDelta(base)}
	vote, err := json.Marshal(state)
	must(t, err)
	for _, m := range managers {
		must(t, datadir.File(filepath.Join(m.Dir, "decree")).Save(vote))
	}
	return joined
}

// This version delivers the hints of each release.
func TestFullStopUpgradeDeliversHints(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	release.ForEach(t, release.WithNamespaces, func(t *testing.T, old string) {
		c := startCluster(t, old, 4, "--r", "1", "--w", "1")
		storeHints(t, c)
		launchAll(c, "")
		awaitHintedKeys(t, c)
	})
}

// The previous release delivers the hints of this version, whose large values are in blob files.
func TestRollbackDeliversHints(t *testing.T) {
	t.Parallel()
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c := startCluster(t, old, 4, "--r", "1", "--w", "1")
		holder := c.Members[3]
		c.SwitchBinary(3, "")
		c.AwaitReady(holder)
		storeHints(t, c)
		c.StartNode(3, "") // Flushes the log of the hints
		harness.Eventually(t, "the hints have a blob file", func() error { return findBlobFile(holder, "hints") })
		holder.Kill(t)
		launchAll(c, old)
		awaitHintedKeys(t, c)
	})
}

// hintedValue is large enough to be split from its record.
var hintedValue = strings.Repeat("v", 2000)

// storeHints kills all four nodes. The last has accepted writes after the others, and holds the only copy of about a
// quarter of those keys as hints.
func storeHints(t *testing.T, c *harness.Cluster) {
	holder := c.Members[3]
	killAll(&harness.Cluster{T: t, Members: c.Members[:3]})
	for k := range fullStopKeys {
		request := fmt.Sprintf("set cart:%d 0 3000 %d\r\n%s\r\n", k, len(hintedValue), hintedValue)
		harness.Eventually(t, "the node accepts a write alone", func() error {
			return expectReply(holder, request, "STORED")
		})
	}
	holder.Kill(t)
}

func awaitHintedKeys(t *testing.T, c *harness.Cluster) {
	c.AwaitStable(4)
	want := fmt.Sprintf("VA %d\n%s", len(hintedValue), hintedValue)
	for k := range fullStopKeys {
		harness.Eventually(t, "the key is delivered", func() error {
			return expectReply(c.Members[0], fmt.Sprintf("mg cart:%d v\r\n", k), want)
		})
	}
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
	harness.RequireFullTier(t)
	t.Parallel()
	release.ForEach(t, lastTooOld, func(t *testing.T, old string) {
		c := startCluster(t, old, 3)
		c.WriteKeys(fullStopKeys)
		upgraded := &harness.Cluster{T: t, Members: c.Members[:2], Flags: c.Flags}
		killAll(upgraded)
		launchAll(upgraded, "")
		for _, m := range upgraded.Members {
			m.AwaitLog(t, "still runs a release that is too old")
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
	t.Parallel()
	firstAndLast := []string{release.TooOld[0], lastTooOld[0]}
	forEachSaved(t, testenv.ByTier(firstAndLast, release.TooOld), func(t *testing.T, commit string) {
		c := unpackCluster(t, commit, savedArchive(commit))
		survivor := &harness.Cluster{T: t, Members: c.Members[:1], Flags: c.Flags}
		launchAll(survivor, "")
		c.Members[0].AwaitLog(t, "cannot raise the feature level")
		c.AwaitExitCode(0, c.Members[0], "recover", "--yes", "--lost", c.Members[1].Peer+","+c.Members[2].Peer)
		c.RunWhenReady(c.Members[0], "recover", "--acknowledge", "--yes")
		c.expectKeys(c.Members[0])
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
