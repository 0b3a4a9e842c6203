package disk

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

// errBlobUnreadable means that a blob file is missing, corrupt or cannot be read.
var errBlobUnreadable = errors.New("unreadable blob file")

// errBlobCorrupt is the errBlobUnreadable of a file that was read without an I/O error, but has the
// wrong contents.
var errBlobCorrupt = fmt.Errorf("%w", errBlobUnreadable)

// newBlobError hides the type of its cause, so that Pebble cannot classify it as corruption.
func newBlobError(name string, cause error) error {
	return fmt.Errorf("%w %s: %s", errBlobUnreadable, name, cause.Error())
}

// isCorruption reports whether a flush or compaction failed because its input is unreadable.
func isCorruption(err error) bool {
	return pebble.IsCorruptionError(err) || errors.Is(err, errBlobUnreadable)
}

// blobFS adds the handling of blob files to guardFS. Pebble 2.1 panics if it finds a blob file
// missing or corrupt. blobFS detects both first and returns errBlobUnreadable, which Pebble passes on
// to the reader.
type blobFS struct {
	*guardFS
	rewrites *blobRewriter
	lost     *lostBlobFiles
}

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

// Remove implements vfs.FS.
func (b *blobFS) Remove(name string) error {
	b.lost.remove(b.PathBase(name))
	return b.guardFS.Remove(name)
}

// List implements vfs.FS. It includes the missing blob files, so that Pebble tries to open them.
func (b *blobFS) List(dir string) ([]string, error) {
	names, err := b.guardFS.List(dir)
	if err == nil && dir == b.dir {
		names = append(names, b.lost.list()...)
		slices.Sort(names)
		names = slices.Compact(names)
	}
	return names, err
}

// Open implements vfs.FS.
func (b *blobFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if !strings.HasSuffix(name, ".blob") {
		return b.guardFS.Open(name, opts...)
	}
	r, err := openBlobFile(b.guardFS, name, opts...)
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Create implements vfs.FS.
func (b *blobFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	create := b.guardFS.Create
	if c == blobRewriteCategory {
		create = b.rewrites.createOutput
	}
	f, err := create(name, c)
	if err != nil || !strings.HasSuffix(name, ".blob") {
		return f, err
	}
	return &blobWriter{File: f, g: b.guardFS, name: name}, nil
}

// blobReadahead is how much is prefetched when blocks are read in order. A bucket scan alternates
// between all blob files, which defeats Pebble's readahead.
const blobReadahead = 64 << 10

// blobReader is a blob file opened for reading. It verifies everything that it returns. Pebble
// reads either the footer or one block with its trailer.
type blobReader struct {
	vfs.File
	name         string
	footerOffset int64
	index        block.Handle

	readEnd, prefetchEnd atomic.Int64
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
	if r.footerOffset = info.Size() - pebblefmt.BlobFooterSize; r.footerOffset < 0 {
		return fmt.Errorf("%w %s: the file is truncated", errBlobUnreadable, r.name)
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
	if prefetched := r.prefetchEnd.Load(); r.readEnd.Swap(end) == off && (end > prefetched || off < prefetched-blobReadahead) {
		r.prefetchEnd.Store(off + blobReadahead)
		_ = r.Prefetch(off, blobReadahead) // Only a hint
	}
	n, err := r.File.ReadAt(p, off)
	switch {
	case err != nil:
		return n, newBlobError(r.name, err)
	case off == r.footerOffset:
		if _, ok := pebblefmt.ParseBlobFooter(p); !ok { // The file may be an incomplete copy, so its values may return
			return n, fmt.Errorf("%w %s: invalid footer", errBlobUnreadable, r.name)
		}
	case !pebblefmt.HasValidChecksum(p):
		return n, fmt.Errorf("%w %s: checksum mismatch at offset %d", errBlobCorrupt, r.name, off)
	}
	return n, nil
}

// verifyBlobFile reads every block of a blob file.
func verifyBlobFile(fs vfs.FS, name string) (err error) {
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
