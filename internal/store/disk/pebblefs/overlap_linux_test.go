package pebblefs

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// otherDescriptor is a file that reports the descriptor of another.
type otherDescriptor struct {
	vfs.File
	fd uintptr
}

func (f otherDescriptor) Fd() uintptr { return f.fd }

// A read returns the same bytes whether none, some or all of its pages are cached.
func TestOverlappedReads(t *testing.T) {
	const pageSize, pages = 4096, 256
	want, name := make([]byte, pages*pageSize), filepath.Join(t.TempDir(), "file")
	_, _ = rand.NewChaCha8([32]byte{}).Read(want) // It never fails
	if err := os.WriteFile(name, want, 0o600); err != nil {
		t.Fatal(err)
	}
	var deviceReads atomic.Int64
	if _, err := (OverlapFS{vfs.Default, &deviceReads}).Open(name+".missing", vfs.RandomReadsOption); err == nil {
		t.Error("a missing file was opened")
	}
	f, err := OverlapFS{vfs.Default, &deviceReads}.Open(name, vfs.RandomReadsOption)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }() // The file is read-only
	if err := errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, pageSize+100) // Each read starts in a page that the previous one has loaded
	for range 2 {
		for off := 0; off+len(got) <= len(want); off += pageSize {
			if n, err := f.ReadAt(got, int64(off)); err != nil || !bytes.Equal(got[:n], want[off:][:len(got)]) {
				t.Fatalf("offset %d: got %d bytes that differ from the file, and error %v", off, n, err)
			}
		}
	}
	t.Logf("%d reads missed the page cache", deviceReads.Load()) // None on a file system in memory
	writeOnly, err := os.OpenFile(name, os.O_WRONLY, 0)          // Its non-blocking reads fail.
	must(t, err)
	defer func() { must(t, writeOnly.Close()) }()
	before := deviceReads.Load()
	unsupported := &overlapFile{File: otherDescriptor{f, writeOnly.Fd()}, deviceReads: &deviceReads}
	if _, err := unsupported.ReadAt(got, 0); err != nil || !bytes.HasPrefix(want, got) || deviceReads.Load() != before {
		t.Errorf("without non-blocking reads: got wrong bytes, a device read or the error %v", err)
	}
	if n, err := f.ReadAt(got, int64(len(want)-10)); n != 10 || !errors.Is(err, io.EOF) {
		t.Errorf("reading past the end: got %d bytes and error %v, want 10 and EOF", n, err)
	}
}
