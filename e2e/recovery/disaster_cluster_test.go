package recovery

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/internal/api"
)

const disasterKeys = 200

// disasterCluster is a cluster whose keys a third-party client writes and checks.
type disasterCluster struct {
	*harness.Cluster
	t *testing.T
}

func newDisasterCluster(t *testing.T, nodes int, flags ...string) disasterCluster {
	t.Parallel()
	c := disasterCluster{&harness.Cluster{T: t, Flags: append([]string{"--buckets", "64"}, flags...)}, t}
	c.GrowTo(nodes)
	c.setAll(c.Members[0], "old")
	c.RunWhenReady(c.Members[0], "repair")
	return c
}

func (c disasterCluster) clientOf(m *harness.Member) *memcache.Client {
	client := memcache.New(m.Addr)
	client.Timeout = harness.WaitTimeout
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

func disasterKey(i int) string { return fmt.Sprint("key", i) }

// disasterValue is large enough for a blob file.
func disasterValue(version string) []byte { return []byte(version + strings.Repeat(" ", 1000)) }

func (c disasterCluster) setAll(m *harness.Member, version string) {
	c.AwaitReady(m)
	client := c.clientOf(m)
	for i := range disasterKeys {
		harness.MustSucceed(c.t, "a set", func() error {
			return client.Set(&memcache.Item{Key: disasterKey(i), Value: disasterValue(version)})
		})
	}
}

// countVersions reads each key once. A miss has the version "".
func (c disasterCluster) countVersions(m *harness.Member) map[string]int {
	c.t.Helper()
	c.AwaitReady(m)
	client, counts := c.clientOf(m), map[string]int{}
	for i := range disasterKeys {
		harness.MustSucceed(c.t, "a get", func() error {
			item, err := client.Get(disasterKey(i))
			if errors.Is(err, memcache.ErrCacheMiss) {
				item, err = new(memcache.Item), nil
			}
			if err == nil {
				counts[strings.TrimSpace(string(item.Value))]++
			}
			return err
		})
	}
	return counts
}

// getItem reads a key that must exist.
func (c disasterCluster) getItem(client *memcache.Client, key string) (item *memcache.Item) {
	c.t.Helper()
	harness.MustSucceed(c.t, "a get", func() (err error) {
		if item, err = client.Get(key); errors.Is(err, memcache.ErrCacheMiss) {
			c.t.Fatalf("%s is missing", key)
		}
		return err
	})
	return item
}

// compareAndSwap sends a cas that the server must store or reject.
func (c disasterCluster) compareAndSwap(client *memcache.Client, item *memcache.Item) (err error) {
	c.t.Helper()
	harness.MustSucceed(c.t, "a cas", func() error {
		if err = client.CompareAndSwap(item); err != nil && strings.Contains(err.Error(), "SERVER_ERROR") {
			return err
		}
		return nil
	})
	return err
}

func (c disasterCluster) expectAll(m *harness.Member, version string) {
	c.t.Helper()
	if got := c.countVersions(m); got[version] != disasterKeys {
		c.t.Fatalf("the keys have the versions %v, want only %q", got, version)
	}
}

func (c disasterCluster) expectErrors(m *harness.Member) {
	c.t.Helper()
	if _, err := c.clientOf(m).Get(disasterKey(0)); err == nil || errors.Is(err, memcache.ErrCacheMiss) {
		c.t.Fatalf("a get returned %v, want a failure", err)
	}
}

func (c disasterCluster) stopNodes(indexes ...int) {
	for _, i := range indexes {
		c.Members[i].StopGracefully(c.t)
	}
}

func (c disasterCluster) launchNodes(indexes ...int) {
	for _, i := range indexes {
		c.LaunchNode(i, "")
	}
}

// awaitWaiting waits until the nodes keep their damaged stores and report so.
func (c disasterCluster) awaitWaiting(indexes ...int) {
	c.t.Helper()
	for _, i := range indexes {
		c.Members[i].AwaitLog(c.t, "keeps its damaged store")
		c.AwaitExitCode(1, c.Members[i], "status")
		c.expectErrors(c.Members[i])
	}
}

// runRecover waits until a plan is possible, and then runs the recovery once.
func (c disasterCluster) runRecover(m *harness.Member, args ...string) (result api.RecoveryPlan) {
	c.t.Helper()
	args = append([]string{"recover", "--json"}, args...)
	c.AwaitExitCode(0, m, append(args, "--dry-run")...)
	var out string
	var err error
	harness.MustSucceed(c.t, "unkai recover", func() error {
		out, err = c.RunCLI(m, append(args, "--yes")...)
		// With this code, a stalled survivor did not respond and nothing has changed.
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 3 {
			return errors.New(out)
		}
		return nil
	})
	if err == nil {
		_, fields, _ := strings.Cut(out, "{") // Progress lines may come first
		err = json.Unmarshal([]byte("{"+fields), &result)
	}
	if err != nil {
		c.t.Fatalf("unkai recover: %v\n%s", err, out)
	}
	return result
}

// loseNodes kills nodes, and returns the flag that names them.
func (c disasterCluster) loseNodes(indexes ...int) string {
	var peers []string
	for _, i := range indexes {
		c.Members[i].Kill(c.t)
		peers = append(peers, c.Members[i].Peer)
	}
	return "--lost=" + strings.Join(peers, ",")
}

func (c disasterCluster) newestWAL(i int) string {
	logs, err := filepath.Glob(filepath.Join(c.Members[i].Dir, "store", "*.log"))
	if err != nil || len(logs) == 0 {
		c.t.Fatalf("no WAL: %v", err)
	}
	return logs[len(logs)-1]
}

func (c disasterCluster) moveStores(from, to string) {
	for _, m := range c.Members {
		c.check(os.Rename(filepath.Join(m.Dir, from), filepath.Join(m.Dir, to)))
	}
}

func (c disasterCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// awaitRejection waits until a command exits with code 3 for a given reason. A stalled survivor can
// cause another reason first.
func (c disasterCluster) awaitRejection(reason string, m *harness.Member, args ...string) {
	c.t.Helper()
	harness.Eventually(c.t, fmt.Sprintf("unkai %v prints %q", args, reason), func() error {
		if out := c.AwaitExitCode(3, m, args...); !strings.Contains(strings.Join(strings.Fields(out), " "), reason) {
			return errors.New(out)
		}
		return nil
	})
}

// awaitStatusText waits until unkai status prints a phrase, with any exit code.
func (c disasterCluster) awaitStatusText(m *harness.Member, phrase string) (out string) {
	c.t.Helper()
	harness.Eventually(c.t, fmt.Sprintf("the status contains %q", phrase), func() error {
		if out, _ = c.RunCLI(m, "status"); !strings.Contains(out, phrase) {
			return errors.New(out)
		}
		return nil
	})
	return out
}

// launchEmpty starts a new node at the addresses of node i, which must be stopped.
func (c disasterCluster) launchEmpty(i int, flags ...string) {
	var peers []string
	for _, m := range c.Members {
		peers = append(peers, m.Peer)
	}
	c.Members[i].Dir = filepath.Join(c.t.TempDir(), "data")
	c.LaunchNode(i, strings.Join(peers, ","), flags...)
}

func (c disasterCluster) launchRestored() {
	for i := range c.Members {
		c.LaunchNode(i, "", "--restored")
	}
	c.AwaitStable(len(c.Members))
	// A node reports the topology before it has opened its store, and a gateway is ready by then.
	for _, m := range c.Members {
		c.AwaitReady(m)
	}
}

// swapStore replaces the store of a stopped node, and returns where the old one is. from may be empty.
func (c disasterCluster) swapStore(i int, from string) string {
	parent, err := os.MkdirTemp(filepath.Dir(c.Members[i].Dir), "") // On the same disk
	c.check(err)
	path, old := filepath.Join(c.Members[i].Dir, "store"), filepath.Join(parent, "old")
	c.check(os.MkdirAll(path, 0o700))
	c.check(os.Rename(path, old))
	if from != "" {
		c.check(os.Rename(from, path))
	}
	return old
}
