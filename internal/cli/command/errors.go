package command

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"unkai/internal/connect/adminclient"
	"unkai/internal/core/errcode"
)

// Exit codes. A command that a signal ends normally exits with ExitSignal plus the signal number. A server
// that stops gracefully exits with ExitOK.
const (
	ExitOK         = 0
	ExitFailed     = 1
	ExitUsage      = 2
	ExitConflict   = 3  // The cluster's current state does not allow the request
	ExitNoQuorum   = 4  // Some keys are unavailable; a write was not applied
	ExitUnverified = 5  // Repair could not verify some buckets
	ExitRemoved    = 6  // The node was removed from the cluster; a restart cannot help
	ExitNotFound   = 7  // The key does not exist
	ExitInDoubt    = 8  // The write may or may not take effect
	ExitSiblings   = 9  // The key has conflicting values
	ExitAfterSave  = 10 // A backup was saved before the failure
	ExitSignal     = 128
)

// usageError reports an invalid command line or setting.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

// conflictError reports a request that the cluster's current state does not allow.
type conflictError struct{ error }

func (c conflictError) Unwrap() error { return c.error }

// IsUsageError reports whether the command line or the request that it produced is invalid.
func IsUsageError(err error) bool {
	return errors.As(err, new(usageError)) || errors.As(err, new(adminclient.InvalidError))
}

// IsPermanentError reports whether waiting cannot help.
func IsPermanentError(err error) bool {
	code := errcode.Of(err)
	return IsUsageError(err) || code == errcode.Unauthenticated || code == errcode.PermissionDenied
}

// IsConflict reports whether the command or a node found that the cluster's state forbids the request.
func IsConflict(err error) bool {
	return errors.As(err, new(conflictError)) || errors.As(err, new(adminclient.ConflictError))
}

// SignalError carries the signal that determines the exit code. On its own, it reports that a
// second signal ended a graceful shutdown.
type SignalError struct{ Signal os.Signal }

func (e SignalError) Error() string {
	return fmt.Sprintf("terminated by a second signal (%v)", e.Signal)
}

func (e SignalError) exitCode() int {
	if s, ok := e.Signal.(syscall.Signal); ok {
		return ExitSignal + int(s)
	}
	return ExitSignal
}

// InterruptError reports that a signal ended a command. Its message says what continues in the
// cluster or is left incomplete.
type InterruptError struct {
	SignalError
	Message string
}

func (e InterruptError) Error() string { return e.Message }

func (e InterruptError) Unwrap() error { return e.SignalError }

// UsageError marks err as an invalid command line or setting.
func UsageError(err error) error { return usageError{err} }

// UsageErrorf formats a usage error.
func UsageErrorf(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// ErrAfterSave marks the failure of a run that has saved its snapshot. A scheduled job must not repeat that run,
// because --keep would then delete an earlier backup for each repetition.
var ErrAfterSave = errors.New("the backup was saved, so do not repeat it; the next run deletes the old backups")

// ErrSiblings reports that a key has more than one value.
var ErrSiblings = errors.New("the key has conflicting values (siblings)")

// ErrUnverified reports that a repair could not verify some buckets.
var ErrUnverified = errors.New("their replicas may differ")

// ErrNoQuorum reports that some keys are unavailable.
var ErrNoQuorum = errors.New("too few replicas are available")

// ConflictErrorf formats an error for a request that the cluster's current state does not allow.
func ConflictErrorf(format string, args ...any) error {
	return conflictError{fmt.Errorf(format, args...)}
}
