package pebblefmt

import (
	"cmp"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
)

// buildWAL returns a WAL with one batch for each run of consecutive sequence numbers.
func buildWAL(t *testing.T, writes ...write) Log {
	var batches [][]byte
	for i, w := range writes {
		if i == 0 || w.seqNum != writes[i-1].seqNum+1 {
			batches = append(batches, append(binary.LittleEndian.AppendUint64(nil, w.seqNum), 1, 0, 0, 0))
		}
		b := &batches[len(batches)-1]
		*b = append(append(*b, byte(w.kind), byte(len(w.key))), w.key...)
		if w.value != "" {
			*b = append(append(*b, byte(len(w.value))), w.value...)
		}
	}
	log, _ := syncedWAL.build(t, batches...)
	return log
}

// source is a WAL or an SSTable of a random store.
type source struct {
	points   []write
	deletion write // A range deletion
	contains func(key string) bool
}

// addRandomSource writes a WAL or an SSTable, which may be virtual. It takes its sequence numbers from seqNums.
func addRandomSource(t *testing.T, rng *rand.Rand, cfg *ScanConfig, seqNums []int) source {
	randomKey := func() string { return string(rune('a' + rng.IntN(6))) }
	s := source{contains: func(string) bool { return true }}
	for _, seqNum := range seqNums[1:] {
		w := set(randomKey(), uint64(seqNum))
		if rng.IntN(6) == 0 {
			w.kind, w.value = pebble.InternalKeyKindDelete, ""
		}
		s.points = append(s.points, w)
	}
	start := randomKey()
	s.deletion = deleteRange(start, string(rune(start[0])+1+rng.Int32N(2)), uint64(seqNums[0]))
	if rng.IntN(3) == 0 {
		writes := append(slices.Clone(s.points), s.deletion)
		slices.SortFunc(writes, func(a, b write) int { return cmp.Compare(a.seqNum, b.seqNum) })
		cfg.WALs = append(cfg.WALs, buildWAL(t, writes...))
		return s
	}
	for i := range s.points {
		if s.points[i].kind == pebble.InternalKeyKindSet && rng.IntN(3) == 0 {
			s.points[i].kind = pebble.InternalKeyKindSetWithDelete
		}
	}
	slices.SortFunc(s.points, func(a, b write) int {
		return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(b.seqNum, a.seqNum))
	})
	a, b, isExclusive := randomKey(), randomKey(), rng.IntN(2) == 0
	first, last := min(a, b), max(a, b)
	table := keyRange(first, last, rng.IntN(2) == 0, isExclusive)
	if table.IsVirtual {
		s.contains = func(key string) bool { return first <= key && (key < last || (key == last && !isExclusive)) }
	}
	table.File = uint64(len(cfg.Manifest.Tables) + 1)
	cfg.Manifest.Tables[table.File] = table
	blockSize := []int{1, 4096}[rng.IntN(2)]
	cfg.FS.(*testDisk).write(t, TableName(table.File), buildTable(t, blockSize, append(s.points, s.deletion)...))
	return s
}

// A scan returns each source's newest version of each key, unless a later deletion covers it.
func TestScannerMergesRandomSources(t *testing.T) {
	for seed := range uint64(30) {
		const writesPerSource = 5
		rng, cfg := rand.New(rand.NewPCG(seed, 0)), configOf(newTestDisk(t))
		var sources []source
		for seqNums := range slices.Chunk(rng.Perm(writesPerSource*(1+rng.IntN(7))), writesPerSource) {
			sources = append(sources, addRandomSource(t, rng, &cfg, seqNums))
		}
		var want []string
		for key := range strings.SplitSeq("abcdef", "") {
			var history []write
			for _, s := range sources {
				if !s.contains(key) {
					continue
				}
				versions := slices.DeleteFunc(slices.Clone(s.points), func(w write) bool { return w.key != key })
				if len(versions) > 0 {
					history = append(history, slices.MinFunc(versions, compareNewestFirst))
				}
				if d := s.deletion; d.key <= key && key < d.value {
					history = append(history, write{seqNum: d.seqNum})
				}
			}
			slices.SortFunc(history, compareNewestFirst)
			for i := 0; i < len(history) && history[i].value != ""; i++ {
				want = append(want, history[i].value)
			}
		}
		if got, losses := scanAll(t, cfg); got != strings.Join(want, " ") || losses != nil {
			t.Errorf("seed %d: got %q and the losses %v, want %q", seed, got, losses, want)
		}
	}
}

func compareNewestFirst(a, b write) int { return cmp.Compare(b.seqNum, a.seqNum) }

// A scan reads the tables that the manifest lists or a WAL ingests. With ReadUnlisted, it adds those that the
// manifest has never mentioned.
func TestScannerSelectsTables(t *testing.T) {
	disk := newTestDisk(t)
	disk.write(t, TableName(1), buildTable(t, 1, set("a", 0), set("b", 5), set("c", 5)))
	disk.write(t, TableName(2), buildTable(t, 1, set("deleted", 1)))
	disk.write(t, TableName(3), buildTable(t, 1, set("x", 1), set("y", 1)))
	disk.write(t, TableName(4), buildTable(t, 1, set("b", 0)))
	cfg := configOf(disk, Table{File: 1})
	cfg.Files.Tables, cfg.Manifest.Sizes[2] = []uint64{1, 2, 3, 4}, 1
	cfg.WALs = []Log{buildWAL(t), buildWAL(t,
		write{kind: pebble.InternalKeyKindExcise, seqNum: 10, key: "b", value: "d"},
		write{kind: pebble.InternalKeyKindIngestSST, seqNum: 11, key: "\x04"},
	)}
	for readsUnlisted, want := range map[bool]string{false: "a0 b0", true: "a0 b0 x1 y1"} {
		cfg.ReadUnlisted = readsUnlisted
		if got, _ := scanAll(t, cfg); got != want {
			t.Errorf("ReadUnlisted is %t: got %q, want %q", readsUnlisted, got, want)
		}
	}
}

// newBlobScanner returns a scanner of a table with one separated value, and that value's version. The blob files 11
// to 14 hold "a" to "d" at its place. The manifest mentions 11 and 12, and maps blob ID 5 to file 11.
func newBlobScanner(t *testing.T, blobIDs []uint64, readsUnlisted bool) (*Scanner, *Version) {
	disk, w := newTestDisk(t), set("key", 1)
	cfg := configOf(disk, Table{File: 1, BlobIDs: blobIDs})
	for i, value := range []string{"a", "b", "c", "d", "too long"} {
		data, handles := buildBlobFile(t, []string{value})
		w.handle = cmp.Or(w.handle, &handles[0])
		cfg.Files.Blobs = append(cfg.Files.Blobs, uint64(11+i))
		disk.write(t, BlobName(uint64(11+i)), data)
	}
	disk.write(t, TableName(1), buildTable(t, 1, w))
	cfg.Manifest.Blobs[5], cfg.Manifest.Sizes[11], cfg.Manifest.Sizes[12] = Blob{File: 11}, 1, 1
	cfg.ReadUnlisted = readsUnlisted
	s := NewScanner(cfg)
	t.Cleanup(s.Close)
	return s, &s.Next()[0]
}

// listOffers returns the values that ReadValue offers if the caller accepts only the given ones.
func listOffers(s *Scanner, v *Version, accepted string) (offered string) {
	s.ReadValue(v, func(value []byte) bool {
		offered += string(value)
		return strings.Contains(accepted, string(value))
	})
	return offered
}

// ReadValue searches other files only if the manifest does not lead to the value. It tries the files of earlier
// matches first.
func TestReadValueSearchesBlobFiles(t *testing.T) {
	type read struct{ accepted, want string }
	for name, c := range map[string]struct {
		blobIDs       []uint64
		readsUnlisted bool
		reads         []read
	}{
		"listed":             {[]uint64{5}, false, []read{{"a", "a"}, {"c", "a"}}},
		"unlisted table":     {nil, false, []read{{"a", ""}}},
		"unlisted rewrite":   {[]uint64{5}, true, []read{{"a", "a"}, {"c", "acd"}, {"c", "ac"}}},
		"lost blob file":     {[]uint64{6}, true, []read{{"d", "cd"}}},
		"search of any file": {nil, true, []read{{"ac", "abcd"}, {"a", "ac"}, {"c", "ac"}, {"d", "acabcd"}}},
	} {
		s, v := newBlobScanner(t, c.blobIDs, c.readsUnlisted)
		for i, r := range c.reads {
			if got := listOffers(s, v, r.accepted); got != r.want || v.ValueLen() != 1 {
				t.Errorf("%s, read %d: offers %q of the length %d, want %q", name, i, got, v.ValueLen(), r.want)
			}
		}
	}
}

// The search for a lost blob file becomes rare, but does not end.
func TestSearchForLostBlobFileBacksOff(t *testing.T) {
	s, v := newBlobScanner(t, nil, true)
	for failure := 1; failure <= 2*searchInterval; failure++ {
		searches := listOffers(s, v, "") != ""
		if isSkipped := failure > searchInterval && failure < 2*searchInterval; searches == isSkipped {
			t.Fatalf("failure %d: searches is %t", failure, searches)
		}
	}
}
