package redis

import (
	"bytes"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/mount"
	"unkai/e2e/internal/netns"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// keyWriter is a client program that prints each acknowledged key, and logs each error.
type keyWriter struct {
	*harness.Process
	mu      sync.Mutex
	partial []byte
	acks    []keyAck
}

type keyAck struct {
	key string
	at  time.Time
}

// startKeyWriter starts a client of the hosts. The last word of the command names the client.
func startKeyWriter(t *testing.T, h *sentinelHosts, command []string) *keyWriter {
	w := new(keyWriter)
	cmd := exec.Command(command[0], slices.Concat(command[1:], h.listAddrs(""))...)
	cmd.Stdout = w
	w.Process = harness.StartCommand(t, command[len(command)-1], cmd)
	return w
}

func (w *keyWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	lines := bytes.Split(append(w.partial, p...), []byte("\n"))
	w.partial = lines[len(lines)-1]
	for _, line := range lines[:len(lines)-1] {
		w.acks = append(w.acks, keyAck{string(line), time.Now()})
	}
	return len(p), nil
}

func (w *keyWriter) listAcksSince(start time.Time) []keyAck {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.acks), func(a keyAck) bool { return a.at.Before(start) })
}

func awaitNewAcks(t *testing.T, writers []*keyWriter) {
	start := time.Now()
	for _, w := range writers {
		harness.Eventually(t, w.Name+" writes", func() error {
			if w.HasExited() {
				t.Fatalf("%s exited:\n%s", w.Name, w.Output)
			}
			if len(w.listAcksSince(start)) < 10 {
				return harness.ErrNotYet
			}
			return nil
		})
	}
}

// failoverResult describes one client during one fault.
type failoverResult struct {
	name   string
	pause  time.Duration // The longest time without an acknowledged write that survived
	lost   int
	errors int
}

func (r failoverResult) String() string {
	return fmt.Sprintf("%9.1f %5d %7d", r.pause.Seconds(), r.lost, r.errors)
}

func (r *failoverResult) checkAcks(master *redistest.Client, start time.Time, acks []keyAck) {
	for _, ack := range acks {
		if master.Do("GET", ack.key) != `$"1"` {
			r.lost++
			continue
		}
		r.pause = max(r.pause, ack.at.Sub(start))
		start = ack.at
	}
}

// measureFailovers runs the clients through each fault.
func measureFailovers(t *testing.T, h *sentinelHosts, commands [][]string) (results []failoverResult) {
	var writers []*keyWriter
	for _, command := range commands {
		writers = append(writers, startKeyWriter(t, h, command))
	}
	awaitNewAcks(t, writers)
	logged := make([]int, len(writers))
	for _, fault := range []struct {
		name   string
		inject func(master int, during func())
	}{{"kill", h.killHost}, {"rolling restart", h.restartAll}, {"partition", h.isolateHost}} {
		start := time.Now()
		fault.inject(h.awaitMaster(), func() {
			time.Sleep(4 * time.Second) // The minimum length of a fault
			awaitNewAcks(t, writers)
		})
		awaitNewAcks(t, writers)
		master := redistest.Dial(t, h.listAddrs(":6379")[h.awaitMaster()])
		for i, w := range writers {
			r := failoverResult{name: fault.name + ", " + w.Name, errors: strings.Count(w.Output.String(), "\n") - logged[i]}
			logged[i] += r.errors
			r.checkAcks(master, start, w.listAcksSince(start))
			results = append(results, r)
		}
	}
	return results
}

func TestLibrariesFollowSentinel(t *testing.T) {
	harness.RequireFullTier(t)
	harness.RequireCondaProgram(t, "valkey-server")
	harness.UseGlobalNodeModules(t)
	node := testenv.RequireProgram(t, "node", "nodejs")
	goWriter := filepath.Join(t.TempDir(), "writer")
	harness.MustRunProgram(t, "go", "build", "-C", "testdata/go", "-o", goWriter, "./sentinel")
	commands := [][]string{
		{requireCurrentPython(t), "testdata/sentinel/writer.py", "redis-py"},
		{node, "testdata/sentinel/writer.js", "ioredis"},
		{node, "testdata/sentinel/writer.js", "node-redis"},
		{goWriter, "go-redis"},
		{testenv.RequireProgram(t, "php", "php-cli"), "testdata/sentinel/writer.php", "predis"},
	}
	var unkai, valkey []failoverResult
	t.Run("unkai", func(t *testing.T) {
		h, _ := startUnkaiHosts(t)
		unkai = measureFailovers(t, h, commands)
		for _, r := range unkai {
			if r.lost > 0 {
				t.Errorf("%s: %d acknowledged writes are lost", r.name, r.lost)
			}
		}
	})
	t.Run("valkey", func(t *testing.T) { valkey = measureFailovers(t, startValkeyHosts(t), commands) })
	if unkai == nil || valkey == nil { // A subtest failed or was not selected
		for _, r := range slices.Concat(unkai, valkey) {
			t.Logf("%-28s %v", r.name, r)
		}
		return
	}
	t.Logf("%-28s %-25s %s", "", "Unkai", "Valkey")
	t.Logf("%-28s %s   %[2]s", "", "pause (s)  lost  errors")
	for i := range unkai {
		t.Logf("%-28s %v   %v", unkai[i].name, unkai[i], valkey[i])
		if unkai[i].pause > valkey[i].pause {
			t.Errorf("%s: the client paused longer with Unkai", unkai[i].name)
		}
	}
}

// node-redis holds all commands while it queries the sentinels, and always tries the first one first. With
// the manual's settings, it continues although that host neither responds nor refuses connections.
func TestNodeRedisLeavesUnresponsiveHost(t *testing.T) {
	harness.RequireFullTier(t)
	harness.UseGlobalNodeModules(t)
	command := []string{testenv.RequireProgram(t, "node", "nodejs"), "testdata/sentinel/writer.js", "node-redis"}
	for name, inject := range map[string]func(h *sentinelHosts){
		"unreachable": func(h *sentinelHosts) {
			fromClients := netns.Link{From: h.Hosts, To: 0}
			h.SetPartition(h.t, append(netns.LinksBetween([]int{0}, []int{1, 2}), fromClients)...)
		},
		"paused": func(h *sentinelHosts) { h.processes[0][0].SendSignal(h.t, syscall.SIGSTOP) },
	} {
		t.Run(name, func(t *testing.T) {
			h, _ := startUnkaiHosts(t)
			writers := []*keyWriter{startKeyWriter(t, h, command)}
			awaitNewAcks(t, writers)
			start := time.Now()
			inject(h)
			for range 20 { // Enough writes to span several seconds after the failover
				awaitNewAcks(t, writers)
			}
			r := failoverResult{errors: strings.Count(writers[0].Output.String(), "\n")}
			r.checkAcks(redistest.Dial(t, h.listAddrs(":6379")[1]), start, writers[0].listAcksSince(start))
			t.Logf("pause (s), lost, errors: %v", r)
			if r.lost > 0 {
				t.Errorf("%d acknowledged writes are lost", r.lost)
			}
		})
	}
}

func TestSentinelsLeaveMasterWithHungDisk(t *testing.T) {
	harness.RequireFullTier(t)
	disk := mount.Freezable(t)
	c := &harness.Cluster{T: t, Members: []*harness.Member{{Dir: filepath.Join(disk, "data")}}}
	data := []string{harness.FreeAddr(t), harness.FreeAddr(t)}
	sentinels := []string{harness.FreeAddr(t), harness.FreeAddr(t)}
	c.Flags = []string{"--redis", data[0], "--sentinel", sentinels[0]}
	c.StartNode(0, "")
	c.Flags = nil
	c.GrowTo(2)
	c.Flags = []string{"--redis", data[1], "--sentinel", sentinels[1]}
	c.GrowTo(3)
	harness.AwaitMasterAt(t, sentinels[1], data[0])
	client := redistest.Dial(t, data[0])
	harness.MustRunProgram(t, "fsfreeze", "--freeze", disk)
	defer harness.MustRunProgram(t, "fsfreeze", "--unfreeze", disk)
	if got := client.Receive(); got != "!EOF" {
		t.Errorf("a client of the slow master got %s, want EOF", got)
	}
	for _, sentinel := range sentinels {
		harness.AwaitMasterAt(t, sentinel, data[1])
	}
}
