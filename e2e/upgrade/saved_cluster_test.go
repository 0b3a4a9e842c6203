package upgrade

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/store/datadir"
)

// This file writes and reads the archive of a release. The archive has the data directories node1 to node3 of a cluster
// that has crashed. If the release has backups, it also has the directory backup and the file backup.stream.

const (
	savedNodes = 3
	// farExpiry is a Unix time in 2096.
	farExpiry = 4_000_000_000
	// expiredPrefix starts the keys that expire one second after the crash. No backup has them.
	expiredPrefix = "expired"
)

type item struct {
	value  string
	flags  uint32
	expiry int64 // A Unix time, or 0
}

// script is a sequence of requests, and the keys that it leaves.
type script struct {
	steps []step
	items map[string]item
}

type step struct{ request, reply string }

func (s *script) set(key string, it item) {
	request := fmt.Sprintf("set %s %d %d %d\r\n%s\r\n", key, it.flags, it.expiry, len(it.value), it.value)
	s.steps = append(s.steps, step{request, "STORED"})
	s.items[key] = it
}

func (s *script) remove(key string) {
	s.steps = append(s.steps, step{"delete " + key + "\r\n", "DELETED"})
	delete(s.items, key)
}

// takeSteps returns the requests since the last call.
func (s *script) takeSteps() []step {
	steps := s.steps
	s.steps = nil
	return steps
}

// listPrefixes returns the key prefixes of a release's cluster, each with the flags that declare its namespace.
func listPrefixes(commit string) map[string][]string {
	prefixes := map[string][]string{"": nil}
	if slices.Contains(release.WithNamespaces, commit) {
		prefixes["cart:"] = []string{"--r", "1", "--w", "1"}
	}
	if slices.Contains(release.WithHashTags, commit) {
		prefixes["tagged:{t}"] = []string{"--hash-tags"}
	}
	return prefixes
}

// planWrites returns the requests before and after a restart of the cluster, and the resulting keys. The restart
// moves the first writes to SSTables, whereas the later ones stay in the write-ahead log.
func planWrites(commit string) (before, after []step, items map[string]item) {
	const keysOfEachSize = 12
	s := &script{items: map[string]item{}}
	s.set("flushed", item{value: "x"})
	s.steps = append(s.steps, step{"flush_all\r\n", "OK"})
	clear(s.items)
	s.set("huge", item{value: strings.Repeat("0123456789", 10_000)})
	for prefix := range listPrefixes(commit) {
		for i := range keysOfEachSize {
			s.set(fmt.Sprint(prefix, "small", i), item{value: fmt.Sprint("value", i), flags: uint32(i)})
			s.set(fmt.Sprint(prefix, "large", i), item{value: strings.Repeat(fmt.Sprint("large", i), 200)})
		}
		s.set(prefix+"empty", item{flags: 1<<32 - 1})
		s.set(prefix+"counter", item{value: "10"})
	}
	before = s.takeSteps()
	for prefix := range listPrefixes(commit) {
		for _, size := range []string{"small", "large"} {
			s.remove(prefix + size + "1")
			s.set(prefix+size+"2", item{value: strings.Repeat("replaced", 100), expiry: farExpiry})
			touched := s.items[prefix+size+"3"]
			touched.expiry = farExpiry
			s.items[prefix+size+"3"] = touched
			s.steps = append(s.steps, step{fmt.Sprintf("touch %s3 %d\r\n", prefix+size, farExpiry), "TOUCHED"})
		}
		s.steps = append(s.steps, step{"incr " + prefix + "counter 5\r\n", "15"})
		s.items[prefix+"counter"] = item{value: "15"}
	}
	return before, s.takeSteps(), s.items
}

func savedArchive(commit string) string {
	return filepath.Join("testdata", "releases", commit[:7]+".tar.gz")
}

// forEachSaved runs a parallel subtest for each release.
func forEachSaved(t *testing.T, releases []string, test func(t *testing.T, commit string)) {
	for _, commit := range releases {
		t.Run(commit[:7], func(t *testing.T) {
			t.Parallel()
			test(t, commit)
		})
	}
}

// createArchive runs a cluster of a release, and saves its files.
func createArchive(t *testing.T, commit, archive string) {
	old, root := release.Find(t, commit), t.TempDir()
	c := startCluster(t, old, savedNodes, harness.LongTimeoutFlag)
	first := c.Members[0]
	// A command fails until the cluster has finished the previous change.
	runOld := func(args ...string) (out []byte) {
		harness.Eventually(t, "unkai "+strings.Join(args, " "), func() (err error) {
			out, err = exec.Command(old, append(args, "--http", first.HTTPAddr)...).Output()
			if exit, ok := errors.AsType[*exec.ExitError](err); ok {
				return fmt.Errorf("%w: %s", err, exit.Stderr)
			}
			return err
		})
		return out
	}
	hasBackups := slices.Contains(release.WithNamespaces, commit)
	write := func(steps []step) {
		c.AwaitStable(savedNodes)
		c.AwaitReady(first)
		conn := harness.Connect(t, first.Process)
		for _, s := range steps {
			conn.ExpectServed(t, s.request, s.reply)
		}
		runOld("repair")
		if hasBackups {
			runOld("backup", filepath.Join(root, "backup"))
		}
	}

	for prefix, flags := range listPrefixes(commit) {
		if flags != nil {
			runOld(append([]string{"namespace", "set", strings.TrimSuffix(prefix, "{t}"), "--yes"}, flags...)...)
		}
	}
	before, after, _ := planWrites(commit)
	write(before)
	for i := range c.Members {
		c.SwitchBinary(i, old)
	}
	write(after)
	if hasBackups {
		must(t, os.WriteFile(filepath.Join(root, "backup.stream"), runOld("backup", "-"), 0o600))
	}
	conn := harness.Connect(t, first.Process)
	for i := range 10 {
		conn.ExpectServed(t, fmt.Sprintf("set %s%d 0 1 1\r\nx\r\n", expiredPrefix, i), "STORED")
	}
	killAll(c)

	var placeholders []string
	for i, m := range c.Members {
		placeholders = append(placeholders, m.Peer, placeholderAddress(i))
	}
	for i, m := range c.Members {
		replaceAddresses(t, m.Dir, placeholders)
		must(t, os.Rename(m.Dir, filepath.Join(root, fmt.Sprint("node", i+1))))
	}
	// A node creates the excluded files again. They hold a password or reserve disk space.
	harness.MustRunProgram(t, "tar", "-c", "-f", archive, "--use-compress-program=gzip -9n", "--sort=name",
		"--owner=0", "--group=0", "--numeric-owner", "--exclude=login", "--exclude=reserve", "--exclude=ballast-*",
		"-C", root, ".")
	expectNoLocalNames(t, archive, filepath.Dir(root))
}

// expectNoLocalNames fails the test if an archive names this host, or a file in dir.
func expectNoLocalNames(t *testing.T, archive, dir string) {
	content, err := exec.Command("gzip", "-d", "-c", archive).Output()
	must(t, err)
	host, err := os.Hostname()
	must(t, err)
	for _, name := range []string{dir, `"` + host} {
		if bytes.Contains(content, []byte(name)) {
			t.Errorf("%s contains %s", archive, name)
		}
	}
}

// placeholderAddress stands for a node's peer address in an archive. Another process may have its port by now.
func placeholderAddress(node int) string { return fmt.Sprintf("node%d.invalid:1", node+1) }

// replaceAddresses edits the peer addresses in a data directory. oldNew is as for strings.NewReplacer.
func replaceAddresses(t *testing.T, dir string, oldNew []string) {
	for _, name := range []string{"book", "seeds"} {
		file := datadir.File(filepath.Join(dir, name))
		text, err := file.Load()
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		must(t, err)
		must(t, file.Save([]byte(strings.NewReplacer(oldNew...).Replace(string(text)))))
	}
}

// savedCluster is an unpacked archive. Its nodes are stopped at first.
type savedCluster struct {
	*harness.Cluster
	root  string
	items map[string]item
}

// unpackCluster gives the data directories to the members, or to new ones on this host.
func unpackCluster(t *testing.T, commit, archive string, members ...*harness.Member) *savedCluster {
	c := &savedCluster{Cluster: &harness.Cluster{T: t, Members: members}, root: t.TempDir()}
	_, _, c.items = planWrites(commit)
	harness.MustRunProgram(t, "tar", "-x", "-z", "-f", archive, "-C", c.root)
	var addresses []string
	for i := range savedNodes {
		if i == len(c.Members) {
			c.Members = append(c.Members, &harness.Member{Peer: harness.FreeAddr(t)})
		}
		c.Members[i].Dir = filepath.Join(c.root, fmt.Sprint("node", i+1))
		addresses = append(addresses, placeholderAddress(i), c.Members[i].Peer)
	}
	for _, m := range c.Members {
		replaceAddresses(t, m.Dir, addresses)
	}
	return c
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
