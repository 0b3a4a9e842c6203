package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// denseHashes are adjacent to each other, and to the ends of the two parts.
var denseHashes = []uint64{0, 1, 2, 3, 5, 1<<63 - 1, 1 << 63, math.MaxUint64 - 1, math.MaxUint64}

// denseKeys holds the keys of a cluster or a backup by name.
type denseKeys map[string]kv.Listed

// selectRange returns the keys in hash order.
func (d denseKeys) selectRange(r Range) []kv.Listed {
	keys := slices.DeleteFunc(slices.Collect(maps.Values(d)), func(k kv.Listed) bool { return !r.Contains(k.Hash) })
	slices.SortFunc(keys, func(a, b kv.Listed) int {
		return cmp.Or(cmp.Compare(a.Hash, b.Hash), bytes.Compare(a.Key, b.Key))
	})
	return keys
}

func (d denseKeys) changeOneKey(rng *rand.Rand) {
	hash := denseHashes[rng.IntN(len(denseHashes))]
	name := fmt.Sprintf("%x%c", hash, 'a'+rune(rng.IntN(2)))
	k, exists := d[name]
	switch kind := rng.IntN(6); {
	case !exists || kind == 0:
		k = *scanKey(fmt.Sprintf("%d:%s=%d", hash, name, rng.IntN(9)))
		k.Size = 1
	case kind == 1:
		k.Item.Flags++
	case kind == 2:
		k.Item.CAS++
	case kind == 3:
		k.Siblings = []kv.Item{{Value: fmt.Append(nil, rng.IntN(9))}}
	default:
		delete(d, name)
		return
	}
	d[name] = k
}

// countChanges returns the counts of an update from before to d. A new CAS unique alone is no change.
func (d denseKeys) countChanges(before denseKeys) KeyCounts {
	counts := KeyCounts{Previous: int64(len(before)), Total: int64(len(d))}
	for name, k := range d {
		old := before[name]
		if old.Item.CAS = k.Item.CAS; !reflect.DeepEqual(old, k) {
			counts.Changed++
		}
	}
	for name := range before {
		if _, ok := d[name]; !ok {
			counts.Removed++
		}
	}
	return counts
}

// denseNode serves one update, and checks its requests.
type denseNode struct {
	t               *testing.T
	stored, current denseKeys
	sendsAll        bool // As a node of release 0.7.0 does
	window          int
	keys, bytes     int64 // Sent within the requested ranges
}

func (n *denseNode) differs(hash uint64) bool {
	return !reflect.DeepEqual(n.stored.selectRange(Range{hash, hash}), n.current.selectRange(Range{hash, hash}))
}

func (n *denseNode) send(_ context.Context, _ string, q *Request) (io.ReadCloser, error) {
	hashes, stored := q.Hashes(2), n.stored.selectRange(q.Hashes(2))
	isSame := func(f Fingerprint, k kv.Listed) bool { return f == newFingerprint(&k) }
	// A full window still takes the keys of its last hash. It cannot end with the hash 0.
	isTooLarge := len(stored) > n.window && stored[len(stored)-1].Hash > max(1, stored[n.window-1].Hash)
	if !slices.EqualFunc(q.Fingerprints, stored, isSame) || isTooLarge {
		n.t.Errorf("got the request %+v for %d stored keys and a window of %d", q, len(stored), n.window)
	}
	var b bytes.Buffer
	w, err := NewWriter(&b, &Header{Format: Format, Cluster: "a"})
	if n.sendsAll {
		err = errors.Join(err, w.WriteRange(Range{hashes.First, partRange(q.Part, 2).Last}))
	}
	for _, hash := range denseHashes {
		if hash < hashes.First || hash > partRange(q.Part, 2).Last || !n.sendsAll && !n.differs(hash) {
			continue
		}
		if !n.sendsAll {
			err = errors.Join(err, w.WriteRange(Range{hash, hash}))
		}
		for _, k := range n.current.selectRange(Range{hash, hash}) {
			if err = errors.Join(err, w.WriteKey(&k)); hashes.Contains(hash) {
				n.keys, n.bytes = n.keys+1, n.bytes+int64(len(k.Key)+len(k.Item.Value))
			}
		}
	}
	return io.NopCloser(&b), errors.Join(err, w.Close(0))
}

// checkNewFiles checks that an update has written files only for the parts that differ, and only their changes.
func (n *denseNode) checkNewFiles(d *Directory) {
	for part, listed := range d.Manifest.Files {
		var want []string
		isChanged := d.Manifest.Update == 1
		for _, hash := range denseHashes {
			if partRange(part, 2).Contains(hash) && n.differs(hash) {
				isChanged = true
				for _, k := range n.current.selectRange(Range{hash, hash}) {
					want = append(want, formatKey(&k))
				}
			}
		}
		name := parseName(listed[0].Name)
		got, _ := listKeys(n.t, d.newPartIterator(part, listed[:1]))
		gotWords := slices.Sorted(strings.FieldsSeq(got))
		slices.Sort(want)
		if (name.update == d.Manifest.Update) != isChanged ||
			isChanged && name.after > 0 && !slices.Equal(gotWords, want) {
			n.t.Errorf("run %d: %s has %q, but the changes are %q", d.Manifest.Update, name, got, want)
		}
		if needsMerge, err := d.needsMerge(listed); needsMerge || err != nil {
			n.t.Errorf("run %d has left the files %v (%v)", d.Manifest.Update, listed, err)
		}
	}
}

// After each update the directory equals the cluster. The update writes and counts exactly the changes.
func TestUpdatesMatchModel(t *testing.T) {
	rng, path := rand.New(rand.NewPCG(1, 1)), t.TempDir()
	current := denseKeys{}
	for _, hash := range []uint64{5, 1 << 63} { // These keys keep a change file small relative to its part
		k := scanKey(fmt.Sprintf("%d:large%[1]d=%s", hash, strings.Repeat("x", 3000)))
		k.Size = 3000
		current[string(k.Key)] = *k
	}
	stored := denseKeys{}
	for run := range testenv.BySize(testenv.Reduce(25, 3), 75, 500) {
		for range rng.IntN(7) {
			current.changeOneKey(rng)
		}
		n := &denseNode{t: t, stored: stored, current: current, sendsAll: rng.IntN(2) == 0, window: 1 + rng.IntN(4)}
		u := &Updater{Source: newScriptedSource("")}
		u.Parts, u.WindowSize, u.Send = 2, n.window, n.send
		must(t, update(t, u, path))
		d, got := mustOpen(t, path, false), denseKeys{}
		it := d.NewIterator()
		for k, err := it.Next(); !errors.Is(err, io.EOF); k, err = it.Next() {
			must(t, err)
			got[string(k.Key)] = *k
		}
		if !reflect.DeepEqual(got, current) || len(it.Ignored) > 0 || d.Manifest.Keys != int64(len(current)) {
			t.Fatalf("run %d: got %v, want %v; ignored files: %q", run, got, current, it.Ignored)
		}
		_, _, keys, size := u.Progress()
		if want := current.countChanges(stored); u.KeyCounts() != want || keys != n.keys || size != n.bytes {
			t.Fatalf("run %d: got %+v, and %d keys with %d bytes; want %+v, %d and %d",
				run, u.KeyCounts(), keys, size, want, n.keys, n.bytes)
		}
		n.checkNewFiles(d)
		stored = maps.Clone(current)
	}
	checkAllClosed(t, path)
}

// Adjacent changes share a range, but an update must not hold more than a frame of them in memory.
func TestLargeChangesAreWrittenAtOnce(t *testing.T) {
	for _, size := range []int{targetFrameSize, targetFrameSize + 1} {
		var file bytes.Buffer
		c := &changeWriter{out: &Writer{w: &file}, progress: &partProgress{updater: new(Updater)}}
		k := scanKey("1:a=")
		k.Siblings = []kv.Item{{Value: make([]byte, size-len(k.Key))}}
		if must(t, c.replace(Range{1, 1}, []*kv.Listed{k})); file.Len() < size {
			t.Errorf("only %d of %d bytes were written", file.Len(), size)
		}
	}
}

// A range in a change file must end before an unchanged key, whether the node has omitted or sent that key.
func TestChangesSpareUnchangedKeys(t *testing.T) {
	f, _ := newBackup("0..max 1:a=1 2:b=1 3:c=1 4:d=1 5:e=1 9:large=big")
	path := f.write(t)
	must(t, update(t, &Updater{Source: newScriptedSource("1..1 1:a=2 3..5 3:c=2 4:d=1 5:e=2")}, path))
	if got, _ := listKeys(t, openIterator(t, path)); got != "1:a=2 2:b=1 3:c=2 4:d=1 5:e=2 9:large=big" {
		t.Errorf("got %q", got)
	}
}

func TestChangeFileReturnsEachWriteError(t *testing.T) {
	f, _ := newBackup("0..max 1:a=1 2:b=1 3:c=1 4:d=1 6:e=1 7:f=1")
	d := mustOpen(t, f.write(t), false)
	failEachCall(t, func(failure *fault) error {
		s := newScriptedSource("1..1 1:a=2 3..max 3:c=2 4:d=1 6:e=2 7:f=2")
		s.WindowSize = 5
		stored, err := d.openScanner(0, d.Manifest.Files[0])
		defer stored.close()
		must(t, err)
		c := &changeWriter{out: &Writer{w: failure}, progress: &partProgress{updater: new(Updater)}}
		return c.compare(t.Context(), s, Request{}, stored)
	})
}
