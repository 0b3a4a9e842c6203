package limits

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/client"
	"unkai/e2e/internal/cgroup"
	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/mount"
	"unkai/internal/api"
	"unkai/internal/base/wait"
)

// requestLog records the requests that have failed.
type requestLog struct {
	mu     sync.Mutex
	failed map[time.Time]error // By their start
	stop   func()
}

// startMixedLoad has 16 clients send gets and 20 % sets to the members in turn. Four more share a Go client.
func startMixedLoad(t testing.TB, members ...*harness.Member) *requestLog {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	l := &requestLog{failed: map[time.Time]error{}, stop: func() { cancel(); running.Wait() }}
	goClient, err := client.Dial(ctx, []string{members[0].Addr}, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = goClient.Close() })
	for i := range 20 {
		plain := memcache.New(members[i%len(members)].Addr)
		plain.Timeout = harness.WaitTimeout
		running.Go(func() {
			for wait.Sleep(ctx, 2*time.Millisecond) == nil {
				var err error
				start, key := time.Now(), fmt.Sprint("mixed", rand.IntN(5000))
				switch isSet := rand.IntN(5) == 0; {
				case i >= 16 && isSet:
					err = goClient.Set(t.Context(), client.Item{Key: key, Value: []byte(key)})
				case i >= 16:
					_, err = goClient.Get(t.Context(), key)
				case isSet:
					err = plain.Set(&memcache.Item{Key: key, Value: []byte(key)})
				default:
					_, err = plain.Get(key)
				}
				if err != nil && !errors.Is(err, memcache.ErrCacheMiss) && !errors.Is(err, client.ErrNotFound) {
					l.mu.Lock()
					l.failed[start] = fmt.Errorf("client %d failed in %v: %w", i, time.Since(start), err)
					l.mu.Unlock()
				}
			}
		})
	}
	return l
}

func (l *requestLog) expectNoFailureSince(t testing.TB, since time.Time) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	for start, err := range l.failed {
		if start.After(since) {
			t.Errorf("after %v: %v", start.Sub(since), err)
			return
		}
	}
}

func awaitSlowNode(c *harness.Cluster, observer *harness.Member, cause string, mustStall bool) (ft *api.FaultTolerance) {
	c.T.Helper()
	harness.Eventually(c.T, "a slow "+cause+" is reported", func() error {
		var s api.Status
		if err := observer.GetJSON("/v1/status", &s); err != nil {
			return err
		}
		if ft = s.FaultTolerance; len(ft.Slow) != 1 || ft.Slow[0].Cause != cause || mustStall && !ft.Slow[0].Stalled {
			return fmt.Errorf("the slow nodes are %+v", ft.Slow)
		}
		return nil
	})
	return ft
}

// The node that serves all clients waits for its own work, which is no fault.
func TestBusyNodeIsNotSlow(t *testing.T) {
	harness.RequireIdleMachine(t)
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	for _, load := range []string{"--connections 800 --reads 50", "--connections 16 --pipeline 500 --reads 0"} {
		c.RunWhenReady(c.Members[0], strings.Fields("bench --yes --keep --preload=false --duration 15s "+load)...)
	}
	c.ExpectNoSlowWarning()
}

// All nodes serve their clients while one disk hangs. After a topology change, the node with that disk stops
// serving, because it cannot save the topology. The operator can see and replace that node.
func TestHungDisk(t *testing.T) {
	harness.RequireFullTier(t)
	disk := mount.Freezable(t)
	c := &harness.Cluster{T: t, UseDefaultTimeout: true, Members: []*harness.Member{{Dir: filepath.Join(disk, "data")}}}
	c.StartNode(0, "")
	c.GrowTo(3)
	hung, healthy := c.Members[0], c.Members[1]
	clients := append(slices.Clone(c.Members), c.StartGateway(healthy.Peer))
	load := startMixedLoad(t, clients...)
	defer load.stop()
	c.WriteKeys(200)
	harness.MustRunProgram(t, "fsfreeze", "--freeze", disk)
	defer harness.MustRunProgram(t, "fsfreeze", "--unfreeze", disk)
	noticedAt := time.Now().Add(time.Second)
	c.CheckLinearizable(0, c.Endpoints(), func() {
		for _, m := range c.Members {
			if ft := awaitSlowNode(c, m, "disk", true); ft.RestartSafe {
				t.Errorf("%s calls a restart safe", m.Name)
			}
		}
	})
	// A write that races with a flush is in doubt while one replica does not respond.
	harness.Pause(3 * time.Second)
	load.stop()
	load.expectNoFailureSince(t, noticedAt)
	if _, text := hung.HTTPGet(t, "/metrics"); !strings.Contains(text, `unkai_node_slow{cause="disk"`) {
		t.Error("the metrics do not name the slow disk")
	}
	for _, m := range clients {
		harness.Connect(t, m.Process).ExpectReply(t, "flush_all\r\nget stays1\r\n", "OK\nEND")
	}
	load = startMixedLoad(t, clients[1:]...)
	defer load.stop()
	(&harness.Cluster{T: t, Members: c.Members[1:]}).WriteKeys(200)
	harness.Pause(10 * time.Second) // The node tries to save its address book
	if code, text := hung.HTTPGet(t, "/readyz"); code != http.StatusServiceUnavailable || !strings.Contains(text, "disk") {
		t.Errorf("/readyz: %d %s", code, text)
	}
	if _, text := hung.HTTPGet(t, "/metrics"); !strings.Contains(text, `unkai_node_impaired{effect="down"`) {
		t.Error("the metrics do not report that the node is down")
	}
	if hung.CheckServing() == nil {
		t.Error("the node serves clients with an outdated topology")
	}
	for _, command := range []string{"status", "nodes"} {
		out, _ := c.RunCLI(healthy, command) // The exit code reports the problem
		if t.Log(out); !strings.Contains(out, "its disk is slow") {
			t.Errorf("%s does not name the slow disk", command)
		}
	}
	c.MustRunCLI(healthy, "backup", filepath.Join(t.TempDir(), "backup"))
	load.stop()
	load.expectNoFailureSince(t, noticedAt)

	// The hung node cannot learn of this user, so a backup must read the settings elsewhere.
	c.MustRunCLI(healthy, "user", "add", "app", "--can", "read", "--save", filepath.Join(t.TempDir(), "login"))
	if out := c.MustRunCLI(hung, "backup", filepath.Join(t.TempDir(), "backup")); !strings.Contains(out, "1 user") {
		t.Errorf("a backup through the hung node lacks the user: %s", out)
	}

	c.Members = append(c.Members, &harness.Member{Dir: t.TempDir(), ManualAttach: true})
	c.StartNode(3, healthy.Peer)
	c.MustRunCLI(healthy, "replace", hung.Peer, c.Members[3].Peer, "--yes")
	c.Members = c.Members[1:]
	c.AwaitStable(3)
	c.CheckKeys(200)
}

// A disk can hang between the fsync of a commit and the update of the file "synced".
func TestHungSyncedFileDoesNotPauseNode(t *testing.T) {
	harness.RequireIdleMachine(t)
	disk := mount.Freezable(t)
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	hung := c.Members[2]
	hung.StopGracefully(t)
	harness.MustRunProgram(t, "mv", filepath.Join(hung.Dir, "synced"), disk)
	harness.MustRunProgram(t, "ln", "-s", filepath.Join(disk, "synced"), hung.Dir)
	c.StartNode(2, "")
	c.AwaitStable(3)
	harness.MustRunProgram(t, "fsfreeze", "--freeze", disk)
	defer harness.MustRunProgram(t, "fsfreeze", "--unfreeze", disk)
	for _, m := range c.Members {
		awaitSlowNode(c, m, "disk", true)
	}
	if failed, err := setBurst(100, 5, 100_000).send(hung.Addr); failed > 0 { // The burst causes garbage collections
		t.Errorf("%d clients of the hung node failed: %v", failed, err)
	}
}

func TestStarvedNode(t *testing.T) {
	harness.RequireFullTier(t)
	group := cgroup.New(t, "cpu")
	c := &harness.Cluster{T: t, UseDefaultTimeout: true, Members: []*harness.Member{{Dir: t.TempDir(), CommandPrefix: group.CommandPrefix()}}}
	c.StartNode(0, "")
	c.GrowTo(3)
	load := startMixedLoad(t, c.Members[1], c.Members[2], c.StartGateway(c.Members[1].Peer))
	defer load.stop()
	c.WriteKeys(200)
	group.LimitCPU(0.01)
	noticedAt := time.Now().Add(time.Second)
	c.CheckLinearizable(5*time.Second, c.Endpoints()[1:], func() { awaitSlowNode(c, c.Members[1], "cpu", false) })
	group.LimitCPU(2)
	c.AwaitCLIOutput(c.Members[1], "healthy", "status")
	harness.Pause(2 * time.Second)
	load.stop()
	load.expectNoFailureSince(t, noticedAt)
}

func TestRestartedNodeTakesKeysBack(t *testing.T) {
	harness.RequireFullTier(t)
	c := &harness.Cluster{T: t, UseDefaultTimeout: true}
	c.GrowTo(3)
	load := startMixedLoad(t, c.StartGateway(c.Members[0].Peer))
	defer load.stop()
	for round := range 12 {
		c.Members[round%3].Kill(t)
		harness.Pause(time.Second)
		restartedAt := time.Now()
		c.StartNode(round%3, "")
		harness.Pause(2 * time.Second)
		load.expectNoFailureSince(t, restartedAt)
	}
}

func TestNodeWithBlockedLogReconnects(t *testing.T) {
	harness.RequireFullTier(t)
	pipe := filepath.Join(t.TempDir(), "stderr")
	harness.MustRunProgram(t, "mkfifo", pipe)
	fd, err := syscall.Open(pipe, syscall.O_RDWR|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	c := &harness.Cluster{T: t}
	c.GrowTo(2)
	blocked := &harness.Member{Dir: t.TempDir(), CommandPrefix: []string{"sh", "-c", `exec "$@" 2>"$0"`, pipe}}
	c.Members = append(c.Members, blocked)
	t.Cleanup(func() { _ = syscall.Close(fd) })
	c.LaunchNode(2, c.Members[0].Peer)
	c.AwaitStable(3)
	for err == nil {
		_, err = syscall.Write(fd, []byte{0})
	}
	c.Members[0].Kill(t)
	c.StartNode(0, "")
	c.AwaitCLIOutput(blocked, "healthy", "status")
	c.Members[1].Kill(t)
	c.AwaitCLIOutput(blocked, "all keys are available", "status")
	harness.Connect(t, blocked.Process).ExpectReply(t, "set k 0 0 1\r\nv\r\n", "STORED")
}
