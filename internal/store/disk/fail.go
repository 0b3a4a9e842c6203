package disk

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store"
)

// stopped says why nothing is done any more.
func (e *Engine) stopped() error {
	switch {
	case e.broken.Load():
		return store.ErrFailed
	case e.closing.Load():
		return store.ErrClosed
	}
	return nil
}

// fail breaks the store: what waits is in doubt, whatever comes is refused, and
// the owner is told. It may be called from inside the pebble, under its locks,
// and again and again.
func (e *Engine) fail(err error) {
	if !e.broken.CompareAndSwap(false, true) {
		return
	}
	e.log.Error("the store has stopped after a disk failure", "err", err,
		"hint", "check the disk and the kernel log, then restart the node; if the disk is lost, run 'unkai replace OLD NEW'")
	e.cause = err
	close(e.brokenDown)
	// Not from here: those who wait may call back, and this goroutine may hold
	// anything.
	go func() {
		cause := fmt.Errorf("%w: %w", store.ErrFailed, err)
		for i := range e.shards {
			s := &e.shards[i]
			s.mu.Lock()
			// A list is taken once, here or by the committer.
			flight, gather := s.flight().abandon(), s.gather().abandon()
			s.mu.Unlock()
			tell(flight, cause)
			tell(gather, cause)
		}
		for _, r := range e.runs.abandon() {
			r.told.end(cause)
		}
		e.mu.Lock()
		waiting, underway := e.barriers.first, e.underway
		e.barriers, e.underway = writeList{}, nil
		e.mu.Unlock()
		tell(waiting, cause)
		tell(underway, cause)
		e.wake()
		close(e.failed)
		if e.cfg.OnFailure != nil {
			e.cfg.OnFailure(cause) // which may close the store
		}
	}()
}

// pebbleLog is the logger of the pebble. What is fatal to it breaks the store,
// and not the process.
type pebbleLog struct{ e *Engine }

func (l pebbleLog) Infof(format string, args ...any) {
	l.e.log.Debug(strings.TrimSpace(fmt.Sprintf(format, args...)))
}

func (l pebbleLog) Errorf(format string, args ...any) {
	if l.e.stopped() == nil {
		l.e.log.Warn("the storage engine reported an error", "err", strings.TrimSpace(fmt.Sprintf(format, args...)),
			"hint", diskHint)
	}
}

// Fatalf must not return. Errors of the disk do not get this far, see guardFS;
// what does is the pebble's own doing. Ending the goroutine runs what it
// deferred, so that nobody waits for its locks; the pebble is not used again.
func (l pebbleLog) Fatalf(format string, args ...any) {
	l.e.stuck.Store(true)
	l.e.fail(fmt.Errorf(format, args...))
	runtime.Goexit()
}

const corruptBlockHint = "check the disk; to remove the block, stop this node, empty its store directory and restart it"

// listener hears from the pebble's background work.
func (e *Engine) listener() *pebble.EventListener {
	e.retries.done = e.done
	return &pebble.EventListener{
		BackgroundError: e.backgroundError,
		FlushBegin:      func(pebble.FlushInfo) { e.patient.Store(e.guard.waits.Load()) },
		FlushEnd:        e.flushed,
		CompactionBegin: func(info pebble.CompactionInfo) { e.retries.begin(&info) },
		TableCreated:    func(info pebble.TableCreateInfo) { e.retries.write(info.JobID) },
		CompactionEnd:   func(info pebble.CompactionInfo) { e.retries.end(&info) },
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			details, _, _ := strings.Cut(info.String(), "\n") // what follows is where in the program
			e.warn("found a corrupt block; its keys are restored from other replicas when read", "hint", corruptBlockHint,
				"details", details)
		},
		DiskSlow: func(info pebble.DiskSlowInfo) {
			e.warn("the disk is slow", "details", info.String(), "hint", "check the disk's health and other load on it")
		},
	}
}

// backgroundError hears that a flush or a compaction failed. A full disk may be
// emptied again and a bad block is healed elsewhere; after anything else there
// is no reason to believe the disk.
func (e *Engine) backgroundError(err error) {
	switch {
	case errors.Is(err, pebble.ErrCancelledCompaction):
	case pebble.IsCorruptionError(err):
		e.warn("a flush or compaction found a corrupt block", "err", err, "hint", corruptBlockHint) // it is tried again: see retries
	case isFull(err):
		e.warn("a flush or compaction ran out of disk space", "err", err, "hint", "free some disk space")
		e.space.look()
		time.Sleep(retryPause) // the pebble tries again at once
	default:
		e.fail(fmt.Errorf("flush or compaction: %w", err))
		time.Sleep(retryPause)
	}
}

// flushed hears how a flush ended. One that finds no room is tried again and again; a store
// that is being opened or closed does not wait for that, but tries each that has begun since.
func (e *Engine) flushed(info pebble.FlushInfo) {
	if !isFull(info.Err) || e.guard.waits.Load() || e.patient.Load() {
		return
	}
	select {
	case <-e.committed: // it is in the log
	default:
		e.fail(fmt.Errorf("writing an SSTable: %w", info.Err))
	}
}

// starves hears that the log waits for room.
func (e *Engine) starves() {
	e.warn("the disk is full and the space reserved for deletes is used up", "hint", "free some disk space; writes wait until then")
	e.space.look()
}

// retryPause is short: this is told under the pebble's lock.
const retryPause = 20 * time.Millisecond

// damage counts and logs a damaged record, and gives the error for it.
func (e *Engine) damage(key []byte, err error) error {
	e.damaged.Add(1)
	e.warn("found a corrupt record", "key", string(key), "err", err,
		"hint", "check the disk; the record is restored automatically if another replica has it")
	return fmt.Errorf("reading a record: %w", err)
}

// unreadable is the error for a record that the disk did not give. It is
// unknown, as if it were damaged.
func (e *Engine) unreadable(key []byte, err error) error {
	if e.broken.Load() {
		return fmt.Errorf("reading a record: %w", store.ErrFailed)
	}
	return e.damage(key, fmt.Errorf("%w: %w", store.ErrCorrupt, err))
}

// warn logs, one line each second; the rest are counted.
func (e *Engine) warn(msg string, args ...any) {
	if !e.warnings.allow() {
		return
	}
	if n := e.warnings.unsaid.Swap(0); n > 0 {
		args = append(args, "suppressed", n)
	}
	e.log.Warn(msg, args...)
}

// limiter lets one line pass each second.
type limiter struct {
	last   atomic.Int64
	unsaid atomic.Int64
}

func (l *limiter) allow() bool {
	now := time.Now().UnixNano()
	last := l.last.Load()
	if now-last < int64(time.Second) || !l.last.CompareAndSwap(last, now) {
		l.unsaid.Add(1)
		return false
	}
	return true
}

const diskHint = "check the disk's health, free space and permissions"
