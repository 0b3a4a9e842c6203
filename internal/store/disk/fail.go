package disk

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/base/wait"
	"unkai/internal/store"
	"unkai/internal/store/disk/pebblefs"
)

// checkOpen returns ErrFailed or ErrClosed if the engine no longer accepts operations.
func (e *Engine) checkOpen() error {
	switch {
	case e.hasFailed.Load():
		return store.ErrFailed
	case e.closing.Load():
		return store.ErrClosed
	}
	return nil
}

// fail stops the store. Pending writes complete as in doubt, later operations are rejected, and
// Config.OnFailure is called. fail is idempotent and may be called under Pebble's locks.
func (e *Engine) fail(err error) {
	if !e.hasFailed.CompareAndSwap(false, true) {
		return
	}
	e.log.Error("the store has stopped after a disk failure", "err", err,
		"hint", "check the disk and the kernel log, then restart the node; if the disk is lost, run 'unkai replace OLD NEW'")
	e.failure = err
	close(e.failedCh)
	// Use a new goroutine: callbacks may re-enter the engine, and the caller may hold any lock.
	go func() {
		cause := fmt.Errorf("%w: %w", store.ErrFailed, err)
		for i := range e.shards {
			s := &e.shards[i]
			s.mu.Lock()
			// Each list is taken only once, here or by the committer.
			inFlight, queued := s.inFlightBuffer().takeWrites(), s.activeBuffer().takeWrites()
			s.mu.Unlock()
			completeWrites(inFlight, cause)
			completeWrites(queued, cause)
		}
		for _, r := range e.runs.takeAll() {
			r.completion.finishRun(cause)
		}
		e.mu.Lock()
		queuedBarriers, inFlightBarriers := e.barriers.first, e.inFlightBarriers
		e.barriers, e.inFlightBarriers = writeList{}, nil
		e.mu.Unlock()
		completeWrites(queuedBarriers, cause)
		completeWrites(inFlightBarriers, cause)
		e.wakeCommitter()
		close(e.writesAborted)
		if e.cfg.OnFailure != nil {
			e.cfg.OnFailure(cause) // May call Close
		}
	}()
}

// pebbleLogger is Pebble's logger. A fatal Pebble error stops the store but not the process.
type pebbleLogger struct{ e *Engine }

func (l pebbleLogger) Infof(format string, args ...any) {
	l.e.log.Debug(strings.TrimSpace(fmt.Sprintf(format, args...)))
}

func (l pebbleLogger) Errorf(format string, args ...any) {
	if l.e.checkOpen() == nil {
		l.e.log.Warn("the storage engine reported an error", "err", strings.TrimSpace(fmt.Sprintf(format, args...)),
			"hint", diskHint)
	}
}

// Fatalf must not return. pebblefs.Guard intercepts disk errors, so only Pebble's internal errors get
// here. Goexit runs the deferred calls, which release Pebble's locks. Pebble is not used
// afterwards.
func (l pebbleLogger) Fatalf(format string, args ...any) {
	l.e.pebbleStuck.Store(true)
	l.e.fail(fmt.Errorf(format, args...))
	runtime.Goexit()
}

const corruptBlockHint = "check the disk and run 'unkai repair'; if the block remains, run 'unkai replace OLD NEW'"

func (e *Engine) newEventListener() *pebble.EventListener {
	e.backoff.done = e.done
	return &pebble.EventListener{
		BackgroundError: e.onBackgroundError,
		FlushBegin:      func(pebble.FlushInfo) { e.flushMayWait.Store(e.guard.WaitForSpace.Load()) },
		FlushEnd:        e.onFlushEnd,
		CompactionBegin: func(info pebble.CompactionInfo) {
			e.backoff.onCompactionBegin(&info)
			e.blobs.trackCompaction(&info, 1)
		},
		CompactionEnd: func(info pebble.CompactionInfo) {
			e.backoff.onCompactionEnd(&info)
			e.blobs.trackCompaction(&info, -1)
		},
		TableCreated: func(info pebble.TableCreateInfo) { e.backoff.onTableCreated(info.JobID) },
		WALCreated: func(info pebble.WALCreateInfo) {
			if info.Err == nil {
				e.guard.WALs.Newest.Store(uint64(info.FileNum))
			}
		},
		TableStatsLoaded:     func(pebble.TableStatsInfo) { e.reclaim.statsLoaded.Store(true) },
		BlobFileRewriteBegin: e.rewrites.onBegin,
		BlobFileRewriteEnd:   e.rewrites.onEnd,
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			details, _, _ := strings.Cut(info.String(), "\n") // Drop the stack trace
			e.logWarning("found a corrupt block; its keys are restored from other replicas when read", "hint", corruptBlockHint,
				"details", details)
		},
		DiskSlow: func(info pebble.DiskSlowInfo) {
			e.logWarning("the disk is slow", "details", info.String(), "hint", "check the disk's health and other load on it")
		},
	}
}

// onBackgroundError handles a failed flush or compaction. A full disk and a corrupt block are
// recoverable. Any other error stops the store.
func (e *Engine) onBackgroundError(err error) {
	switch {
	case errors.Is(err, pebble.ErrCancelledCompaction):
	case pebblefs.IsCorruption(err):
		e.logWarning("a flush or compaction found a corrupt block", "err", err, "hint", corruptBlockHint) // Pebble retries; see compactionBackoff
	case pebblefs.IsDiskFull(err):
		e.logWarning("a flush or compaction ran out of disk space", "err", err, "hint", "free some disk space")
		e.space.requestSample()
		time.Sleep(backgroundRetryDelay) // Pebble retries immediately
	default:
		e.fail(fmt.Errorf("flush or compaction: %w", err))
		time.Sleep(backgroundRetryDelay)
	}
}

// onFlushEnd updates the memtable filter and handles a flush that ran out of space. Pebble retries
// such a flush forever, which would block Open or Close. During those, the store fails instead, but
// only for a flush that started after waiting was disabled.
func (e *Engine) onFlushEnd(info pebble.FlushInfo) {
	e.memFilter.onFlushEnd(&info)
	if !pebblefs.IsDiskFull(info.Err) || e.guard.WaitForSpace.Load() || e.flushMayWait.Load() {
		return
	}
	select {
	case <-e.committerDone: // The data is safe in the WAL
	default:
		e.fail(fmt.Errorf("writing an SSTable: %w", info.Err))
	}
}

// onOutOfSpace is called while a write to a critical file, such as the WAL, waits for free space.
func (e *Engine) onOutOfSpace() {
	e.logWarning("the disk is full and the space reserved for deletes is used up", "hint", "free some disk space; writes wait until then")
	e.space.requestSample()
}

// backgroundRetryDelay is short because onBackgroundError runs under Pebble's lock.
const backgroundRetryDelay = 20 * time.Millisecond

func (e *Engine) reportCorrupt(key []byte, err error) error {
	e.corruptRecords.Add(1)
	e.logWarning("found a corrupt record", "key", string(key), "err", err,
		"hint", "check the disk; the record is restored automatically if another replica has it")
	return fmt.Errorf("reading a record: %w", err)
}

// reportReadError returns the error for a record that Pebble could not read. Unless the store has
// failed, it treats the record as corrupt.
func (e *Engine) reportReadError(key []byte, err error) error {
	if e.hasFailed.Load() {
		return fmt.Errorf("reading a record: %w", store.ErrFailed)
	}
	return e.reportCorrupt(key, fmt.Errorf("%w: %w", store.ErrCorrupt, err))
}

// logWarning logs at most one warning per second and counts the suppressed ones.
func (e *Engine) logWarning(msg string, args ...any) {
	if !e.warnings.allow() {
		return
	}
	if n := e.warnings.suppressed.Swap(0); n > 0 {
		args = append(args, "suppressed", n)
	}
	e.log.Warn(msg, args...)
}

// logLimiter allows one log line per second.
type logLimiter struct {
	last       atomic.Int64
	suppressed atomic.Int64
}

func (l *logLimiter) allow() bool {
	now := time.Now().UnixNano()
	last := l.last.Load()
	if now-last < int64(time.Second) || !l.last.CompareAndSwap(last, now) {
		l.suppressed.Add(1)
		return false
	}
	return true
}

const diskHint = "check the disk's health, free space and permissions"

var errReadStalled = errors.New("a disk read is stalled")

// watchReads fails the store if a disk read stalls, and decays the score of deviceReads. It runs
// until done is closed.
func (e *Engine) watchReads(done <-chan struct{}) {
	for range wait.Ticks(done, pebblefs.StallCheckInterval) {
		e.device.decayScore()
		if e.guard.CheckStalledReads() {
			e.pebbleStuck.Store(true)
			e.fail(fmt.Errorf("%w for %v", errReadStalled, pebblefs.ReadStallTimeout))
			close(e.readStalled)
			return
		}
	}
}
