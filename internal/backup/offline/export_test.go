package offline

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/datadir"
	"unkai/internal/store/disk"
	"unkai/internal/test/testenv"
)

const (
	testBuckets = 16
	testNow     = 1 << 40
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func idOf(seat kv.Seat) kv.NodeID { return kv.NodeID(2*seat + 1) }

// newTopology returns a cluster in which seats 1 to 3 have all buckets, and seat 4 has none.
func newTopology(t *testing.T, cluster uint64, quorum int) *topology.Topology {
	top := topology.New(cluster, testBuckets, 3, quorum, quorum, topology.Node{ID: idOf(1), Weight: 1})
	for seat := kv.Seat(2); seat <= 4; seat++ {
		top.Nodes = append(top.Nodes, topology.Node{ID: idOf(seat), Seat: seat, Incarnation: 1, State: topology.Attached, Weight: 1})
	}
	top.MaxSeat, top.Epoch, top.FlushEpoch = 4, 9, 2
	for b := range top.ReplicaSets {
		top.ReplicaSets[b].Replicas = []kv.Seat{1, 2, 3}
	}
	check(t, top.Seal())
	return &top
}

// testNode describes a data directory.
type testNode struct {
	seat      kv.Seat
	record    store.Record // Of the key "key"
	others    map[string]store.Record
	hint      store.Record
	purgedAt  uint64 // The counter of the minimum ballot and the watermark
	announced int64  // The last announcement that the node knows of seat 1
	lose      string // A pattern of files to delete
	isBare    bool   // Only the store is left
}

func (n testNode) create(t *testing.T, top *topology.Topology) string {
	path, key := t.TempDir(), []byte("key")
	dir, err := datadir.Open(path, "disk", func() (uint64, error) { return uint64(idOf(n.seat)), nil })
	check(t, err)
	check(t, dir.TopologyFile().Save(top.Encode()))
	check(t, datadir.File(filepath.Join(path, "book")).Save(fmt.Appendf(nil, `{%q: {"told": %d}}`, idOf(1).String(), n.announced)))
	b := top.Space().Bucket(top.Space().Hash(key))
	write := func(path, synced string, r store.Record, others map[string]store.Record) {
		cfg := disk.Config{Dir: path, SyncedFile: synced, Buckets: testBuckets, CacheBytes: 1, ReserveBytes: 1, Log: slog.New(slog.DiscardHandler)}
		e, err := disk.Open(cfg)
		check(t, err)
		records := map[string]store.Record{}
		if maps.Copy(records, others); r.Promise != 0 {
			records[string(key)] = r
		}
		done := make(store.Result, len(records))
		for key, r := range records {
			hash := top.Space().Hash([]byte(key))
			b := top.Space().Bucket(hash)
			e.Write(&store.Write{Bucket: b, Hash: hash, Key: []byte(key), Record: r, Callback: done})
		}
		for range records {
			check(t, <-done)
		}
		check(t, errors.Join(e.RaiseMinBallot(b, kv.MakeBallot(n.purgedAt, 0)), e.SetWatermark(b, kv.Watermark{Counter: n.purgedAt, Seat: 4}), e.Close()))
		if n.lose != "" { // A start flushes the WAL
			e, err = disk.Open(cfg)
			check(t, err)
			check(t, e.Close())
		}
	}
	write(dir.StorePath(), dir.SyncedPath(), n.record, n.others)
	if n.hint.Ballot != 0 {
		write(dir.HintsPath(), dir.HintsSyncedPath(), n.hint, nil)
	}
	if n.lose != "" {
		names, err := filepath.Glob(filepath.Join(path, n.lose))
		check(t, errors.Join(err, os.RemoveAll(names[0])))
	}
	check(t, dir.Close())
	if n.isBare {
		bare := filepath.Join(t.TempDir(), "bare")
		check(t, os.Rename(dir.StorePath(), bare))
		return bare
	}
	return path
}

// item returns a strong record whose value goes to a blob file.
func item(epoch kv.Epoch, counter uint64, value string) store.Record {
	b := kv.MakeBallot(counter, 1)
	return store.Record{Ballot: b, Promise: b, Epoch: epoch, Item: kv.Item{CAS: uint64(b), Value: fmt.Appendf(nil, "%600s", value)}}
}

func sibling(seat kv.Seat, counter uint64, value string) store.Record {
	dot := kv.MakeBallot(counter, seat)
	r, _ := store.EncodeCausal(&causal.Record{
		Versions: []causal.Version{{Dot: dot, ValueDot: dot, Epoch: 2, Item: kv.Item{CAS: uint64(dot), Value: []byte(value)}}},
		Seen:     causal.Context{Intervals: []causal.Interval{{Seat: seat, First: counter, Last: counter}}},
	}, nil)
	return r
}

// summarizeExport returns the exported values, followed by the findings of the report.
func summarizeExport(t *testing.T, dirs ...string) (string, error) {
	var words []string
	r, err := Export(t.Context(), Options{Dirs: dirs, Now: testNow}, func(k *kv.Listed) error {
		for _, it := range append([]kv.Item{k.Item}, k.Siblings...) {
			words = append(words, strings.TrimSpace(string(it.Value)))
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	add := func(word string, applies bool) {
		if applies {
			words = append(words, word)
		}
	}
	add("+old", slices.ContainsFunc(r.Notes, func(note string) bool { return strings.Contains(note, "older copy") }))
	add("+uncovered", len(r.Uncovered) > 0)
	add("+stale", len(r.MaybeStale) > 0)
	add("+unreadable", r.Unreadable.Count > 0)
	add("+maybe-deleted", r.MaybeDeleted.Count > 0)
	add("+incomplete", !r.IsComplete())
	return strings.Join(words, " "), nil
}

func TestExport(t *testing.T) {
	testenv.SkipIfShort(t)
	strong, eventual := newTopology(t, 1, 2), newTopology(t, 1, 1)
	a, b, expired := item(2, 5, "a"), item(2, 6, "b"), item(2, 7, "c")
	expired.Item.Expiry = testNow
	tombstone := store.Record{Ballot: b.Ballot, Promise: b.Ballot, Epoch: 2, Tombstone: true}
	promise := store.Record{Promise: b.Ballot}
	malformed := sibling(1, 5, "a")
	malformed.CausalMeta = []byte{0xff}
	created := map[string]string{} // An export changes no file, so the cases share directories
	for _, c := range []struct {
		name  string
		top   *topology.Topology
		nodes []testNode
		want  string
	}{
		{"newest ballot", strong, []testNode{{seat: 1, record: a}, {seat: 2, record: b}}, "b"},
		{"newest epoch", strong, []testNode{{seat: 1, record: item(3, 1, "a")}, {seat: 2, record: b}}, "a"},
		{"one node twice", strong, []testNode{{seat: 1, record: a}, {seat: 1, record: a}}, "a +stale"},
		{"tombstone", strong, []testNode{{seat: 1, record: a}, {seat: 2, record: tombstone}}, ""},
		{"expired", strong, []testNode{{seat: 1, record: a}, {seat: 2, record: expired}}, ""},
		{"flushed", strong, []testNode{{seat: 1, record: item(1, 5, "a")}}, "+stale"},
		{"missed write", strong, []testNode{{seat: 1, record: a}, {seat: 2, purgedAt: 4}}, "a"},
		{"missed or purged", strong, []testNode{{seat: 1, record: a}, {seat: 2, purgedAt: 6}}, "a +maybe-deleted"},
		{"purged by a quorum", strong, []testNode{{seat: 1, record: a}, {seat: 2, purgedAt: 6}, {seat: 3, purgedAt: 6}}, ""},
		{"purged after a snapshot", strong, []testNode{{seat: 1, record: a}, {seat: 2, purgedAt: 6, announced: 1}},
			"+old +stale +incomplete"},
		{"former replica", strong, []testNode{{seat: 4, record: b}, {seat: 1}, {seat: 2}}, ""},
		{"only a former replica", strong, []testNode{{seat: 4, record: b}}, "b +uncovered +incomplete"},
		{"only a promise", strong, []testNode{{seat: 1, record: promise}, {seat: 2}}, ""},
		{"lost value", strong, []testNode{{seat: 1, record: a, lose: "store/*.blob"}}, "+stale +unreadable +incomplete"},
		{"lost value with a replica", strong, []testNode{{seat: 1, record: b, lose: "store/*.blob"}, {seat: 2, record: a}}, "a +stale +incomplete"},
		{"lost manifest", strong, []testNode{{seat: 1, record: a, lose: "store/marker.manifest*"}}, "a +stale +incomplete"},
		{"lost store", strong, []testNode{{seat: 1, record: a, lose: "store"}}, "+uncovered +incomplete"},
		{"lost topology", strong, []testNode{{seat: 1, record: a, lose: "topology"}}, "a +stale +incomplete"},
		{"lost store with a replica", strong, []testNode{{seat: 1, record: a, lose: "store"}, {seat: 2, record: b}},
			"b +stale +incomplete"},
		{"lost manifest with a replica", strong,
			[]testNode{{seat: 1, record: a, lose: "store/marker.manifest*"}, {seat: 2}}, "a +stale +incomplete"},
		{"no witness without a topology", strong,
			[]testNode{{seat: 1, record: a}, {seat: 2, purgedAt: 6, lose: "topology"}}, "a +incomplete"},
		{"former replica is no witness", strong, []testNode{{seat: 1, record: a}, {seat: 4, purgedAt: 6}}, "a +stale"},
		{"old copy and current state", strong,
			[]testNode{{seat: 1, record: a}, {seat: 1, record: b, announced: 1}, {seat: 2}}, "b +old"},
		{"old copy is a witness", strong, []testNode{{seat: 1, record: b, announced: 1}, {seat: 1, purgedAt: 7}},
			"b +old +stale +maybe-deleted"},
		{"only an old copy", strong, []testNode{{seat: 1, record: a}, {seat: 4, announced: 1}},
			"a +old +uncovered +incomplete"},
		{"bare store", strong, []testNode{{seat: 4, record: b, isBare: true}, {seat: 1}, {seat: 2}}, "b +stale"},
		{"malformed siblings", eventual, []testNode{{seat: 1, record: malformed}, {seat: 2}, {seat: 3}},
			"+stale +unreadable +incomplete"},
		{"siblings and hints", eventual, []testNode{{seat: 1, record: sibling(1, 5, "a")}, {seat: 2, hint: sibling(2, 6, "b")}, {seat: 3}}, "b a"},
		{"hint of a purged key", eventual, []testNode{{seat: 1, purgedAt: 7}, {seat: 2, hint: sibling(2, 6, "b")}}, "+stale"},
		{"record of the other mode", eventual, []testNode{{seat: 1, record: a}}, "+stale"},
	} {
		var dirs []string
		for _, n := range c.nodes {
			id := fmt.Sprint(c.top == strong, n)
			if created[id] == "" {
				created[id] = n.create(t, c.top)
			}
			dirs = append(dirs, created[id])
		}
		t.Run(c.name, func(t *testing.T) {
			for range 2 {
				if got, err := summarizeExport(t, dirs...); got != c.want || err != nil {
					t.Errorf("got %q, %v; want %q", got, err, c.want)
				}
				slices.Reverse(dirs)
			}
		})
	}
}

func TestExportRejectsDirectories(t *testing.T) {
	node := testNode{seat: 1, record: item(2, 5, "a")}
	own, running, foreign := node.create(t, newTopology(t, 1, 2)), t.TempDir(), node.create(t, newTopology(t, 2, 2))
	lock, err := datadir.Open(running, "disk", func() (uint64, error) { return 1, nil })
	check(t, err)
	node.lose = "topology"
	for dir, want := range map[string]string{
		foreign:                              "different clusters",
		node.create(t, newTopology(t, 2, 2)): "different clusters",
		running:                              "running node",
		t.TempDir():                          "not an Unkai data directory",
	} {
		if _, err := summarizeExport(t, own, dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	check(t, lock.Close())
}

// The store of a data directory has an identity and a topology beside it. An export must not ignore them.
func TestExportAcceptsBareStoreOnlyOutsideNode(t *testing.T) {
	dir := testNode{seat: 1, record: item(2, 5, "a")}.create(t, newTopology(t, 1, 2))
	inside, outside := filepath.Join(dir, "store"), filepath.Join(t.TempDir(), "store")
	if got, err := summarizeExport(t, inside); err == nil {
		t.Errorf("exported %q from the store inside a data directory", got)
	}
	check(t, os.Rename(inside, outside))
	if got, err := summarizeExport(t, outside); err != nil || !strings.HasPrefix(got, "a ") {
		t.Errorf("got %q, %v", got, err)
	}
}
