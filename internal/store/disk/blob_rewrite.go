package disk

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/pebblefs"
)

const (
	// A pause after an unsuccessful rewrite doubles up to maxRewritePause. A full store needs the
	// rewrites most, so it pauses for at most maxFullRewritePause.
	minRewritePause     = spaceSampleInterval
	maxRewritePause     = time.Hour
	maxFullRewritePause = 5 * time.Second
)

// blobRewriter supervises Pebble's blob file rewrites, which drop unreferenced values. Pebble 2.1
// runs one at a time and does not handle their errors:
//
//   - It repeats a failed rewrite immediately and leaves each output file behind. blobRewriter
//     removes the output and pauses the rewrites.
//   - After a read error it keeps a reference to the input, and panics when it deletes that file or
//     closes. blobRewriter verifies the input first, and evacuates a corrupt file instead.
//
// blob_policy.go applies the pause, and reclaim.go starts the evacuation.
type blobRewriter struct {
	db          *database
	pausedUntil atomic.Pointer[time.Time] // No rewrite starts before this time; nil before the first pause
	corruptFile atomic.Uint64             // ID of the blob file to evacuate, or 0

	// The state of the current rewrite. Only its goroutine uses these fields.
	input  pebble.BlobFileInfo
	output *rewriteOutput // Nil until the input is verified
	pause  time.Duration  // Length of the last pause; 0 after a rewrite that freed space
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

// limitPause shortens the current pause so that it ends within d.
func (r *blobRewriter) limitPause(d time.Duration) {
	if until := r.pausedUntil.Load(); until != nil && time.Until(*until) > d {
		r.pausedUntil.CompareAndSwap(until, new(time.Now().Add(d)))
	}
}

func (r *blobRewriter) onBegin(info pebble.BlobFileRewriteInfo) {
	r.input = info.Input
	r.output = nil
}

// createOutput is the first step of a rewrite, and the last at which it can fail safely with an
// unreadable input. Pebble holds no lock here.
func (r *blobRewriter) createOutput(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	fs := r.db.guard
	inputPath := fs.PathJoin(fs.Dir, pebblefmt.BlobName(uint64(r.input.DiskFileNum)))
	if err := pebblefs.VerifyBlobFile(fs, inputPath); err != nil {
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
	d, err := r.db, info.Err
	switch {
	case errors.Is(err, pebble.ErrCancelledCompaction):
		return
	case err == nil && info.Output.ValueSize < info.Input.ValueSize:
		r.pause = 0
		d.space.requestSample()
		return
	case err == nil:
		// The rewrite freed nothing, so pause as after an error. That happens after exciseRange, because an SSTable
		// still pins the values that were cut from it.
	case errors.Is(err, pebblefs.ErrBlobUnreadable) && r.output == nil:
		r.corruptFile.Store(uint64(info.Input.BlobFileID))
		d.onBackgroundError(err)
	case errors.Is(err, pebblefs.ErrBlobUnreadable): // The input became unreadable after it was verified
		d.health.pebbleStuck.Store(true) // Engine.Close must not close Pebble, which would panic
		d.health.fail(fmt.Errorf("rewriting a blob file: %w", err))
	default:
		d.onBackgroundError(err)
	}
	// Pebble reports the output's number only if it has finished the file, and then removes it after an error.
	if err != nil && r.output != nil && info.Output.DiskFileNum == 0 {
		_ = r.output.Close()
		_ = d.guard.Remove(r.output.name) // Otherwise Pebble removes it at the next Open
	}
	r.pause = min(max(2*r.pause, minRewritePause), maxRewritePause)
	if pebblefs.IsDiskFull(err) {
		r.pause = minRewritePause
	}
	r.pausedUntil.Store(new(time.Now().Add(r.pause)))
}
