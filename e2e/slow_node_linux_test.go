package e2e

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
func startMixedLoad(t testing.TB, members ...*member) *requestLog {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	l := &requestLog{failed: map[time.Time]error{}, stop: func() { cancel(); running.Wait() }}
	goClient, err := client.Dial(ctx, []string{members[0].addr}, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = goClient.Close() })
	for i := range 20 {
		plain := memcache.New(members[i%len(members)].addr)
		plain.Timeout = waitTimeout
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

func awaitSlowNode(c *cluster, observer *member, cause string, mustStall bool) (ft *api.FaultTolerance) {
	c.t.Helper()
	eventually(c.t, "a slow "+cause+" is reported", func() error {
		var s api.Status
		if err := observer.getJSON("/v1/status", &s); err != nil {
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
	requireIdleMachine(t)
	c := &cluster{t: t}
	c.growTo(3)
	for _, load := range []string{"--connections 800 --reads 50", "--connections 16 --pipeline 500 --reads 0"} {
		c.runWhenReady(c.members[0], strings.Fields("bench --yes --keep --preload=false --duration 15s "+load)...)
	}
	c.expectNoSlowWarning()
}

// All nodes serve their clients while one disk hangs, and the operator can see and replace that node.
func TestHungDisk(t *testing.T) {
	requireFullTier(t)
	disk := mountLoopDisk(t)
	c := &cluster{t: t, useDefaultTimeout: true, members: []*member{{dir: filepath.Join(disk, "data")}}}
	c.startNode(0, "")
	c.growTo(3)
	hung, healthy := c.members[0], c.members[1]
	clients := append(slices.Clone(c.members), c.startGateway(healthy.peer))
	load := startMixedLoad(t, clients...)
	defer load.stop()
	c.writeKeys(200)
	mustRunProgram(t, "fsfreeze", "--freeze", disk)
	defer mustRunProgram(t, "fsfreeze", "--unfreeze", disk)
	noticedAt := time.Now().Add(time.Second)
	c.checkLinearizable(0, c.endpoints(), func() {
		for _, m := range c.members {
			if ft := awaitSlowNode(c, m, "disk", true); ft.RestartSafe {
				t.Errorf("%s calls a restart safe", m.name)
			}
		}
	})
	// A write that races with a flush is in doubt while one replica does not respond.
	pause(3 * time.Second)
	load.stop()
	load.expectNoFailureSince(t, noticedAt)
	for _, m := range clients {
		connect(t, m.process).expectReply(t, "flush_all\r\nget stays1\r\n", "OK\nEND")
	}
	load = startMixedLoad(t, clients...)
	defer load.stop()
	c.writeKeys(200)
	pause(10 * time.Second) // The node tries to save its address book
	if code, text := hung.httpGet(t, "/readyz"); code != http.StatusServiceUnavailable || !strings.Contains(text, "disk") {
		t.Errorf("/readyz: %d %s", code, text)
	}
	if _, text := hung.httpGet(t, "/metrics"); !strings.Contains(text, `unkai_node_slow{cause="disk"`) {
		t.Error("the metrics do not name the slow disk")
	}
	for _, command := range []string{"status", "nodes"} {
		out, _ := c.runCLI(healthy, command) // The exit code reports the problem
		if t.Log(out); !strings.Contains(out, "is slow (disk)") {
			t.Errorf("%s does not name the slow disk", command)
		}
	}
	c.mustRunCLI(healthy, "backup", filepath.Join(t.TempDir(), "backup"))
	load.stop()
	load.expectNoFailureSince(t, noticedAt)

	// The hung node cannot learn of this user, so a backup must read the settings elsewhere.
	c.mustRunCLI(healthy, "user", "add", "app", "--can", "read", "--save", filepath.Join(t.TempDir(), "login"))
	if out := c.mustRunCLI(hung, "backup", filepath.Join(t.TempDir(), "backup")); !strings.Contains(out, "1 user") {
		t.Errorf("a backup through the hung node lacks the user: %s", out)
	}

	c.members = append(c.members, &member{dir: t.TempDir(), manualAttach: true})
	c.startNode(3, healthy.peer)
	c.mustRunCLI(healthy, "replace", hung.peer, c.members[3].peer, "--yes")
	c.members = c.members[1:]
	c.awaitStable(3)
	c.checkKeys(200)
}

// A disk can hang between the fsync of a commit and the update of the file "synced".
func TestHungSyncedFileDoesNotPauseNode(t *testing.T) {
	requireIdleMachine(t)
	disk := mountLoopDisk(t)
	c := &cluster{t: t}
	c.growTo(3)
	hung := c.members[2]
	hung.stopGracefully(t)
	mustRunProgram(t, "mv", filepath.Join(hung.dir, "synced"), disk)
	mustRunProgram(t, "ln", "-s", filepath.Join(disk, "synced"), hung.dir)
	c.startNode(2, "")
	c.awaitStable(3)
	mustRunProgram(t, "fsfreeze", "--freeze", disk)
	defer mustRunProgram(t, "fsfreeze", "--unfreeze", disk)
	for _, m := range c.members {
		awaitSlowNode(c, m, "disk", true)
	}
	if failed, err := setBurst(100, 5, 100_000).send(hung.addr); failed > 0 { // The burst causes garbage collections
		t.Errorf("%d clients of the hung node failed: %v", failed, err)
	}
}

func TestStarvedNode(t *testing.T) {
	requireFullTier(t)
	group := newCgroup(t, "cpu")
	c := &cluster{t: t, useDefaultTimeout: true, members: []*member{{dir: t.TempDir(), commandPrefix: group.commandPrefix()}}}
	c.startNode(0, "")
	c.growTo(3)
	load := startMixedLoad(t, c.members[1], c.members[2], c.startGateway(c.members[1].peer))
	defer load.stop()
	c.writeKeys(200)
	group.limitCPU(0.01)
	noticedAt := time.Now().Add(time.Second)
	c.checkLinearizable(5*time.Second, c.endpoints()[1:], func() { awaitSlowNode(c, c.members[1], "cpu", false) })
	group.limitCPU(2)
	c.awaitCLIOutput(c.members[1], "healthy", "status")
	pause(2 * time.Second)
	load.stop()
	load.expectNoFailureSince(t, noticedAt)
}

func TestRestartedNodeTakesKeysBack(t *testing.T) {
	requireFullTier(t)
	c := &cluster{t: t, useDefaultTimeout: true}
	c.growTo(3)
	load := startMixedLoad(t, c.startGateway(c.members[0].peer))
	defer load.stop()
	for round := range 12 {
		c.members[round%3].kill(t)
		pause(time.Second)
		restartedAt := time.Now()
		c.startNode(round%3, "")
		pause(2 * time.Second)
		load.expectNoFailureSince(t, restartedAt)
	}
}

func TestNodeWithBlockedLogReconnects(t *testing.T) {
	requireFullTier(t)
	pipe := filepath.Join(t.TempDir(), "stderr")
	mustRunProgram(t, "mkfifo", pipe)
	fd, err := syscall.Open(pipe, syscall.O_RDWR|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{t: t}
	c.growTo(2)
	blocked := &member{dir: t.TempDir(), commandPrefix: []string{"sh", "-c", `exec "$@" 2>"$0"`, pipe}}
	c.members = append(c.members, blocked)
	t.Cleanup(func() { _ = syscall.Close(fd) })
	c.launchNode(2, c.members[0].peer)
	c.awaitStable(3)
	for err == nil {
		_, err = syscall.Write(fd, []byte{0})
	}
	c.members[0].kill(t)
	c.startNode(0, "")
	c.awaitCLIOutput(blocked, "healthy", "status")
	c.members[1].kill(t)
	c.awaitCLIOutput(blocked, "all keys are available", "status")
	connect(t, blocked.process).expectReply(t, "set k 0 0 1\r\nv\r\n", "STORED")
}
