package pebblefs

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/pebblefmt"
)

const blobName = "store/000001.blob"

// buildBlobFile returns a blob file with three blocks of different sizes.
func buildBlobFile(t *testing.T) []byte {
	var file objstorage.MemObj
	w := blob.NewFileWriter(1, &file, blob.FileWriterOptions{})
	for _, value := range []string{"first", "the second value", "3"} {
		w.AddValue([]byte(value))
		w.FlushForTesting()
	}
	must(t, onlyError(w.Close()))
	return file.Data()
}

// Every corrupt byte and every truncation makes a blob file unreadable. Only a wrong block checksum makes it corrupt.
// Pebble must recognize neither, because it would panic.
func TestVerifyBlobFileFindsEachDamage(t *testing.T) {
	disk, data := newTestDisk(t), buildBlobFile(t)
	expect := func(file []byte, isCorrupt bool, damage string, at int) {
		disk.writeFile(blobName, file)
		err := VerifyBlobFile(disk, blobName)
		isUnreadable := errors.Is(err, ErrBlobUnreadable) && IsCorruption(err) && !pebble.IsCorruptionError(err)
		if !isUnreadable || errors.Is(err, ErrBlobCorrupt) != isCorrupt || disk.open.Load() != 0 {
			t.Errorf("%s at %d: got %v and %d open files", damage, at, err, disk.open.Load())
		}
	}
	for at := range data {
		expect(data[:at], false, "truncation", at)
		data[at]++
		expect(data, at < len(data)-pebblefmt.BlobFooterSize, "corruption", at)
		data[at]--
	}
}

// An I/O error makes a blob file unreadable, but not corrupt.
func TestVerifyBlobFileReportsEachFailedCall(t *testing.T) {
	data := buildBlobFile(t)
	failEachCall(t, func(disk *testDisk) func(*string) {
		disk.writeFile(blobName, data)
		return func(failed *string) {
			err := VerifyBlobFile(disk, blobName)
			isHarmless := *failed == "" || opOf(*failed) == "prefetch"
			if (err == nil) != isHarmless || errors.Is(err, ErrBlobCorrupt) ||
				IsCorruption(err) != (!isHarmless && opOf(*failed) != "close") {
				t.Errorf("%q has failed: got %v", *failed, err)
			}
		}
	})
}

// BlobFS verifies the footer of a blob file when it opens it, and leaves other files alone.
func TestBlobFSOpensOnlyValidBlobFiles(t *testing.T) {
	disk := newTestDisk(t)
	fs := NewBlobFS(disk.newGuard(), nil, nil)
	invalid := make([]byte, 2*pebblefmt.BlobFooterSize)
	disk.writeFile(blobName, buildBlobFile(t))
	disk.writeFile("store/000002.blob", invalid)
	disk.writeFile("store/000003.sst", invalid)
	for name, want := range map[string]error{
		blobName: nil, "store/000002.blob": ErrBlobUnreadable, "store/000003.sst": nil,
		"store/missing.blob": ErrBlobUnreadable,
	} {
		if f, err := fs.Open(name); !errors.Is(err, want) || (f == nil) != (want != nil) {
			t.Errorf("%s: got %v, want %v", name, err, want)
		}
	}
	disk.failCalls("stat", errInjected)
	if _, err := fs.Open(blobName); !errors.Is(err, ErrBlobUnreadable) {
		t.Errorf("a file of unknown size returned %v", err)
	}
}

// The store's listing includes each lost blob file once, until Pebble removes it.
func TestLostBlobFilesAreListedUntilRemoved(t *testing.T) {
	disk := newTestDisk(t)
	fs := NewBlobFS(disk.newGuard(), []string{"1.blob", "2.blob"}, nil)
	expect := func(dir, want string, lost int) {
		t.Helper()
		names, err := fs.List(dir)
		slices.Sort(names)
		if err != nil || strings.Join(names, " ") != want || fs.CountLostFiles() != lost {
			t.Errorf("%s: got %q, %v and %d lost files, want %q", dir, names, err, fs.CountLostFiles(), want)
		}
	}
	for _, name := range []string{"1.blob", "3.blob", "4.sst"} {
		disk.writeFile("store/"+name, nil)
	}
	expect("store", "1.blob 2.blob 3.blob 4.sst", 2)
	expect("other", "", 2)
	var wg sync.WaitGroup
	wg.Go(func() { fs.CountLostFiles() })
	must(t, errors.Join(fs.Remove("store/1.blob"), fs.Remove("store/3.blob"), fs.Remove("store/4.sst")))
	wg.Wait()
	expect("store", "2.blob", 1)
	disk.failCalls("list", errInjected)
	if names, err := fs.List("store"); err == nil || names != nil {
		t.Errorf("a failed listing returned %q and %v", names, err)
	}
}

// Only the output of a rewrite is created with createRewrite, and only blob files are buffered.
func TestBlobFSCreate(t *testing.T) {
	disk := newTestDisk(t)
	fs := NewBlobFS(disk.newGuard(), nil, func(string, vfs.DiskWriteCategory) (vfs.File, error) {
		return nil, ErrBlobUnreadable
	})
	if f, err := fs.Create(blobName, BlobRewriteCategory); f != nil || !errors.Is(err, ErrBlobUnreadable) {
		t.Errorf("the rewrite of an unreadable file returned %v", err)
	}
	for name, want := range map[string]string{blobName: "", "store/000001.sst": "x"} {
		must(t, write(t, create(t, fs, name, CompactionCategory), 1))
		if disk.readFile(name) != want {
			t.Errorf("%s has the content %q, want %q", name, disk.readFile(name), want)
		}
	}
}

// A large block of an SSTable is verified before Pebble sees it. An I/O error is not corruption.
func TestLargeTableBlocksAreVerified(t *testing.T) {
	disk := newTestDisk(t)
	g, corrupt := disk.newGuard(), make([]byte, MinVerifiedBlock)
	valid := slices.Clone(corrupt)
	sum := crc32.Checksum(valid[:len(valid)-4], crc32.MakeTable(crc32.Castagnoli))
	binary.LittleEndian.PutUint32(valid[len(valid)-4:], pebblefmt.MaskChecksum(sum))
	for _, c := range []struct {
		name   string
		data   []byte
		length int
		want   error
	}{
		{"store/1.sst", valid, MinVerifiedBlock, nil},
		{"store/1.sst", corrupt, MinVerifiedBlock, pebble.ErrCorruption},
		{"store/1.sst", corrupt, MinVerifiedBlock - 1, nil},
		{"store/1.sst", corrupt, MinVerifiedBlock + 1, io.EOF},
		{"store/1.log", corrupt, MinVerifiedBlock, nil},
	} {
		disk.writeFile(c.name, c.data)
		f, err := g.Open(c.name)
		must(t, err)
		_, err = f.ReadAt(make([]byte, c.length), 0)
		if !errors.Is(err, c.want) || IsCorruption(err) != errors.Is(c.want, pebble.ErrCorruption) {
			t.Errorf("%d bytes of %s: got %v, want %v", c.length, c.name, err, c.want)
		}
	}
}
