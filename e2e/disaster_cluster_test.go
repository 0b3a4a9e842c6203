package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/internal/api"
)

const disasterKeys = 200

// disasterCluster is a cluster whose keys a third-party client writes and checks.
type disasterCluster struct {
	*cluster
	t *testing.T
}

func newDisasterCluster(t *testing.T, nodes int, flags ...string) disasterCluster {
	t.Parallel()
	c := disasterCluster{&cluster{t: t, flags: append([]string{"--buckets", "64"}, flags...)}, t}
	c.growTo(nodes)
	c.setAll(c.members[0], "old")
	c.runWhenReady(c.members[0], "repair")
	return c
}

func (c disasterCluster) clientOf(m *member) *memcache.Client {
	client := memcache.New(m.addr)
	client.Timeout = waitTimeout
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

func disasterKey(i int) string { return fmt.Sprint("key", i) }

// disasterValue is large enough for a blob file.
func disasterValue(version string) []byte { return []byte(version + strings.Repeat(" ", 1000)) }

func (c disasterCluster) setAll(m *member, version string) {
	c.awaitReady(m)
	client := c.clientOf(m)
	for i := range disasterKeys {
		mustSucceed(c.t, "a set", func() error {
			return client.Set(&memcache.Item{Key: disasterKey(i), Value: disasterValue(version)})
		})
	}
}

// countVersions reads each key once. A miss has the version "".
func (c disasterCluster) countVersions(m *member) map[string]int {
	c.t.Helper()
	c.awaitReady(m)
	client, counts := c.clientOf(m), map[string]int{}
	for i := range disasterKeys {
		mustSucceed(c.t, "a get", func() error {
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
	mustSucceed(c.t, "a get", func() (err error) {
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
	mustSucceed(c.t, "a cas", func() error {
		if err = client.CompareAndSwap(item); err != nil && strings.Contains(err.Error(), "SERVER_ERROR") {
			return err
		}
		return nil
	})
	return err
}

func (c disasterCluster) expectAll(m *member, version string) {
	c.t.Helper()
	if got := c.countVersions(m); got[version] != disasterKeys {
		c.t.Fatalf("the keys have the versions %v, want only %q", got, version)
	}
}

func (c disasterCluster) expectErrors(m *member) {
	c.t.Helper()
	if _, err := c.clientOf(m).Get(disasterKey(0)); err == nil || errors.Is(err, memcache.ErrCacheMiss) {
		c.t.Fatalf("a get returned %v, want a failure", err)
	}
}

func (c disasterCluster) stopNodes(indexes ...int) {
	for _, i := range indexes {
		c.members[i].stopGracefully(c.t)
	}
}

func (c disasterCluster) launchNodes(indexes ...int) {
	for _, i := range indexes {
		c.launchNode(i, "")
	}
}

// awaitWaiting waits until the nodes keep their damaged stores and report so.
func (c disasterCluster) awaitWaiting(indexes ...int) {
	c.t.Helper()
	for _, i := range indexes {
		c.members[i].awaitLog(c.t, "keeps its damaged store")
		c.awaitExitCode(1, c.members[i], "status")
		c.expectErrors(c.members[i])
	}
}

// awaitExitCode polls a command that reports a state, such as a status, a dry run or a refusal.
func (c disasterCluster) awaitExitCode(want int, m *member, args ...string) (out string) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("unkai %s exits with %d", strings.Join(args, " "), want), func() (err error) {
		out, err = c.runCLI(m, args...)
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == want || err == nil && want == 0 {
			return nil
		}
		if err == nil && slices.Contains(args, "--yes") {
			c.t.Fatalf("unkai %s was accepted:\n%s", strings.Join(args, " "), out)
		}
		return errors.Join(err, errors.New(out))
	})
	return out
}

// runRecover waits until a plan is possible, and then runs the recovery once.
func (c disasterCluster) runRecover(m *member, args ...string) (result api.RecoveryPlan) {
	c.t.Helper()
	args = append([]string{"recover", "--json"}, args...)
	c.awaitExitCode(0, m, append(args, "--dry-run")...)
	var out string
	var err error
	mustSucceed(c.t, "unkai recover", func() error {
		out, err = c.runCLI(m, append(args, "--yes")...)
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
		c.members[i].kill(c.t)
		peers = append(peers, c.members[i].peer)
	}
	return "--lost=" + strings.Join(peers, ",")
}

func (c disasterCluster) newestWAL(i int) string {
	logs, err := filepath.Glob(filepath.Join(c.members[i].dir, "store", "*.log"))
	if err != nil || len(logs) == 0 {
		c.t.Fatalf("no WAL: %v", err)
	}
	return logs[len(logs)-1]
}

func (c disasterCluster) moveStores(from, to string) {
	for _, m := range c.members {
		c.check(os.Rename(filepath.Join(m.dir, from), filepath.Join(m.dir, to)))
	}
}

func (c disasterCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}
