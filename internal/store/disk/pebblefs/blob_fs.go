package pebblefs

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/pebblefmt"
)

// ErrBlobUnreadable means that a blob file is missing, corrupt or cannot be read.
var ErrBlobUnreadable = errors.New("unreadable blob file")

// ErrBlobCorrupt is the ErrBlobUnreadable of a file that was read without an I/O error, but has a block with
// a wrong checksum. A truncated file or an invalid footer is only ErrBlobUnreadable.
// The engine may give up a value after ErrBlobCorrupt (disk/blob_evacuate.go), but not after the other blob errors.
var ErrBlobCorrupt = fmt.Errorf("%w", ErrBlobUnreadable)

// newBlobError hides the type of its cause, so that Pebble cannot classify it as corruption.
func newBlobError(name string, cause error) error {
	return fmt.Errorf("%w %s: %s", ErrBlobUnreadable, name, cause.Error())
}

// IsCorruption reports whether a flush or compaction failed because its input is unreadable.
func IsCorruption(err error) bool {
	return pebble.IsCorruptionError(err) || errors.Is(err, ErrBlobUnreadable)
}

// BlobFS adds the handling of blob files to Guard. Pebble 2.1 panics if it finds a blob file
// missing or corrupt. BlobFS detects both first and returns ErrBlobUnreadable, which Pebble passes on
// to the reader.
type BlobFS struct {
	*Guard
	createRewrite CreateFunc
	lost          lostBlobFiles
}

// CreateFunc creates a file, like vfs.FS.Create.
type CreateFunc func(name string, c vfs.DiskWriteCategory) (vfs.File, error)

// NewBlobFS wraps g. lost names the blob files that the manifest lists, but that are missing or
// truncated. createRewrite creates the output of a blob file rewrite.
func NewBlobFS(g *Guard, lost []string, createRewrite CreateFunc) *BlobFS {
	return &BlobFS{g, createRewrite, lostBlobFiles{names: lost}}
}

// CountLostFiles returns the number of lost files that Pebble still refers to.
func (b *BlobFS) CountLostFiles() int { return len(b.lost.list()) }

// lostBlobFiles holds the blob files that were missing or truncated at Open, until Pebble deletes
// them.
type lostBlobFiles struct {
	mu    sync.Mutex
	names []string // Copy-on-write
}

func (l *lostBlobFiles) list() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.names
}

func (l *lostBlobFiles) remove(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(l.names, name); i >= 0 {
		l.names = slices.Concat(l.names[:i], l.names[i+1:])
	}
}

// Remove implements vfs.FS. Unlike Guard.Remove, it may sleep.
// It frees a blob file's space in steps, because discarding all blocks at once can delay the WAL's fsyncs.
func (b *BlobFS) Remove(name string) error {
	if !strings.HasSuffix(name, ".blob") {
		return b.Guard.Remove(name)
	}
	b.lost.remove(b.PathBase(name))
	return b.removeWith(name, b.removeGradually)
}

// List implements vfs.FS. It includes the missing blob files, so that Pebble tries to open them.
func (b *BlobFS) List(dir string) ([]string, error) {
	names, err := b.Guard.List(dir)
	if err == nil && dir == b.Dir {
		names = append(names, b.lost.list()...)
		slices.Sort(names)
		names = slices.Compact(names)
	}
	return names, err
}

// Open implements vfs.FS.
func (b *BlobFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if !strings.HasSuffix(name, ".blob") {
		return b.Guard.Open(name, opts...)
	}
	r, err := openBlobFile(b.Guard, name, opts...)
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Create implements vfs.FS.
// Pebble 2.1 also panics after an error in the last write, sync or close of a blob file. blobWriter prevents that.
// createRewrite first verifies a rewrite's input, because no later step can fail safely if the input is unreadable.
// The pacer spreads a flush's writes over the time in which the next memtable fills.
func (b *BlobFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	create := b.Guard.Create
	if c == BlobRewriteCategory {
		create = b.createRewrite
	}
	f, err := create(name, c)
	if err != nil || !strings.HasSuffix(name, ".blob") {
		return f, err
	}
	w := &blobWriter{File: f, g: b.Guard, name: name}
	if c == FlushCategory {
		w.pacer = b.newFlushPacer()
	}
	return w, nil
}

// blobReadahead is how much is prefetched when blocks are read in order. A bucket scan alternates between all blob
// files, which defeats Pebble's readahead.
const blobReadahead = 64 << 10

// blobReader is a blob file opened for reading. It verifies everything that it returns. Pebble
// reads either the footer or one block with its trailer.
type blobReader struct {
	vfs.File
	name         string
	footerOffset int64
	index        block.Handle // Location of the file's index block

	readEnd, prefetchEnd atomic.Int64 // Offsets after the last read and the last prefetch
}

func openBlobFile(fs vfs.FS, name string, opts ...vfs.OpenOption) (*blobReader, error) {
	f, err := fs.Open(name, opts...)
	if err != nil {
		return nil, newBlobError(name, err)
	}
	r := &blobReader{File: f, name: name}
	if err := r.readFooter(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return r, nil
}

func (r *blobReader) readFooter() error {
	info, err := r.Stat()
	if err != nil {
		return newBlobError(r.name, err)
	}
	r.footerOffset = info.Size() - pebblefmt.BlobFooterSize
	if r.footerOffset < 0 {
		return fmt.Errorf("%w %s: the file is truncated", ErrBlobUnreadable, r.name)
	}
	footer := make([]byte, pebblefmt.BlobFooterSize)
	if _, err := r.ReadAt(footer, r.footerOffset); err != nil {
		return err
	}
	r.index, _ = pebblefmt.ParseBlobFooter(footer) // ReadAt has verified it
	return nil
}

// ReadAt implements io.ReaderAt.
func (r *blobReader) ReadAt(p []byte, off int64) (int, error) {
	end := off + int64(len(p))
	prefetched := r.prefetchEnd.Load()
	previousEnd := r.readEnd.Swap(end)
	isPrefetched := off >= prefetched-blobReadahead && end <= prefetched
	if previousEnd == off && !isPrefetched {
		r.prefetchEnd.Store(off + blobReadahead)
		_ = r.Prefetch(off, blobReadahead) // Only a hint
	}
	n, err := r.File.ReadAt(p, off)
	switch {
	case err != nil:
		return n, newBlobError(r.name, err)
	case off == r.footerOffset:
		if _, ok := pebblefmt.ParseBlobFooter(p); !ok { // The file may be an incomplete copy, so its values may return
			return n, fmt.Errorf("%w %s: invalid footer", ErrBlobUnreadable, r.name)
		}
	case !pebblefmt.HasValidChecksum(p):
		return n, fmt.Errorf("%w %s: checksum mismatch at offset %d", ErrBlobCorrupt, r.name, off)
	}
	return n, nil
}

// VerifyBlobFile reads every block of a blob file.
func VerifyBlobFile(fs vfs.FS, name string) (err error) {
	r, err := openBlobFile(fs, name, vfs.SequentialReadsOption)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	index := make([]byte, r.index.Length+block.TrailerLen)
	if _, err := r.ReadAt(index, int64(r.index.Offset)); err != nil {
		return err
	}
	offsets := pebblefmt.ParseBlobIndex(index[:r.index.Length]).Offsets
	var buf []byte
	for i := range len(offsets) - 1 {
		n := int(offsets[i+1] - offsets[i])
		if n > len(buf) {
			buf = make([]byte, n)
		}
		if _, err := r.ReadAt(buf[:n], int64(offsets[i])); err != nil {
			return err
		}
	}
	return nil
}
