package integration_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/kv"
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

// damageSample is the part of the matrix that every run includes.
var damageSample = []string{"wal,truncate,1", "store,delete,3", "sstable,flip,3", "blob,delete,2"}

// Every kind of damage to every kind of file, on one, two and all nodes, while node 2 is behind.
// Strong keys never return a wrong value or a false miss. One damaged node heals. With more, putting
// the files back restores every key, and a recovery instead names each bucket that it could not restore.
func TestDamagedFiles(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	fixture := newDamageFixture(t)
	cases := 0
	for _, file := range fileKinds {
		for _, damage := range damageKinds {
			for _, victims := range [][]int{{1}, {0, 1}, {0, 1, 2}} {
				name := fmt.Sprintf("%s,%s,%d", file[0], damage, len(victims))
				cases++
				if !testenv.IsSampled(cases, 7) && !slices.Contains(damageSample, name) {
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
				b := kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: []byte(key), Value: []byte(f.want[key])}}}
				if value == "" {
					b.Ops[0].Kind = kv.Delete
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
	// A node finds a corrupt block only when it reads it. Pebble then tries every single-bit correction, on each
	// read. Under the race detector, these reads would use up the timeout for the recovery.
	if plan, err := n.Recoverer().PlanRecovery(c.t.Context(), req); err == nil && !plan.Needed {
		c.checkNoWrongReads(f.want)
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
