package upgrade

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/e2e/internal/workload"
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/test/testenv"
)

// This version continues with the data directory of each release, and takes turns with the previous one. Nodes are
// killed or shut down. No acknowledged write is lost and no deleted key reappears.
func TestDirectoryOfEarlierRelease(t *testing.T) {
	t.Parallel()
	release.ForEach(t, release.All, func(t *testing.T, old string) {
		s, seed := harness.NewServerConfig(t, "disk"), harness.Seed(t)
		s.Program = old
		p := s.Start(t)
		l := workload.NewPipelines(t, p)
		for round := range 4 {
			l.Graceful = round > 1
			l.RunUntil(t, p, seed+uint64(round), 2000, func() {
				if l.Graceful {
					p.SendSignal(t, syscall.SIGTERM)
				} else {
					p.Kill(t)
				}
			})
			if code := p.AwaitExit(t); l.Graceful && code != 0 {
				t.Fatalf("exit code %d", code)
			}
			if s.Program == "" && release.IsPrevious(old) {
				s.Program = old
			} else {
				s.Program = ""
			}
			p = s.Start(t)
			if l.CheckServer(t, p); t.Failed() {
				t.Fatalf("in round %d, of %q", round, s.Program)
			}
		}
	})
}

// A node keeps its identity, settings and data across upgrades and rollbacks.
func TestNodeOfEarlierRelease(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	release.ForEach(t, release.All, func(t *testing.T, old string) {
		harness.ForEachStore(t, func(t *testing.T, store string) {
			s := harness.NewServerConfig(t, store, "--buckets", "64", "--zone", "rack 7", "--weight", "3", "--auto-replace", "30m", "--n", "5", "--r", "3", "--w", "3")
			s.Program = old
			p := s.Start(t)
			s.Options = nil
			conn := harness.Connect(t, p)
			conn.ExpectReply(t, "set flushed 0 0 1\r\nx\r\nflush_all\r\nset flags 4294967295 0 1\r\nx\r\nset empty 0 0 0\r\n\r\nset expires 1 3000 1\r\ny\r\nset gone 0 0 1\r\nz\r\ndelete gone\r\n"+
				"ms stale 1 T500\r\ns\r\nmd stale I\r\nmg stale\r\nset n 0 0 2\r\n10\r\ndecr n 1\r\n",
				"STORED\nOK\nSTORED\nSTORED\nSTORED\nSTORED\nDELETED\nHD\nHD\nHD X W\nSTORED\n9")
			requests, startTime := []string{"gets flushed flags empty expires gone stale n\r\n", "mg expires t f\r\n", "mg stale t f\r\n"}, time.Now()
			var stored []string
			for _, request := range requests {
				stored = append(stored, conn.MustRequest(t, request))
			}
			before, unique := readIdentity(t, p), writeAndGetUnique(t, conn)
			for _, program := range listUpgradeSteps(old) {
				p.StopGracefully(t)
				s.Program = program
				p = s.Start(t)
				if got := readIdentity(t, p); got != before {
					t.Errorf("%q is\n%s\nand was\n%s", program, got, before)
				}
				conn = harness.Connect(t, p)
				for i, request := range requests {
					if store == "memory" {
						break // The memory store loses its data on restart
					}
					if got := conn.MustRequest(t, request); !harness.IsSameReply(stored[i], got, time.Since(startTime)) {
						t.Errorf("%q: %q returned %q before the restart and %q after it", program, request, stored[i], got)
					}
				}
				next := writeAndGetUnique(t, conn)
				if next <= unique {
					t.Errorf("%q: the unique %d came after %d", program, next, unique)
				}
				unique = next
			}
		})
	})
}

// readIdentity returns the ID and settings of a standalone node, which must never change.
func readIdentity(t *testing.T, p *harness.Process) string {
	t.Helper()
	var list api.NodeList
	m := harness.Member{Process: p}
	if err := m.GetJSON("/v1/nodes", &list); err != nil {
		t.Fatal(err)
	}
	n := list.Nodes[0]
	return fmt.Sprint(list.Cluster, list.Quorum, list.Buckets, list.AutoReplaceSeconds, list.Managers, n.ID, n.Zone, n.Weight, n.State, n.Replicas)
}

// writeAndGetUnique writes a key and returns its CAS unique.
func writeAndGetUnique(t *testing.T, conn *harness.Conn) (unique uint64) {
	t.Helper()
	reply := conn.MustRequest(t, "ms unique 1 c\r\nx\r\n")
	if _, err := fmt.Sscanf(reply, "HD c%d", &unique); err != nil {
		t.Fatalf("%q: %v", reply, err)
	}
	return unique
}

// A cluster is upgraded one node at a time under load, and then rolled back. Buckets migrate while
// versions are mixed. Operations stay linearizable and no data is lost. The upgrade uses graceful
// shutdowns, and the rollback kills the nodes. The full tier adds pooled clients, which need an idle machine.
// It also rolls back gracefully and upgrades again while they run.
func TestRollingUpgrade(t *testing.T) {
	if !testenv.IsThorough() {
		t.Parallel()
	}
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c := startCluster(t, old, 3)
		c.WriteKeys(300)
		stopPool := func() {}
		if testenv.IsThorough() {
			stopPool = workload.StartPooledClients(c).Stop
		}
		c.CheckLinearizable(0, c.Endpoints(), func() {
			restartNode(c, 0, "", syscall.SIGTERM)
			c.AwaitCLIOutput(c.Members[0], "2 of 3 nodes run an earlier release", "upgrade")
			if addsLevel {
				c.ExpectCLI(3, "runs an earlier release", c.Members[0], "upgrade", "finish", "--yes")
			}
			for _, m := range c.Members[:2] { // One of each release
				c.AwaitCLIOutput(m, "a restart is safe", "status", "--restart-safe")
			}
			if testenv.IsThorough() {
				fourth := &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), Program: old}
				c.Members = append(c.Members, fourth)
				c.StartNode(3, c.Members[0].Peer)
				c.AwaitStable(4)
				c.ChangeCluster(c.Members[0], "detach", fourth.Peer, "--yes", "--wait")
				c.Members = c.Members[:3]
				c.AwaitReplicasEqual()
			}
			restartNode(c, 1, "", syscall.SIGTERM)
			restartNode(c, 2, "", syscall.SIGTERM)
		})
		if testenv.IsThorough() {
			c.CheckLinearizable(0, c.Endpoints(), func() {
				for _, program := range []string{old, ""} {
					for i := range c.Members {
						restartNode(c, i, program, syscall.SIGTERM)
					}
				}
			})
		}
		stopPool()
		c.CheckKeys(300)
		c.CheckLinearizable(0, c.Endpoints(), func() {
			for i := range c.Members {
				restartNode(c, i, old, syscall.SIGKILL)
			}
		})
		c.CheckKeys(300)
	})
}

// Nodes of two releases create one cluster, at a level that both support.
func TestBootstrapWithEarlierRelease(t *testing.T) {
	t.Parallel()
	harness.RequireFullTier(t)
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c := &harness.Cluster{T: t}
		oldPeer, newPeer := harness.FreeAddr(t), harness.FreeAddr(t)
		for _, node := range []struct{ program, peer, join string }{
			{old, oldPeer, newPeer}, // A node that does not list itself only votes, so the new node proposes
			{"", newPeer, oldPeer + "," + newPeer},
		} {
			s := harness.NewServerConfig(t, "disk", "--peer", node.peer, "--join", node.join, "--expect", "2")
			s.Program = node.program
			c.Members = append(c.Members, &harness.Member{Process: s.StartAsync(t), Dir: s.Dir, Peer: node.peer, Program: node.program})
		}
		for _, m := range c.Members {
			m.AwaitLog(t, `"msg":"serving"`)
		}
		c.AwaitStable(2)
		c.WriteKeys(10)
		c.SwitchBinary(0, "")
		c.AwaitStable(2)
		c.ChangeCluster(c.Members[0], "upgrade", "finish", "--yes")
		c.CheckKeys(10)
	})
}

// After an upgrade is finished, the earlier release refuses to open the data directory. The cluster
// rejects a new node of that release and logs why.
func TestEarlierReleaseIsRejectedAfterUpgrade(t *testing.T) {
	if !addsLevel {
		t.Skip("this release adds no feature level")
	}
	t.Parallel()
	harness.RequireFullTier(t)
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c, m := startSingleNode(t, old)
		c.WriteKeys(10)
		c.SwitchBinary(0, "")
		c.ChangeCluster(m, "upgrade", "finish", "--yes")
		oldNode := harness.ServerConfig{Program: old, Store: "disk", Dir: filepath.Join(t.TempDir(), "data"), Addr: harness.FreeAddr(t), HTTPAddr: harness.FreeAddr(t), Options: []string{"--join", m.Peer}}
		p := oldNode.StartAsync(t)
		m.AwaitLog(t, "it runs an earlier release, and this cluster can no longer roll back")
		p.Kill(t)
		m.StopGracefully(t)
		oldNode.Dir = m.Dir
		if out := harness.ExpectStartFailure(t, oldNode); !strings.Contains(out, "written by a newer version") {
			t.Error(out)
		}
		c.StartNode(0, "")
		c.CheckKeys(10)
	})
}

// This version can query keys that an earlier release indexed. The previous release can do so after a rollback.
func TestIndexesOfEarlierRelease(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	release.ForEach(t, release.WithExplicitTerms, func(t *testing.T, old string) {
		c, m := startSingleNode(t, old)
		c.ChangeCluster(m, "index", "add", "s:", "user", "--wait")
		put := func(key, value, terms string) {
			t.Helper()
			req, err := http.NewRequest(http.MethodPut, "http://"+m.HTTPAddr+"/v1/keys/"+key, strings.NewReader(value))
			if err != nil {
				t.Fatal(err)
			}
			if terms != "" {
				req.Header.Set("Unkai-Terms", terms)
			}
			r, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			_ = r.Body.Close()
			if r.StatusCode/100 != 2 {
				t.Fatalf("%s is not stored: %s", key, r.Status)
			}
		}
		expectFound := func(want string, terms ...string) {
			t.Helper()
			got := strings.Fields(c.MustRunCLI(m, append([]string{"find", "s:"}, terms...)...))
			if slices.Sort(got); strings.Join(got, " ") != want {
				t.Errorf("%q finds %q by %q, want %q", m.Program, got, terms, want)
			}
		}
		put("s:1", `{"user":"ann"}`, "")
		put("s:2", `{"user":"joe"}`, "")
		put("s:3", "packed", "user=joe")
		for i, program := range listUpgradeSteps(old) {
			c.SwitchBinary(0, program)
			key := fmt.Sprint("s:4", i)
			put(key, `{"user":"bob"}`, "")
			expectFound("s:1", "user=ann")
			expectFound("s:2 s:3", "user=joe")
			expectFound(key, "user=bob")
			put(key, `{"user":"none"}`, "")
			expectFound("", "user=bob")
		}
	})
}

// listUpgradeSteps returns the binaries that follow old: this version, with a rollback if that is possible.
func listUpgradeSteps(old string) []string {
	if release.IsPrevious(old) {
		return []string{"", old, ""}
	}
	return []string{"", ""}
}

// fewBuckets makes joins and repairs cheap.
const fewBuckets = "--buckets=16"

// addsLevel is false for a release that can always be rolled back, because it has no upgrade to finish.
const addsLevel = topology.MinFeatureLevel < topology.MaxFeatureLevel

// startCluster starts a cluster whose nodes run the given binary.
func startCluster(t *testing.T, program string, nodes int, flags ...string) *harness.Cluster {
	t.Helper()
	c := &harness.Cluster{T: t, Flags: append([]string{fewBuckets}, flags...)}
	for i := range nodes {
		c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), Program: program})
		c.StartNode(i, c.Members[0].Peer)
	}
	c.AwaitStable(nodes)
	return c
}

// startSingleNode starts a cluster of one node that runs the given binary.
func startSingleNode(t *testing.T, program string) (*harness.Cluster, *harness.Member) {
	t.Helper()
	c := startCluster(t, program, 1)
	return c, c.Members[0]
}

// restartNode stops node i with a signal and starts it with another binary. It waits until it is
// safe to restart the next node.
func restartNode(c *harness.Cluster, i int, program string, signal syscall.Signal) {
	c.T.Helper()
	m := c.Members[i]
	m.SendSignal(c.T, signal)
	if code := m.AwaitExit(c.T); signal == syscall.SIGTERM && code != 0 {
		c.T.Errorf("node %d exited with code %d", i+1, code)
	}
	m.Program = program
	c.StartNode(i, "")
	harness.Eventually(c.T, "another node may be restarted", func() error {
		for _, m := range c.Members {
			if s := c.AwaitStatus(m); s.FaultTolerance == nil || !s.FaultTolerance.RestartSafe {
				return fmt.Errorf("%+v", s.FaultTolerance)
			}
		}
		return nil
	})
}
