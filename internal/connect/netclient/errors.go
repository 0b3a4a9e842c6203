package netclient

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"unkai/internal/base/humanize"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
)

// ErrUnexpectedReply means that the server violated the protocol.
var ErrUnexpectedReply = errors.New("unexpected reply")

// ErrOldServer means that a request needs the protocol extensions, which the server lacks.
var ErrOldServer = errors.New("requires an Unkai server")

// ErrDenied matches ErrAuth, and the reply to a request that the user has no permission for.
var ErrDenied = errors.New("access denied")

type deniedError string

func (e deniedError) Error() string { return string(e) }

func (deniedError) Unwrap() error { return ErrDenied }

// deniedReply matches the wording that all releases use for a missing permission.
var deniedReply = regexp.MustCompile(
	`^(SERVER_ERROR not applied:|CLIENT_ERROR) (user \S+|an unauthenticated client) may not `)

var (
	// errConnReplaced means that the client has closed a connection that may be dead. Unlike errUnresponsive, it does
	// not mark the node as down.
	errConnReplaced = errors.New("the connection has stopped responding")
	errClosed       = errors.New("the client is closed")
	// errServerClosing guarantees that the server has not run any request that has no reply yet.
	errServerClosing = errors.New("the server is shutting down")
	errUnresponsive  = errors.New("the server does not respond")
)

// ServerError is an error reply. The connection remains usable.
type ServerError struct {
	// Reply is the whole line, such as "SERVER_ERROR not applied: no quorum".
	Reply string
}

// Error returns the cause, without the error class and the outcome.
func (e *ServerError) Error() string {
	text := e.Reply
	for _, prefix := range []string{"SERVER_ERROR ", "CLIENT_ERROR ", "not applied: ", "in doubt: "} {
		text = strings.TrimPrefix(text, prefix)
	}
	return humanize.ReplaceUnprintable(text)
}

// Is matches kv.ErrQuestion if the server rejected a query as invalid, ErrDenied, and
// hashtag.ErrTooLarge.
func (e *ServerError) Is(target error) bool {
	if target == ErrDenied {
		return deniedReply.MatchString(e.Reply)
	}
	if target == hashtag.ErrTooLarge {
		return e.Reply == "SERVER_ERROR not applied: "+hashtag.TooLargeText
	}
	return target == kv.ErrQuestion && strings.HasPrefix(e.Reply, "CLIENT_ERROR invalid query")
}

// toResult returns the outcome of an operation that got this reply. An unknown server error leaves
// a write in doubt.
func (e *ServerError) toResult() kv.Result {
	switch {
	case strings.HasPrefix(e.Reply, "SERVER_ERROR object too large"):
		return kv.Result{Status: kv.TooLarge}
	case strings.HasPrefix(e.Reply, "CLIENT_ERROR cannot increment"),
		strings.HasPrefix(e.Reply, "CLIENT_ERROR cannot append"): // The key holds a Redis collection
		return kv.Result{Status: kv.NotNumber}
	case !strings.HasPrefix(e.Reply, "SERVER_ERROR"), strings.HasPrefix(e.Reply, "SERVER_ERROR not applied:"),
		strings.HasPrefix(e.Reply, "SERVER_ERROR out of memory"):
		return kv.Result{Status: kv.Failed, Err: e}
	}
	return kv.Result{Status: kv.InDoubt, Err: e}
}

// isTransient reports whether another attempt may succeed after err. It says nothing about whether
// that attempt is safe.
func isTransient(err error) bool {
	if e, ok := errors.AsType[*ServerError](err); ok {
		lacksSpace := strings.HasPrefix(e.Reply, "SERVER_ERROR out of memory") || e.Is(hashtag.ErrTooLarge)
		return strings.HasPrefix(e.Reply, "SERVER_ERROR") && !e.Is(ErrDenied) && !lacksSpace
	}
	return !errors.Is(err, ErrAuth) && !errors.Is(err, errClosed)
}

func unexpectedReplyError(line []byte) error {
	return fmt.Errorf("%w %.80q: use the memcached address of a node or gateway", ErrUnexpectedReply, line)
}
