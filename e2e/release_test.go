package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/test/testenv"
)

// An earlier release and this version take turns on one data directory, after kills and after
// graceful shutdowns. No acknowledged write is lost and no deleted key reappears.
func TestDirectoryOfEarlierRelease(t *testing.T) {
	t.Parallel()
	forEachRelease(t, releases, func(t *testing.T, old string) {
		s, seed := newServerConfig(t, "disk"), testSeed(t)
		s.program = old
		p := s.start(t)
		l := newPipelines(t, p)
		for round := range 4 {
			l.graceful = round%4 > 1
			l.runUntil(t, p, seed+uint64(round), 2000, func() {
				if l.graceful {
					p.sendSignal(t, syscall.SIGTERM)
				} else {
					p.kill(t)
				}
			})
			if code := p.awaitExit(t); l.graceful && code != 0 {
				t.Fatalf("exit code %d", code)
			}
			if s.program == "" {
				s.program = old
			} else {
				s.program = ""
			}
			p = s.start(t)
			if l.checkServer(t, p); t.Failed() {
				t.Fatalf("in round %d, of %q", round, s.program)
			}
		}
	})
}

// A node keeps its identity, settings and data across upgrades and rollbacks.
func TestNodeOfEarlierRelease(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	forEachRelease(t, releases, func(t *testing.T, old string) {
		forEachStore(t, func(t *testing.T, store string) {
			s := newServerConfig(t, store, "--buckets", "64", "--zone", "rack 7", "--weight", "3", "--auto-replace", "30m", "--n", "5", "--r", "3", "--w", "3")
			s.program = old
			p := s.start(t)
			s.options = nil
			conn := connect(t, p)
			conn.expectReply(t, "set flushed 0 0 1\r\nx\r\nflush_all\r\nset flags 4294967295 0 1\r\nx\r\nset empty 0 0 0\r\n\r\nset expires 1 3000 1\r\ny\r\nset gone 0 0 1\r\nz\r\ndelete gone\r\n"+
				"ms stale 1 T500\r\ns\r\nmd stale I\r\nmg stale\r\nset n 0 0 2\r\n10\r\ndecr n 1\r\n",
				"STORED\nOK\nSTORED\nSTORED\nSTORED\nSTORED\nDELETED\nHD\nHD\nHD X W\nSTORED\n9")
			requests, startTime := []string{"gets flushed flags empty expires gone stale n\r\n", "mg expires t f\r\n", "mg stale t f\r\n"}, time.Now()
			var stored []string
			for _, request := range requests {
				stored = append(stored, conn.mustRequest(t, request))
			}
			before, unique := readIdentity(t, p), writeAndGetUnique(t, conn)
			for _, program := range []string{"", old, ""} {
				p.stopGracefully(t)
				s.program = program
				p = s.start(t)
				if got := readIdentity(t, p); got != before {
					t.Errorf("%q is\n%s\nand was\n%s", program, got, before)
				}
				conn = connect(t, p)
				for i, request := range requests {
					if store == "memory" {
						break // The memory store loses its data on restart
					}
					if got := conn.mustRequest(t, request); !isSameReply(stored[i], got, time.Since(startTime)) {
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
func readIdentity(t *testing.T, p *process) string {
	t.Helper()
	var list api.NodeList
	m := member{process: p}
	if err := m.getJSON("/v1/nodes", &list); err != nil {
		t.Fatal(err)
	}
	n := list.Nodes[0]
	return fmt.Sprint(list.Cluster, list.Quorum, list.Buckets, list.AutoReplaceSeconds, list.Managers, n.ID, n.Zone, n.Weight, n.State, n.Replicas)
}

// writeAndGetUnique writes a key and returns its CAS unique.
func writeAndGetUnique(t *testing.T, conn *rawConn) (unique uint64) {
	t.Helper()
	reply := conn.mustRequest(t, "ms unique 1 c\r\nx\r\n")
	if _, err := fmt.Sscanf(reply, "HD c%d", &unique); err != nil {
		t.Fatalf("%q: %v", reply, err)
	}
	return unique
}

// A cluster is upgraded one node at a time under load, and then rolled back. Buckets migrate while
// versions are mixed. Operations stay linearizable and no data is lost. The upgrade uses graceful
// shutdowns, and the rollback kills the nodes. The full tier adds pooled clients, which need an idle machine.
func TestRollingUpgrade(t *testing.T) {
	if !testenv.IsThorough() {
		t.Parallel()
	}
	forEachRelease(t, mixedClusterReleases, func(t *testing.T, old string) {
		c := &cluster{t: t}
		add := func() *member {
			m := &member{dir: filepath.Join(t.TempDir(), "data"), program: old}
			c.members = append(c.members, m)
			c.startNode(len(c.members)-1, c.members[0].peer)
			return m
		}
		for range 3 {
			add()
		}
		c.awaitStable(3)
		c.writeKeys(300)
		stopPool := func() {}
		if testenv.IsThorough() {
			stopPool = startUpgradeClients(c)
		}
		c.checkLinearizable(0, c.endpoints(), func() {
			restartNode(c, 0, "", syscall.SIGTERM)
			if hasLowerFeatureLevel(old) {
				out, err := c.runCLI(c.members[0], "upgrade", "finish", "--yes")
				if exit := (*exec.ExitError)(nil); !errors.As(err, &exit) || exit.ExitCode() != 3 {
					t.Errorf("finished too early: %v: %s", err, out)
				}
			}
			if testenv.IsThorough() {
				fourth := add()
				c.awaitStable(4)
				c.changeCluster(c.members[0], "detach", fourth.peer, "--yes", "--wait")
				c.members = c.members[:3]
				c.awaitReplicasEqual()
			}
			restartNode(c, 1, "", syscall.SIGTERM)
			restartNode(c, 2, "", syscall.SIGTERM)
		})
		stopPool()
		c.checkKeys(300)
		c.checkLinearizable(0, c.endpoints(), func() {
			for i := range c.members {
				restartNode(c, i, old, syscall.SIGKILL)
			}
		})
		c.checkKeys(300)
	})
}

// startUpgradeClients starts pooled clients for three graceful restarts. No request may fail, but earlier
// releases leave some in doubt.
func startUpgradeClients(c *cluster) (stop func()) {
	pool := startPooledClients(c, true)
	return func() {
		pool.stop()
		if got, limit := pool.inDoubt.Load(), int64(clientsPerNode*3*len(c.members)); got > limit {
			c.t.Errorf("%d operations were in doubt; want at most %d, one per client and shutdown", got, limit)
		}
	}
}

// Nodes of two releases create one cluster, at a level that both support.
func TestBootstrapWithEarlierRelease(t *testing.T) {
	t.Parallel()
	requireFullTier(t)
	forEachRelease(t, releases[1:], func(t *testing.T, old string) { // The first release lacks --expect
		c := &cluster{t: t}
		oldPeer, newPeer := freeAddr(t), freeAddr(t)
		for _, node := range []struct{ program, peer, join string }{
			{old, oldPeer, newPeer}, // A node that does not list itself only votes, so the new node proposes
			{"", newPeer, oldPeer + "," + newPeer},
		} {
			s := newServerConfig(t, "disk", "--peer", node.peer, "--join", node.join, "--expect", "2")
			s.program = node.program
			c.members = append(c.members, &member{process: s.startAsync(t), dir: s.dir, peer: node.peer, program: node.program})
		}
		for _, m := range c.members {
			m.awaitLog(t, `"msg":"serving"`)
		}
		c.awaitStable(2)
		c.writeKeys(10)
		c.switchBinary(0, "")
		c.awaitStable(2)
		c.changeCluster(c.members[0], "upgrade", "finish", "--yes")
		c.checkKeys(10)
	})
}

// After an upgrade is finished, the earlier release refuses to open the data directory. The cluster
// rejects a new node of that release and logs why.
func TestEarlierReleaseIsRejectedAfterUpgrade(t *testing.T) {
	t.Parallel()
	requireFullTier(t)
	testenv.RequireProgram(t, "curl", "curl")
	forEachRelease(t, releases, func(t *testing.T, old string) {
		if !hasLowerFeatureLevel(old) {
			t.Skip("this version has added no feature level")
		}
		c, m := startSingleNode(t, old)
		c.writeKeys(10)
		c.switchBinary(0, "")
		expectTermsStatus := func(code string) { // Early releases cannot read stored terms
			t.Helper()
			out, err := exec.Command("curl", "-sS", "-o", "/dev/null", "-w", "%{http_code}", "-X", "PUT", "-d", "x", "-H", "Unkai-Terms: a=1", "http://"+m.httpAddr+"/v1/keys/k").CombinedOutput()
			if err != nil || string(out) != code {
				t.Errorf("PUT with index terms: got status %s, want %s: %v", out, code, err)
			}
		}
		if slices.ContainsFunc(releasesWithoutTerms, func(commit string) bool { return strings.Contains(old, commit) }) {
			expectTermsStatus("501")
		}
		c.changeCluster(m, "upgrade", "finish", "--yes")
		expectTermsStatus("204")
		oldNode := serverConfig{program: old, store: "disk", dir: filepath.Join(t.TempDir(), "data"), addr: freeAddr(t), httpAddr: freeAddr(t), options: []string{"--join", m.peer}}
		p := oldNode.startAsync(t)
		m.awaitLog(t, "it runs an earlier release, and this cluster can no longer roll back")
		p.kill(t)
		m.stopGracefully(t)
		oldNode.dir = m.dir
		if out := expectStartFailure(t, oldNode); !strings.Contains(out, "written by a newer version") {
			t.Error(out)
		}
		c.startNode(0, "")
		c.checkKeys(10)
	})
}

// This version can query keys that an earlier release indexed, and vice versa.
func TestIndexesOfEarlierRelease(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	forEachRelease(t, releases[2:], func(t *testing.T, old string) {
		c, m := startSingleNode(t, old)
		c.changeCluster(m, "index", "add", "s:", "user", "--wait")
		put := func(key, value, terms string) {
			t.Helper()
			req, err := http.NewRequest(http.MethodPut, "http://"+m.httpAddr+"/v1/keys/"+key, strings.NewReader(value))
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
			got := strings.Fields(c.mustRunCLI(m, append([]string{"find", "s:"}, terms...)...))
			if slices.Sort(got); strings.Join(got, " ") != want {
				t.Errorf("%q finds %q by %q, want %q", m.program, got, terms, want)
			}
		}
		put("s:1", `{"user":"ann"}`, "")
		put("s:2", `{"user":"joe"}`, "")
		put("s:3", "packed", "user=joe")
		for i, program := range []string{"", old, ""} {
			c.switchBinary(0, program)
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

// startSingleNode starts a cluster of one node that runs the given binary.
func startSingleNode(t *testing.T, program string) (*cluster, *member) {
	t.Helper()
	c := &cluster{t: t, members: []*member{{dir: filepath.Join(t.TempDir(), "data"), program: program}}}
	c.startNode(0, "")
	return c, c.members[0]
}

// restartNode stops node i with a signal and starts it with another binary. It waits until it is
// safe to restart the next node.
func restartNode(c *cluster, i int, program string, signal syscall.Signal) {
	c.t.Helper()
	m := c.members[i]
	m.sendSignal(c.t, signal)
	if code := m.awaitExit(c.t); signal == syscall.SIGTERM && code != 0 {
		c.t.Errorf("node %d exited with code %d", i+1, code)
	}
	m.program = program
	c.startNode(i, "")
	eventually(c.t, "another node may be restarted", func() error {
		for _, m := range c.members {
			if s := c.awaitStatus(m); s.FaultTolerance == nil || !s.FaultTolerance.RestartSafe {
				return fmt.Errorf("%+v", s.FaultTolerance)
			}
		}
		return nil
	})
}
