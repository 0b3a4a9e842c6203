package cli

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"unkai/internal/connect/adminclient"
	"unkai/internal/core/errcode"
)

// Exit codes. A command that a signal ends normally exits with exitSignal plus the signal number. A server
// that stops gracefully exits with exitOK.
const (
	exitOK         = 0
	exitFailed     = 1
	exitUsage      = 2
	exitConflict   = 3  // The cluster's current state does not allow the request
	exitNoQuorum   = 4  // Some keys are unavailable; a write was not applied
	exitUnverified = 5  // Repair could not verify some buckets
	exitRemoved    = 6  // The node was removed from the cluster; a restart cannot help
	exitNotFound   = 7  // The key does not exist
	exitInDoubt    = 8  // The write may or may not take effect
	exitSiblings   = 9  // The key has conflicting values
	exitAfterSave  = 10 // A backup was saved before the failure
	exitSignal     = 128
)

// usageError reports an invalid command line or setting.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

// conflictError reports a request that the cluster's current state does not allow.
type conflictError struct{ error }

func (c conflictError) Unwrap() error { return c.error }

// isUsageError reports whether the command line or the request that it produced is invalid.
func isUsageError(err error) bool {
	return errors.As(err, new(usageError)) || errors.As(err, new(adminclient.InvalidError))
}

// isPermanentError reports whether waiting cannot help.
func isPermanentError(err error) bool {
	code := errcode.Of(err)
	return isUsageError(err) || code == errcode.Unauthenticated || code == errcode.PermissionDenied
}

// isConflict reports whether the command or a node found that the cluster's state forbids the request.
func isConflict(err error) bool {
	return errors.As(err, new(conflictError)) || errors.As(err, new(adminclient.ConflictError))
}

// signalError carries the signal that determines the exit code. On its own, it reports that a
// second signal ended a graceful shutdown.
type signalError struct{ signal os.Signal }

func (e signalError) Error() string {
	return fmt.Sprintf("terminated by a second signal (%v)", e.signal)
}

func (e signalError) exitCode() int {
	if s, ok := e.signal.(syscall.Signal); ok {
		return exitSignal + int(s)
	}
	return exitSignal
}

// interruptError reports that a signal ended a command. Its message says what continues in the
// cluster or is left incomplete.
type interruptError struct {
	signalError
	message string
}

func (e interruptError) Error() string { return e.message }

func (e interruptError) Unwrap() error { return e.signalError }
