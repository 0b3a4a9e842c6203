package client

import (
	"errors"
	"fmt"

	"unkai/internal/connect/netclient"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
)

// The outcomes of an unsuccessful call. Test for them with errors.Is.
var (
	// ErrNotFound means that the key does not exist.
	ErrNotFound = errors.New("key not found")
	// ErrConflict means that Add found an existing key, or CompareAndSwap found a newer value.
	ErrConflict = errors.New("conflict: the key exists or has changed")
	// ErrNotApplied means that the call failed and had no effect, so it is safe to retry.
	ErrNotApplied = errors.New("not applied")
	// ErrInDoubt means that a write may have taken effect, or may still do so. Repeating it can
	// apply it twice.
	ErrInDoubt = errors.New("in doubt")
)

// ErrUnindexed means that Find may have missed keys, because some values with its prefix are not JSON and have no
// index terms. The items that it has returned are correct.
var ErrUnindexed = errors.New(kv.UnindexedWarning)

// Causes of ErrNotApplied that a retry does not remove. An error that matches one of them also
// matches ErrNotApplied, unless Dial returned it.
var (
	// ErrDenied means that the cluster rejected the credentials, or that the user lacks a permission.
	ErrDenied = netclient.ErrDenied
	// ErrOtherCluster means that an address leads to a different cluster than the client's.
	ErrOtherCluster = netclient.ErrOtherCluster
)

// errNotNumber and errTooLarge report a problem with the value, and not a failure to run the call. Like
// ErrConflict, they do not match ErrNotApplied.
var (
	errClosed    = fmt.Errorf("%w: the client is closed", ErrNotApplied)
	errNotNumber = errors.New("the value is not an unsigned decimal number")
	errTooLarge  = errors.New("the value exceeds the maximum value size of the node")
)

// resultError converts the result of an operation to an error, or nil if it succeeded.
func resultError(kind kv.Kind, res *kv.Result) error {
	switch res.Status {
	case kv.OK:
		return nil
	case kv.Miss:
		return ErrNotFound
	case kv.Exists, kv.NotStored:
		return ErrConflict
	case kv.NotNumber:
		return errNotNumber
	case kv.TooLarge:
		return errTooLarge
	default:
	}
	cause := res.Err
	if cause == nil {
		cause = errors.New("the backend returned no result")
	}
	// The keys with one hash tag share the maximum value size. As with errTooLarge, a retry cannot succeed.
	if errors.Is(cause, hashtag.ErrTooLarge) {
		return hashtag.ErrTooLarge
	}
	if res.Status == kv.Failed || kind == kv.Get { // Failed guarantees that the operation had no effect
		return wrapNotApplied(cause)
	}
	return fmt.Errorf("%w: %w", ErrInDoubt, cause)
}

func wrapNotApplied(cause error) error { return fmt.Errorf("%w: %w", ErrNotApplied, cause) }
