package disk

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/base/loglimit"
	"unkai/internal/store"
)

// health tracks whether the store is open, closing or failed, and reports its faults.
type health struct {
	log            *slog.Logger
	onFailure      func(cause error) // Runs once, on its own goroutine
	warnings       loglimit.Limiter
	corruptRecords atomic.Int64 // Failed reads since Open

	hasFailed     atomic.Bool   // Never reset
	failure       error         // Valid once failedCh is closed
	failedCh      chan struct{} // Closed when the store fails
	pebbleStuck   atomic.Bool   // Pebble cannot be closed; see Fatalf and watchReads
	closing       atomic.Bool   // Close has been called
	committerDone chan struct{} // Closed when the committer exits
	done          chan struct{} // Closed to stop the background goroutines
}

// checkOpen returns ErrFailed or ErrClosed if the engine no longer accepts operations.
func (h *health) checkOpen() error {
	switch {
	case h.hasFailed.Load():
		return store.ErrFailed
	case h.closing.Load():
		return store.ErrClosed
	}
	return nil
}

// fail stops the store. Pending writes complete as in doubt, later operations are rejected, and
// Config.OnFailure is called. fail is idempotent and may be called under Pebble's locks.
func (h *health) fail(err error) {
	if !h.hasFailed.CompareAndSwap(false, true) {
		return
	}
	h.log.Error("the store has stopped after a disk failure", "err", err,
		"hint", "check the disk and the kernel log, then restart the node; if the disk is lost, run 'unkai replace OLD NEW --disk-lost'")
	h.failure = err
	close(h.failedCh)
	// Use a new goroutine: callbacks may re-enter the engine, and the caller may hold any lock.
	go h.onFailure(fmt.Errorf("%w: %w", store.ErrFailed, err))
}

// pebbleLogger is Pebble's logger. A fatal Pebble error stops the store but not the process.
type pebbleLogger struct{ *health }

func (l pebbleLogger) Infof(format string, args ...any) {
	l.log.Debug(strings.TrimSpace(fmt.Sprintf(format, args...)))
}

func (l pebbleLogger) Errorf(format string, args ...any) {
	if l.checkOpen() == nil {
		l.log.Warn("the storage engine reported an error", "err", strings.TrimSpace(fmt.Sprintf(format, args...)),
			"hint", diskHint)
	}
}

// Fatalf must not return. pebblefs.Guard intercepts disk errors, so only Pebble's internal errors get
// here. Goexit runs the deferred calls, which release Pebble's locks. Engine.Close then does not close Pebble.
func (l pebbleLogger) Fatalf(format string, args ...any) {
	l.pebbleStuck.Store(true)
	l.fail(fmt.Errorf(format, args...))
	runtime.Goexit()
}

const corruptBlockHint = "check the disk and run 'unkai repair'; if the block remains, run 'unkai replace OLD NEW'"

// reportCorrupt counts and logs a corrupt record, and returns the error for the caller.
func (h *health) reportCorrupt(key []byte, err error) error {
	h.corruptRecords.Add(1)
	h.logWarning("found a corrupt record", "key", string(key), "err", err,
		"hint", "check the disk; the record is restored automatically if another replica has it")
	return fmt.Errorf("reading a record: %w", err)
}

// reportReadError returns the error for a record that Pebble could not read. Unless the store has
// failed, it treats the record as corrupt.
func (h *health) reportReadError(key []byte, err error) error {
	if h.hasFailed.Load() {
		return fmt.Errorf("reading a record: %w", store.ErrFailed)
	}
	if !errors.Is(err, store.ErrCorrupt) {
		err = fmt.Errorf("%w: %w", store.ErrCorrupt, err)
	}
	return h.reportCorrupt(key, err)
}

// logWarning logs at most one warning per second and counts the suppressed ones.
func (h *health) logWarning(msg string, args ...any) {
	n, ok := h.warnings.Allow("", time.Second)
	if !ok {
		return
	}
	if n > 0 {
		args = append(args, "suppressed", n)
	}
	h.log.Warn(msg, args...)
}

const diskHint = "check the disk's health, free space and permissions"

func (h *health) onSlowDisk(info vfs.DiskSlowInfo) {
	h.logWarning("the disk is slow", "details", info.String(), "hint", "check the disk's health and other load on it")
}
