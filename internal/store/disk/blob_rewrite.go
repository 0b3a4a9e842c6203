package disk

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	blobRewriteCategory vfs.DiskWriteCategory = "pebble-blob-file-rewrite"

	// A pause after an unsuccessful rewrite doubles up to maxRewritePause. It stays short on a full
	// disk, which needs the rewrites most.
	minRewritePause = spaceSampleInterval
	maxRewritePause = time.Hour
)

// blobRewriter supervises Pebble's blob file rewrites, which drop unreferenced values. Pebble 2.1
// runs one at a time and does not handle their errors:
//
//   - It repeats a failed rewrite immediately and leaves each output file behind. blobRewriter
//     removes the output and pauses the rewrites.
//   - After a read error it keeps a reference to the input, and panics when it deletes that file or
//     closes. blobRewriter verifies the input first, and evacuates a corrupt file instead.
type blobRewriter struct {
	e           *Engine
	pausedUntil atomic.Pointer[time.Time]
	corruptFile atomic.Uint64 // ID of the blob file to evacuate, or 0

	// The state of the current rewrite. Only its goroutine uses these fields.
	input  pebble.BlobFileInfo
	output *rewriteOutput // Nil until the input is verified
	pause  time.Duration
}

// rewriteOutput is the file that a rewrite writes. It can be closed twice.
type rewriteOutput struct {
	vfs.File
	name      string
	closeOnce func() error
}

func (f *rewriteOutput) Close() error { return f.closeOnce() }

func (r *blobRewriter) isPaused() bool {
	until := r.pausedUntil.Load()
	return until != nil && time.Now().Before(*until)
}

func (r *blobRewriter) onBegin(info pebble.BlobFileRewriteInfo) { r.input, r.output = info.Input, nil }

// createOutput is the first step of a rewrite, and the last at which it can fail safely with an
// unreadable input. Pebble holds no lock here.
func (r *blobRewriter) createOutput(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	fs := r.e.guard
	if err := verifyBlobFile(fs, fs.PathJoin(fs.dir, blobFileName(uint64(r.input.DiskFileNum)))); err != nil {
		return nil, err
	}
	f, err := fs.Create(name, c)
	if err != nil {
		return nil, err
	}
	r.output = &rewriteOutput{f, name, sync.OnceValue(f.Close)}
	return r.output, nil
}

// onEnd runs under Pebble's lock.
func (r *blobRewriter) onEnd(info pebble.BlobFileRewriteInfo) {
	e, err := r.e, info.Err
	switch {
	case errors.Is(err, pebble.ErrCancelledCompaction):
		return
	case err == nil && info.Output.ValueSize < info.Input.ValueSize:
		r.pause = 0
		e.space.requestSample()
		return
	case err == nil:
		// After exciseRange, an SSTable still pins the values that were cut from it.
	case errors.Is(err, errBlobUnreadable) && r.output == nil:
		r.corruptFile.Store(uint64(info.Input.BlobFileID))
		e.onBackgroundError(err)
	case errors.Is(err, errBlobUnreadable): // The input became unreadable after it was verified
		e.pebbleStuck.Store(true)
		e.fail(fmt.Errorf("rewriting a blob file: %w", err))
	default:
		e.onBackgroundError(err)
	}
	if err != nil && r.output != nil && info.Output.DiskFileNum == 0 {
		_ = r.output.Close()
		_ = e.guard.Remove(r.output.name) // Otherwise Pebble removes it at the next Open
	}
	if r.pause = min(max(2*r.pause, minRewritePause), maxRewritePause); isDiskFull(err) {
		r.pause = minRewritePause
	}
	r.pausedUntil.Store(new(time.Now().Add(r.pause)))
}

// evacuateBatchBytes limits the values that evacuateBlobFile writes in one batch.
const evacuateBatchBytes = 1 << 20

// evacuateBlobFile writes the readable records of a corrupt blob file again. Once the other records
// are restored or deleted, a rewrite pass drops all references and Pebble deletes the file. It
// reports whether any record remains in the file.
func (e *Engine) evacuateBlobFile(id uint64) (remains bool, err error) {
	it, err := e.db.NewIter(&pebble.IterOptions{LowerBound: []byte{recordSpace}, UpperBound: []byte{recordSpace + 1}})
	if err != nil {
		return true, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var keys [][]byte
	size := 0
	for it.First(); it.Valid() && e.ctx.Err() == nil; it.Next() {
		value := it.LazyValue()
		if value.Fetcher == nil || uint64(value.Fetcher.BlobFileID) != id {
			continue
		}
		if _, _, err := value.Value(nil); err != nil {
			remains = true
			continue
		}
		keys = append(keys, bytes.Clone(it.Key()))
		if size += value.Len(); size >= evacuateBatchBytes {
			if err := e.copyRecords(keys); err != nil {
				return true, err
			}
			keys, size = keys[:0], 0
		}
	}
	return remains, e.copyRecords(keys)
}

// copyRecords writes the current values of Pebble keys again. It skips unreadable values.
func (e *Engine) copyRecords(keys [][]byte) error {
	if len(keys) == 0 {
		return nil
	}
	return e.runExclusive(func() error {
		if err := e.space.admitValue(false); err != nil {
			return err
		}
		batch := e.db.NewBatch()
		for _, key := range keys {
			if value, ok, err := e.getValue(slices.Clone(key), 0); ok && err == nil {
				if err := batch.Set(key, value, nil); err != nil {
					return err
				}
			}
		}
		return e.commitBatch(batch)
	})
}
