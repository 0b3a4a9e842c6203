package upgrade

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/test/testenv"
)

var update = flag.Bool("update", false, "replace the archives in testdata/releases; requires UNKAI_FULL=1")

// The data directories and backups of each release open with every key, and without the deleted ones. The gate reads
// saved files, and the full tier has each release write new ones.
func TestDataOfEveryRelease(t *testing.T) {
	t.Parallel()
	forEachSaved(t, release.All, func(t *testing.T, commit string) {
		archive := savedArchive(commit)
		switch {
		case *update:
			createArchive(t, commit, archive)
		case testenv.IsFull():
			archive = filepath.Join(t.TempDir(), "new.tar.gz")
			createArchive(t, commit, archive)
		}
		c := unpackCluster(t, commit, archive)
		export := []string{"export"}
		for _, m := range c.Members {
			export = append(export, "--data", m.Dir)
		}
		c.expectPrinted(export...)
		backup := filepath.Join(c.root, "backup")
		if slices.Contains(release.WithNamespaces, commit) {
			c.checkBackups(t, backup)
		}

		launchAll(c.Cluster, "")
		c.expectKeys(c.Members...)
		c.awaitExpiration()
		c.changeKeys()
		c.MustRunCLI(c.Members[0], "backup", backup)
		c.expectPrinted("restore", backup, "--print")

		killAll(c.Cluster)
		launchAll(c.Cluster, "")
		c.expectKeys(c.Members[0])
		must(t, findBlobFile(c.Members[0], "store"))
		t.Logf("%d keys", len(c.items))
	})
}

// checkBackups restores a release's backups, and checks that damage to a copy is found.
func (c *savedCluster) checkBackups(t *testing.T, dir string) {
	c.expectPrinted("restore", dir+".stream", "--print")
	target := &harness.Member{Process: harness.NewServerConfig(t, "memory", fewBuckets).Start(t)}
	c.MustRunCLI(target, "restore", dir)
	c.expectPrinted("export", "--http", target.HTTPAddr)
	target.Kill(t)

	parts, err := filepath.Glob(filepath.Join(dir, "part-00003.*"))
	if err != nil || len(parts) != 1 {
		t.Fatal(parts, err)
	}
	intact, err := os.ReadFile(parts[0])
	must(t, errors.Join(err, os.Truncate(parts[0], 0)))
	out := harness.RunProgram(t, 1, harness.BinaryPath(t), "restore", dir, "--dry-run")
	if !strings.Contains(out, filepath.Base(parts[0])) {
		t.Errorf("the empty part is not named: %s", out)
	}
	must(t, os.WriteFile(parts[0], intact, 0o600))
}

// expectPrinted runs a command that prints keys as JSON Lines, and compares them with the cluster's.
func (c *savedCluster) expectPrinted(args ...string) {
	c.T.Helper()
	var stderr strings.Builder
	cmd := exec.Command(harness.BinaryPath(c.T), args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		c.T.Fatalf("%q: %v: %s", args, err, &stderr)
	}
	missing := maps.Clone(c.items)
	for line := range strings.Lines(string(out)) {
		var printed struct {
			Key, Value string
			Flags      uint32
			Expires    any
		}
		must(c.T, json.Unmarshal([]byte(line), &printed))
		if strings.HasPrefix(printed.Key, expiredPrefix) { // A new archive may be less than a second old
			continue
		}
		want, ok := missing[printed.Key]
		hasExpiry := printed.Expires != nil
		if !ok || printed.Value != want.value || printed.Flags != want.flags || hasExpiry != (want.expiry != 0) {
			c.T.Errorf("%q prints %.200s", args, line)
		}
		delete(missing, printed.Key)
	}
	if len(missing) > 0 {
		c.T.Fatalf("%q omits %q", args, slices.Sorted(maps.Keys(missing)))
	}
}

// expectKeys reads every key through each of the members, and checks that the cluster lists no others.
func (c *savedCluster) expectKeys(members ...*harness.Member) {
	c.T.Helper()
	for _, m := range members {
		c.AwaitReady(m)
		conn := harness.Connect(c.T, m.Process)
		for key, it := range c.items {
			want := fmt.Sprintf("VALUE %s %d %d\n%s\nEND", key, it.flags, len(it.value), it.value)
			conn.ExpectServed(c.T, "get "+key+"\r\n", want)
		}
		conn.ExpectServed(c.T, "get flushed small1 large1 cart:small1 cart:large1 tagged:{t}small1\r\n", "END")
	}
	c.expectPrinted("export", "--http", members[0].HTTPAddr)
}

// awaitExpiration waits until the sweeper has removed the expired keys, which no client reads. The first releases have
// no index of expiration times.
func (c *savedCluster) awaitExpiration() {
	records := map[string]bool{}
	for key := range c.items {
		group, _, _ := strings.Cut(key, "}")
		records[group] = true
	}
	conn := harness.Connect(c.T, c.Members[0].Process)
	harness.Eventually(c.T, "the keys expire", func() error {
		if items := conn.ReadStat(c.T, "curr_items"); items != fmt.Sprint(len(records)) {
			return fmt.Errorf("the store has %s items, want %d", items, len(records))
		}
		return nil
	})
}

// changeKeys makes this version rewrite old records. A touch of a large value splits its record.
func (c *savedCluster) changeKeys() {
	conn := harness.Connect(c.T, c.Members[0].Process)
	for key, it := range c.items {
		switch {
		case strings.HasSuffix(key, "counter"):
			it.value = "22"
			conn.ExpectServed(c.T, "incr "+key+" 7\r\n", it.value)
		case strings.HasSuffix(key, "0"):
			conn.ExpectServed(c.T, "delete "+key+"\r\n", "DELETED")
			delete(c.items, key)
			continue
		case strings.Contains(key, "large"):
			it.expiry = farExpiry + 1
			conn.ExpectServed(c.T, fmt.Sprintf("touch %s %d\r\n", key, it.expiry), "TOUCHED")
		}
		c.items[key] = it
	}
}

// findBlobFile returns an error unless a store of a node has a blob file.
func findBlobFile(m *harness.Member, store string) error {
	files, err := filepath.Glob(filepath.Join(m.Dir, store, "*.blob"))
	if err == nil && len(files) == 0 {
		return fmt.Errorf("%s has no blob file", store)
	}
	return err
}
