package api

import (
	"errors"
	"fmt"
	"strings"
)

// CodeHeader is the response header that carries the Code of every HTTP error.
const CodeHeader = "Unkai-Error"

// Code identifies a kind of error. Codes are released names: programs match on them, so that
// error texts can change.
type Code string

// The error codes. Package admin maps each one to an HTTP status.
const (
	CodeBadRequest          Code = "bad_request"
	CodeInvalidQuery        Code = "invalid_query"
	CodeTLSRequired         Code = "tls_required"
	CodeUnauthenticated     Code = "unauthenticated"
	CodePermissionDenied    Code = "permission_denied"
	CodeBrowserRequest      Code = "browser_request"
	CodeRouteNotFound       Code = "route_not_found"
	CodeKeyNotFound         Code = "key_not_found"
	CodeMethodNotAllowed    Code = "method_not_allowed"
	CodeRequestTimeout      Code = "request_timeout"
	CodeConflict            Code = "conflict"
	CodeJobRunning          Code = "job_running"
	CodeTopologyChanged     Code = "topology_changed"
	CodeCleanupPending      Code = "cleanup_pending"
	CodeLengthRequired      Code = "length_required"
	CodePreconditionFailed  Code = "precondition_failed"
	CodeValueTooLarge       Code = "value_too_large"
	CodeUnsupportedEncoding Code = "unsupported_encoding"
	CodeUnknownHost         Code = "unknown_host"
	CodeTooManyLogins       Code = "too_many_logins"
	CodeInternal            Code = "internal"
	CodeUpgradeRequired     Code = "upgrade_required"
	CodeNotReady            Code = "not_ready"
	CodeOverloaded          Code = "overloaded"
	CodeUnavailable         Code = "unavailable"
	CodeInDoubt             Code = "in_doubt"
	CodeStoreFull           Code = "store_full"
)

// Releases up to 24ab650 send no codes, and their CLI looks for these phrases instead.
const (
	phraseTopologyChanged = "has changed"
	phraseCleanupPending  = "has yet to forget"
)

// Errors of cluster operations. Wrap them with %w at the start of a message: the CLI of every
// release strips the first two as prefixes.
var (
	// ErrBadRequest means that the request is invalid, whatever the state of the cluster.
	ErrBadRequest = WithCode(CodeBadRequest, errors.New("bad request"))
	// ErrConflict means that the current state of the cluster does not allow the request.
	ErrConflict = WithCode(CodeConflict, errors.New("not now"))
	// ErrTopologyChanged is an ErrConflict: the plan that the caller confirmed is out of date.
	ErrTopologyChanged = WithCode(CodeTopologyChanged, fmt.Errorf("%w: the cluster %s since the plan was made", ErrConflict, phraseTopologyChanged))
	// ErrCleanupPending is an ErrConflict that ends when nodes have dropped the buckets that the last job moved.
	ErrCleanupPending = WithCode(CodeCleanupPending, fmt.Errorf("%w: a target node %s its old copies of these buckets; retry when it is up and has deleted them", ErrConflict, phraseCleanupPending))
)

type codedError struct {
	error
	code Code
}

func (e *codedError) Unwrap() error { return e.error }

// ErrorCode returns the code. Package peer uses this method to send it to other nodes.
func (e *codedError) ErrorCode() string { return string(e.code) }

// WithCode returns err with a code and the same text.
func WithCode(code Code, err error) error { return &codedError{err, code} }

// CodeOf returns the outermost code in err's chain, or "" if there is none.
func CodeOf(err error) Code {
	var coded interface{ ErrorCode() string }
	if errors.As(err, &coded) {
		return Code(coded.ErrorCode())
	}
	return ""
}

// InferConflictCode returns the code for the text of a 409 response that has no CodeHeader,
// because it comes from an earlier release.
func InferConflictCode(text string) Code {
	switch {
	case strings.Contains(text, phraseTopologyChanged):
		return CodeTopologyChanged
	case strings.Contains(text, phraseCleanupPending):
		return CodeCleanupPending
	}
	return CodeConflict
}
