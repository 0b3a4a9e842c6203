package disk

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
	"unkai/internal/store/disk/pebblefs"
)

// Large blocks are verified before Pebble searches them for a flipped bit. Only corrupt blocks are
// rejected, whether or not they are compressed.
func TestLargeBlocksAreVerifiedBeforePebble(t *testing.T) {
	const bucket = 2
	mem := vfs.NewMem()
	e := mustOpen(t, withInlineValues(testConfig(mem)))
	d := newWaiter()
	values := map[string][]byte{}
	for _, size := range []int{10, 4 << 10, pebblefs.MinVerifiedBlock - 100, pebblefs.MinVerifiedBlock, pebblefs.MinVerifiedBlock + 100, 20_000, 70_000, 1 << 20} {
		random := make([]byte, size)
		for i := range random {
			random[i] = byte(rand.Uint32())
		}
		values[fmt.Sprintf("random %d", size)] = random
		values[fmt.Sprintf("plain %d", size)] = bytes.Repeat([]byte("plain text "), size/11+1)[:size]
	}
	for key, value := range values {
		w := store.Write{Bucket: bucket, Hash: testHash(key), Key: []byte(key), Record: benchRecord(1<<16, value), Callback: d}
		e.Write(&w)
		if err := d.wait(); err != nil {
			t.Fatal(err)
		}
	}
	if err := e.db.Flush(); err != nil {
		t.Fatal(err)
	}
	if err := e.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false); err != nil {
		t.Fatal(err)
	}
	mustClose(t, e)
	e = mustOpen(t, withInlineValues(testConfig(mem))) // nothing is cached
	for key, value := range values {
		if _, v, err := e.Get(bucket, testHash(key), []byte(key), nil, 1); err != nil || !bytes.Equal(v, value) {
			t.Errorf("%s: got %d bytes and error %v", key, len(v), err)
		}
	}
	mustClose(t, e)

	const corruptKey = "random 1048576"
	flipBitInTable(t, mem, values[corruptKey][len(values[corruptKey])/2:][:32])
	e = mustOpen(t, withInlineValues(testConfig(mem)))
	for key, value := range values {
		_, v, err := e.Get(bucket, testHash(key), []byte(key), nil, 1)
		switch {
		case key != corruptKey && (err != nil || !bytes.Equal(v, value)):
			t.Errorf("%s: got %d bytes and error %v", key, len(v), err)
		case key == corruptKey && (!errors.Is(err, store.ErrCorrupt) || !pebble.IsCorruptionError(err) || !strings.Contains(err.Error(), "the block at")):
			t.Errorf("%s: got %d bytes and error %v, want a block checksum mismatch", key, len(v), err)
		}
	}
	mustClose(t, e)
}

// flipBitInTable flips a bit in the SSTable that contains needle.
func flipBitInTable(t *testing.T, fs vfs.FS, needle []byte) {
	t.Helper()
	names, err := fs.List("store")
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range names {
		if !strings.HasSuffix(n, ".sst") {
			continue
		}
		f, err := fs.OpenReadWrite(fs.PathJoin("store", n), vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		data, err := io.ReadAll(f)
		if err != nil {
			t.Fatal(err)
		}
		if at := bytes.Index(data, needle); at >= 0 {
			if _, err := f.WriteAt([]byte{data[at] ^ 4}, int64(at)); err != nil {
				t.Fatal(err)
			}
			if err := f.Close(); err != nil {
				t.Fatal(err)
			}
			return
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
	t.Fatal("no SSTable contains the bytes")
}
