package offline

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/datadir"
	"unkai/internal/store/disk"
	"unkai/internal/store/disk/layout"
)

func discard(*kv.Listed) error { return nil }

// checkAllClosed fails if the process has an open file below path. It finds none on systems without /proc.
func checkAllClosed(t *testing.T, path string) {
	t.Helper()
	links, _ := filepath.Glob("/proc/self/fd/*")
	for _, link := range links {
		if target, _ := os.Readlink(link); strings.HasPrefix(target, path) {
			t.Fatalf("%s is still open", target)
		}
	}
}

// Each key is exported once, in its newest version and in its own bucket's turn.
func TestExportMergesManyKeys(t *testing.T) {
	top, rng := newTopology(t, 1, 2), rand.New(rand.NewPCG(1, 1))
	newest, records := map[string]uint64{}, []map[string]store.Record{{}, {}}
	for range 120 {
		key, counter := fmt.Sprintf("%c%d", 'a'+rune(rng.IntN(2)), rng.IntN(40)), 1+rng.Uint64N(99)
		if own := records[rng.IntN(2)]; own[key].Ballot == 0 {
			own[key], newest[key] = item(2, counter, fmt.Sprint(counter)), max(newest[key], counter)
		}
	}
	dirs := []string{
		testNode{seat: 1, others: records[0]}.create(t, top), testNode{seat: 2, others: records[1]}.create(t, top),
	}
	for _, prefix := range []string{"", "b"} {
		var got, want []string
		for key, counter := range newest {
			if strings.HasPrefix(key, prefix) {
				bucket := top.Space().Bucket(top.Space().Hash([]byte(key)))
				want = append(want, fmt.Sprintf("%d %s=%d", bucket, key, counter))
			}
		}
		bucket, opts := 0, Options{Dirs: dirs, Prefix: []byte(prefix)}
		opts.OnProgress = func(done, buckets int, keys int64) {
			if bucket++; done != bucket || buckets != testBuckets || keys != int64(len(got)) {
				t.Errorf("the progress is %d of %d buckets and %d keys, want %d and %d",
					done, buckets, keys, bucket, len(got))
			}
		}
		r, err := Export(t.Context(), opts, func(k *kv.Listed) error {
			got = append(got, fmt.Sprintf("%d %s=%s", bucket, k.Key, strings.TrimSpace(string(k.Item.Value))))
			return nil
		})
		check(t, err)
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) || r.Keys != int64(len(want)) || !r.IsComplete() || len(r.MaybeStale) > 0 {
			t.Errorf("prefix %q: got %q and %+v, want %q", prefix, got, r, want)
		}
	}

	failure := errors.New("the disk is full")
	fail := func(*kv.Listed) error { return failure }
	if _, err := Export(t.Context(), Options{Dirs: dirs}, fail); !errors.Is(err, failure) {
		t.Errorf("the output fails, but got %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Export(ctx, Options{Dirs: dirs}, discard); !errors.Is(err, context.Canceled) {
		t.Errorf("the export is canceled, but got %v", err)
	}
	checkAllClosed(t, dirs[0])
}

// matchesAll reports whether each text contains its piece of want. Semicolons separate the pieces.
func matchesAll(texts []string, want string) bool {
	return slices.EqualFunc(texts, strings.FieldsFunc(want, func(r rune) bool { return r == ';' }), strings.Contains)
}

func TestExportNamesDamagedFiles(t *testing.T) {
	path := testNode{seat: 1, record: item(2, 5, "a"), lose: "synced"}.create(t, newTopology(t, 1, 2))
	identity, err := datadir.File(filepath.Join(path, "node")).Load()
	check(t, err)
	garbage := func(file string) error { return os.WriteFile(file, []byte("garbage"), 0o600) }
	save := func(text string) func(string) error {
		return func(file string) error { return datadir.File(file).Save([]byte(text)) }
	}
	for _, test := range []struct {
		file            string // A pattern
		create          func(file string) error
		keys            int64
		problems, notes string
	}{
		{"node", garbage, 1, "identity is unreadable", ""},
		{"node", save(strings.Replace(string(identity), "disk", "memory", 1)), 0, "kept its keys in memory", ""},
		{"topology", garbage, 1, "topology is unreadable", "no directory has a topology"},
		{"topology", save("{"), 1, "topology is unreadable", "no directory has a topology"},
		{"mark", garbage, 1, "store generation", ""},
		{"mark", save("9"), 1, "older", ""},
		{"book", garbage, 1, "address book", ""},
		{"store", garbage, 0, "reading the store", ""},
		{"store/*.blob", garbage, 0, "skipped 1 unreadable record", ""},
	} {
		file, aside := filepath.Join(path, test.file), filepath.Join(t.TempDir(), "original")
		names, _ := filepath.Glob(file)
		if len(names) > 0 {
			file = names[0]
			check(t, os.Rename(file, aside))
		}
		check(t, test.create(file))
		r, err := Export(t.Context(), Options{Dirs: []string{path}}, discard)
		if err != nil || r.Keys != test.keys || !matchesAll(r.Problems, test.problems) ||
			!matchesAll(r.Notes, test.notes) {
			t.Errorf("%s, %s: got %+v, %v", test.file, test.problems, r, err)
		}
		checkAllClosed(t, path)
		if check(t, os.Remove(file)); len(names) > 0 {
			check(t, os.Rename(aside, file))
		}
	}

	// A newer release may have written keys that this one would miss.
	check(t, os.WriteFile(filepath.Join(path, "store", "marker.format-version.000099.099"), nil, 0o600))
	if _, err := Export(t.Context(), Options{Dirs: []string{path}}, discard); !errors.Is(err, layout.ErrNewerFormat) {
		t.Errorf("got %v for a newer store", err)
	}
}

// A corrupt block of an SSTable makes exactly the buckets stale whose records it may have held.
func TestCorruptBlockAffectsOnlyItsBuckets(t *testing.T) {
	top, rng, records := newTopology(t, 1, 2), rand.NewChaCha8([32]byte{}), map[string]store.Record{}
	for i := range 400 {
		r := item(2, 5, "")
		r.Item.Value = r.Item.Value[:100]
		_, _ = rng.Read(r.Item.Value) // It never fails
		records[fmt.Sprint(i)] = r
	}
	damaged := testNode{seat: 1, others: records, lose: "reserve"}.create(t, top)
	tables, _ := filepath.Glob(filepath.Join(damaged, "store", "*.sst"))
	for _, name := range tables {
		data, err := os.ReadFile(name)
		check(t, err)
		if len(data) > 20_000 {
			data[len(data)/2] ^= 1
			check(t, os.WriteFile(name, data, 0o600))
		}
	}
	r, err := Export(t.Context(), Options{Dirs: []string{damaged, testNode{seat: 2}.create(t, top)}},
		func(k *kv.Listed) error {
			delete(records, string(k.Key))
			return nil
		})
	check(t, err)
	affected := map[int]bool{}
	for key := range records {
		affected[int(top.Space().Bucket(top.Space().Hash([]byte(key))))] = true
	}
	want := slices.Sorted(maps.Keys(affected))
	if len(want) == 0 || !slices.Equal(r.MaybeStale, want) || !matchesAll(r.Problems, ".sst is corrupt") {
		t.Errorf("got %+v, but the buckets %v have lost keys", r, want)
	}
}

func TestBareStoresMustHaveSameBuckets(t *testing.T) {
	var dirs []string
	for _, buckets := range []int{testBuckets, 2 * testBuckets} {
		dirs = append(dirs, t.TempDir())
		e, err := disk.Open(disk.Config{
			Dir: dirs[len(dirs)-1], Buckets: buckets, CacheBytes: 1, ReserveBytes: 1,
			Log: slog.New(slog.DiscardHandler),
		})
		check(t, err)
		check(t, e.Close())
	}
	if _, err := summarizeExport(t, dirs...); err == nil || !strings.Contains(err.Error(), "different clusters") {
		t.Errorf("got %v", err)
	}
}

func TestNewestTopologyIsChosen(t *testing.T) {
	older, newer := newTopology(t, 1, 2), newTopology(t, 1, 2)
	newer.Epoch, newer.FlushAt = older.Epoch+1, testNow
	newer.Namespaces = []topology.Namespace{{Prefix: []byte("cart:"), R: 1, W: 1}}
	check(t, newer.Seal())
	for _, order := range [][]*topology.Topology{{older, nil, newer}, {nil, newer, older}} {
		for now, isDue := range map[int64]bool{testNow - 1: false, testNow: true} {
			x := &exporter{opts: Options{Now: now}}
			for _, top := range order {
				x.dirs = append(x.dirs, &nodeDir{top: top})
			}
			check(t, x.chooseTopology())
			isFlushed := x.flushes.FlushOf([]byte("key")).Epoch > newer.Epoch
			if x.top != newer || isFlushed != isDue || matchesAll(x.report.Notes, "flush_all is due") != isDue {
				t.Errorf("at %d: got epoch %d and the notes %q; flushed is %t",
					now, x.top.Epoch, x.report.Notes, isFlushed)
			}
		}
	}
}

// A due flush of a prefix removes only the keys with that prefix.
func TestDueFlushOfPrefix(t *testing.T) {
	top, err := newTopology(t, 1, 2).FlushKeys(topology.FlushScope{Prefix: []byte("cart:")}, testNow)
	check(t, errors.Join(err, top.Seal()))
	x := &exporter{opts: Options{Now: testNow}, dirs: []*nodeDir{{top: &top}}}
	check(t, x.chooseTopology())
	for key, want := range map[string]bool{"cart:1": true, "user:1": false} {
		if isFlushed := x.flushes.FlushOf([]byte(key)).Epoch > top.Epoch; isFlushed != want {
			t.Errorf("%s: flushed is %t", key, isFlushed)
		}
	}
}

// Without its own announcement, a directory cannot be compared with another one.
func TestOldCopyNeedsLaterAnnouncement(t *testing.T) {
	other := &nodeDir{announcements: map[kv.NodeID]int64{1: 5}}
	for _, test := range []struct {
		own  map[kv.NodeID]int64
		want bool
	}{{map[kv.NodeID]int64{1: 4}, true}, {map[kv.NodeID]int64{1: 5}, false}, {nil, false}} {
		if d := (&nodeDir{id: 1, announcements: test.own}); d.isOlderThan(other) != test.want {
			t.Errorf("%v: want %t", test.own, test.want)
		}
	}
}

// A node that has lost its data has a new seat. A directory must match the replica in both ID and seat.
func TestReplicaIsIdentifiedByNodeAndSeat(t *testing.T) {
	top := newTopology(t, 1, 2)
	for _, test := range []struct {
		node, seat kv.Seat
		want       bool
	}{{1, 1, true}, {1, 5, false}, {4, 1, false}} {
		s := &source{dir: &nodeDir{id: idOf(test.node), seat: test.seat}}
		if s.startBucket(top, 0); s.isReplica != test.want {
			t.Errorf("%+v: got %t", test, s.isReplica)
		}
	}
}
