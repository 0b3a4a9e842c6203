package integration_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// fileKinds maps each kind of file to its pattern in a data directory.
var fileKinds = [][2]string{
	{"wal", "store/*.log"},
	{"sstable", "store/*.sst"},
	{"blob", "store/*.blob"},
	{"manifest", "store/MANIFEST-*"},
	{"marker", "store/marker.*"},
	{"options", "store/OPTIONS-*"},
	{"checkpoint", "store/CHECKPOINT"},
	{"store", "store/*"},
	{"hints", "hints/*"},
	{"node", "node"},
	{"topology", "topology"},
	{"decree", "decree"},
	{"ballots", "ballots"},
	{"book", "book"},
	{"mark", "mark"},
	{"synced", "synced"},
}

var damageKinds = []string{"delete", "truncate", "zero", "flip", "old"}

// damageSample is the part of the matrix that runs outside the full tier.
var damageSample = []string{"wal,truncate,1", "store,delete,3", "sstable,flip,3", "blob,delete,2"}

// Every kind of damage to every kind of file, on one, two and all nodes, while node 2 is behind.
// Strong keys never return a wrong value or a false miss. One damaged node heals. With more, putting
// the files back restores every key, and a recovery instead names each bucket that it could not restore.
func TestDamagedFiles(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	fixture := newDamageFixture(t)
	for _, file := range fileKinds {
		for _, damage := range damageKinds {
			for _, victims := range [][]int{{1}, {0, 1}, {0, 1, 2}} {
				name := fmt.Sprintf("%s,%s,%d", file[0], damage, len(victims))
				if !testenv.IsThorough() && !slices.Contains(damageSample, name) {
					continue
				}
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					fixture.runCase(t, file[1], damage, victims)
				})
			}
		}
	}
}

// damageFixture holds the directories of a stopped cluster.
type damageFixture struct {
	old, current [3]string
	want         map[string]string // "" for a deleted key
}

const eventualPrefix = "cart:"

func newDamageFixture(t *testing.T) *damageFixture {
	f := &damageFixture{want: map[string]string{}}
	c := newDiskCluster(t, [3]string{t.TempDir(), t.TempDir(), t.TempDir()})
	c.startNodes(0, 1, 2)
	c.await(c.checkReplicated)
	c.await(func() error {
		_, err := c.nodes[0].Operator().SetNamespace(t.Context(), api.NamespaceRequest{Action: "set", Prefix: eventualPrefix, R: 1, W: 2})
		return err
	})
	f.writeKeys(c, "first", 0, 60)
	c.stopNodes(0, 1, 2)
	f.old = newDiskCluster(t, c.dirs).dirs
	c.startNodes(0, 1, 2)
	c.await(c.checkReplicated)
	c.await(func() error { // The topology and the decree change too
		_, err := c.nodes[0].Operator().ControlJob(t.Context(), api.JobAction{Action: "throttle", Throttle: 1 << 30})
		return err
	})
	c.stopNodes(2)
	f.writeKeys(c, "flushed", 20, 80)
	c.stopNodes(0, 1)
	c.startNodes(0, 1) // A start moves the WAL into SSTables and blob files
	f.writeKeys(c, "logged", 40, 50)
	f.writeKeys(c, "", 50, 55)
	c.stopNodes(0, 1)
	f.current = c.dirs
	return f
}

// writeKeys sets or deletes keys of both kinds. Every other value is large enough for a blob file.
func (f *damageFixture) writeKeys(c *diskCluster, value string, from, to int) {
	c.await(c.checkConnected) // An always-writable key skips unreachable replicas
	for i := from; i < to; i++ {
		for _, prefix := range []string{eventualPrefix, ""} {
			key := fmt.Sprint(prefix, "key", i)
			f.want[key] = strings.Repeat(value, 1+i%2*200)
			c.await(func() error {
				b := unkai.Batch{Ops: []unkai.Op{{Kind: unkai.Set, Key: []byte(key), Value: []byte(f.want[key])}}}
				if value == "" {
					b.Ops[0].Kind = unkai.Delete
				}
				c.nodes[0].Do(&b)
				return b.Results[0].Err
			})
		}
	}
}

func (f *damageFixture) runCase(t *testing.T, pattern, damage string, victims []int) {
	c := newDiskCluster(t, f.current)
	for _, i := range victims {
		damageFiles(t, c.dirs[i], f.old[i], pattern, damage)
	}
	damaged := newDiskCluster(t, c.dirs)
	c.startNodes(1, 2) // The only other node with all writes stays down at first
	c.checkNoWrongReads(f.want)
	c.startNodes(0)
	c.checkNoWrongReads(f.want)
	if len(victims) == 1 {
		c.await(func() error { return c.checkKeys(f.want, nil) })
		return
	}
	didRun := [3]bool{}
	for i, n := range c.nodes {
		didRun[i] = n != nil && !n.IsWaiting()
	}
	c.stopNodes(0, 1, 2)
	for _, i := range victims {
		// A node that ran has replaced the files, unless they are immutable.
		if !didRun[i] || strings.HasSuffix(pattern, ".sst") || strings.HasSuffix(pattern, ".blob") {
			copyFiles(t, f.current[i], c.dirs[i], pattern, !didRun[i])
		}
	}
	c.startNodes(0, 1, 2)
	c.await(func() error { return c.checkKeys(f.want, nil) })
	c.stopNodes(0, 1, 2)
	f.checkRecovery(damaged)
}

// checkRecovery recovers the nodes that can start.
func (f *damageFixture) checkRecovery(c *diskCluster) {
	c.startNodes(0, 1, 2)
	var req api.RecoveryRequest
	for i, n := range c.nodes {
		if n == nil {
			req.Lost = append(req.Lost, diskPeers[i])
		}
	}
	n := c.nodes[2]
	if n == nil {
		return
	}
	c.await(func() error {
		plan, err := n.Recoverer().StartRecovery(c.t.Context(), req)
		if err != nil || plan.Needed {
			return errors.Join(err, errors.New("the recovery has not finished"))
		}
		top := n.Topology()
		return c.checkKeys(f.want, func(key string) bool {
			b := top.Space().Bucket(top.Space().Hash([]byte(key)))
			return top.DataLoss.Suspect.Has(b) || top.DataLoss.Lost.Has(b)
		})
	})
}

func damageFiles(t *testing.T, dir, oldDir, pattern, damage string) {
	if damage == "old" {
		copyFiles(t, oldDir, dir, pattern, true)
		return
	}
	for _, name := range listFiles(t, dir, pattern) {
		path := filepath.Join(dir, name)
		data, err := os.ReadFile(path)
		used := len(bytes.TrimRight(data, "\x00")) // A WAL is padded
		switch {
		case damage == "truncate":
			data = data[:used/2]
		case damage == "zero":
			clear(data)
		case damage == "flip" && used > 0:
			data[used/2] ^= 4
		}
		if err = errors.Join(err, os.WriteFile(path, data, 0o600)); err == nil && damage == "delete" {
			err = os.Remove(path)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// listFiles omits directories and the files that only reserve space.
func listFiles(t *testing.T, dir, pattern string) []string {
	names, err := fs.Glob(os.DirFS(dir), pattern)
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(names, func(name string) bool {
		info, err := os.Stat(filepath.Join(dir, name))
		return err != nil || info.IsDir() || strings.Contains(name, "ballast")
	})
}

func copyFiles(t *testing.T, from, to, pattern string, removeOthers bool) {
	var errs []error
	for _, name := range listFiles(t, to, pattern) {
		if removeOthers {
			errs = append(errs, os.Remove(filepath.Join(to, name)))
		}
	}
	for _, name := range listFiles(t, from, pattern) {
		data, err := os.ReadFile(filepath.Join(from, name))
		path := filepath.Join(to, name)
		errs = append(errs, err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, data, 0o600))
	}
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

var diskPeers = []string{"127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"}

// diskCluster is three nodes with real stores, on an in-memory network of their own.
type diskCluster struct {
	t       *testing.T
	network *memNetwork
	dirs    [3]string
	nodes   [3]*node.Node // Nil if stopped, or if the start has failed
}

// newDiskCluster returns a stopped cluster with copies of the given directories.
func newDiskCluster(t *testing.T, from [3]string) *diskCluster {
	c := &diskCluster{t: t, network: newMemNetwork()}
	for i := range c.dirs {
		c.dirs[i] = t.TempDir()
		copyFiles(t, from[i], c.dirs[i], "*", false)
		copyFiles(t, from[i], c.dirs[i], "*/*", false)
	}
	t.Cleanup(func() { c.stopNodes(0, 1, 2) })
	return c
}

func (c *diskCluster) startNodes(indexes ...int) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, i := range indexes {
		cfg := node.DefaultConfig()
		cfg.DataDir, cfg.Buckets = c.dirs[i], 16
		cfg.Listen, cfg.HTTP = "127.0.0.1:0", "127.0.0.1:0"
		cfg.Peer = diskPeers[i]
		cfg.Join, cfg.Expect = diskPeers, 3
		cfg.Bind, cfg.Dial = c.network.Listen, c.network.Dial
		cfg.CacheBytes, cfg.MemTableBytes = 8<<20, 1<<20
		cfg.RequestTimeout = 500 * time.Millisecond
		cfg.Log = slog.New(slog.DiscardHandler)
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(c.t.Context(), testTimeout)
			defer cancel()
			var err error
			if c.nodes[i], err = node.Start(ctx, cfg); ctx.Err() != nil {
				c.t.Errorf("node %d neither started nor failed: %v", i, err)
			} else if err != nil {
				c.t.Logf("node %d: %v", i, err)
			}
		})
	}
}

func (c *diskCluster) stopNodes(indexes ...int) {
	for _, i := range indexes {
		if c.nodes[i] != nil {
			stop(c.t, c.nodes[i])
			c.nodes[i] = nil
		}
	}
}

func (c *diskCluster) await(try func() error) {
	c.t.Helper()
	deadline, tick := time.Now().Add(testTimeout), time.Tick(100*time.Millisecond)
	for err := try(); err != nil; err = try() {
		if (<-tick).After(deadline) {
			for i, n := range c.nodes {
				if n != nil {
					c.t.Logf("node %d: %s, error %v", i, n.Status().State, n.Err())
				}
			}
			c.t.Fatal(err)
		}
	}
}

func (c *diskCluster) checkReplicated() error {
	for i, n := range c.nodes {
		if s := n.Status(); !s.Ready || s.FaultTolerance.ToleratedFailures() < 1 || s.Job != nil {
			return fmt.Errorf("node %d tolerates no failure", i)
		}
	}
	return nil
}

// readKeys reads all keys at each node that has started.
func (c *diskCluster) readKeys(want map[string]string, check func(key string, res *unkai.Result)) {
	for _, n := range c.nodes {
		var b unkai.Batch
		for key := range want {
			b.Add().Key = []byte(key)
		}
		for n != nil && len(b.Results) < len(b.Ops) {
			done := len(b.Results)
			n.Do(&b)
			for i := done; i < len(b.Results); i++ {
				check(string(b.Ops[i].Key), &b.Results[i])
			}
		}
	}
}

func (c *diskCluster) checkConnected() error {
	running := slices.DeleteFunc(slices.Clone(c.nodes[:]), func(n *node.Node) bool { return n == nil || n.IsWaiting() })
	for i, n := range running {
		if other := running[(i+1)%len(running)]; !n.Reachable(other.ID()) {
			return fmt.Errorf("node %v cannot reach %v", n.ID(), other.ID())
		}
	}
	return nil
}

func (c *diskCluster) checkNoWrongReads(want map[string]string) {
	c.t.Helper()
	c.await(c.checkConnected) // Reads prove nothing while the nodes cannot reach each other
	c.readKeys(want, func(key string, res *unkai.Result) {
		if res.Err == nil && !strings.HasPrefix(key, eventualPrefix) && string(res.Item.Value) != want[key] {
			c.t.Fatalf("%s is %.20q, want %.20q or an error", key, res.Item.Value, want[key])
		}
	})
}

// checkKeys returns an error unless every key is readable, and has its value or mayDiffer.
func (c *diskCluster) checkKeys(want map[string]string, mayDiffer func(key string) bool) (err error) {
	if c.nodes[2] == nil {
		c.t.Fatal("node 2 has not started")
	}
	c.readKeys(want, func(key string, res *unkai.Result) {
		switch {
		case res.Err != nil:
			err = fmt.Errorf("%s: %w", key, res.Err)
		case string(res.Item.Value) == want[key] || mayDiffer != nil && mayDiffer(key):
		case strings.HasPrefix(key, eventualPrefix):
			err = fmt.Errorf("%s is %.20q, want %.20q", key, res.Item.Value, want[key])
		default:
			c.t.Fatalf("%s is %.20q, want %.20q", key, res.Item.Value, want[key])
		}
	})
	return err
}
