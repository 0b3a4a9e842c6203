package pebblefs

import (
	"bytes"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// blobWriteSize is the size of writes to a blob file. Pebble would write each block separately.
	blobWriteSize = 128 << 10
	// pebbleWriteSize is the size of Pebble's own buffer. Only the last write to a file is smaller.
	pebbleWriteSize = 4 << 10
	blobMagic       = "\xf0\x9f\xaa\xb3\xf0\x9f\xa6\x80" // Ends the footer
)

// blobWriter is a buffered blob file. Pebble 2.1 panics after an error in the last write to a blob
// file, or in the sync and close that follow. blobWriter treats the file as critical during those
// steps: it waits for free space, and fails the store after any other error.
//
// A failed store acknowledges no more writes, so hiding the error is safe; see Guard.
type blobWriter struct {
	vfs.File
	g         *Guard
	name      string
	buf       []byte
	pacer     *flushPacer // Nil unless a flush writes the file
	finishing bool        // The last call of Write may have completed the file
}

// MayEndBlobFile reports whether p may be Pebble's last write to a blob file.
func MayEndBlobFile(p []byte) bool {
	return len(p) < pebbleWriteSize || bytes.HasSuffix(p, []byte(blobMagic))
}

func (w *blobWriter) Write(p []byte) (int, error) {
	w.finishing = MayEndBlobFile(p)
	w.buf = append(w.buf, p...)
	if len(w.buf) < blobWriteSize {
		return len(p), nil
	}
	buffered := len(w.buf)
	if err := w.filterError(w.flushBuffer()); err != nil {
		return 0, err
	}
	if w.pacer != nil {
		w.pacer.pauseAfterWrite(buffered)
	}
	return len(p), nil
}

// flushBuffer writes the buffer. At the end of the file, it waits for space as a critical file does.
func (w *blobWriter) flushBuffer() error {
	rest := w.buf
	w.buf = w.buf[:0]
	for len(rest) > 0 {
		n, err := w.File.Write(rest)
		if err != nil {
			mayRetry := w.finishing && w.g.freeSpaceForRetry(w.g.Dir, 0, err)
			if !mayRetry {
				return err
			}
		}
		rest = rest[n:]
	}
	return nil
}

// filterError returns the error that Pebble should see. At the end of the file, it fails the store
// instead.
func (w *blobWriter) filterError(err error) error {
	if err == nil || !w.finishing {
		return err
	}
	w.g.Fail(fmt.Errorf("writing %s: %w", w.name, err))
	return nil
}

// flushAndRun writes the buffer and then runs op.
func (w *blobWriter) flushAndRun(op func() error) error {
	err := w.flushBuffer()
	if err == nil {
		err = op()
	}
	return w.filterError(err)
}

func (w *blobWriter) Sync() error { return w.flushAndRun(w.File.Sync) }

func (w *blobWriter) SyncData() error { return w.flushAndRun(w.File.SyncData) }

func (w *blobWriter) SyncTo(n int64) (full bool, err error) {
	err = w.flushAndRun(func() (err error) {
		full, err = w.File.SyncTo(n)
		return err
	})
	return full, err
}

// Close drops the buffer. Pebble syncs a file first unless it discards it.
func (w *blobWriter) Close() error { return w.filterError(w.File.Close()) }
