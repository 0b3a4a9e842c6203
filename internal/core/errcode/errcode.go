// Package errcode declares the codes by which one process recognizes the errors of another.
//
// A code travels as a flag in the result of an operation, as a suffix of a peer's rejection, or as
// an HTTP header.
package errcode

import "errors"

// Code identifies a kind of error. Codes are released names: programs match on them, so that
// error texts can change.
type Code string

// Codes that clients see. Package admin maps each one to an HTTP status.
const (
	BadRequest          Code = "bad_request"
	InvalidQuery        Code = "invalid_query"
	TLSRequired         Code = "tls_required"
	Unauthenticated     Code = "unauthenticated"
	PermissionDenied    Code = "permission_denied"
	BrowserRequest      Code = "browser_request"
	RouteNotFound       Code = "route_not_found"
	KeyNotFound         Code = "key_not_found"
	MethodNotAllowed    Code = "method_not_allowed"
	RequestTimeout      Code = "request_timeout"
	Conflict            Code = "conflict"
	JobRunning          Code = "job_running"
	TopologyChanged     Code = "topology_changed"
	CleanupPending      Code = "cleanup_pending"
	LengthRequired      Code = "length_required"
	PreconditionFailed  Code = "precondition_failed"
	ValueTooLarge       Code = "value_too_large"
	UnsupportedEncoding Code = "unsupported_encoding"
	UnknownHost         Code = "unknown_host"
	TooManyLogins       Code = "too_many_logins"
	Internal            Code = "internal"
	NotReady            Code = "not_ready"
	Overloaded          Code = "overloaded"
	Unavailable         Code = "unavailable"
	InDoubt             Code = "in_doubt"
	StoreFull           Code = "store_full"
)

// Codes that only nodes and gateways see.
const (
	Corrupt           Code = "corrupt"
	Deferred          Code = "deferred"
	FlushDisabled     Code = "flush_disabled"
	MalformedMessage  Code = "malformed_message"
	NamespaceFull     Code = "namespace_full"
	NeedsCoordinator  Code = "needs_coordinator"
	NotReplica        Code = "not_replica"
	RequestExpired    Code = "request_expired"
	TooFewReplicas    Code = "too_few_replicas"
	TooManyTombstones Code = "too_many_tombstones"
)

type codedError struct {
	error
	code Code
}

func (e *codedError) Unwrap() error { return e.error }

func (e *codedError) ErrorCode() Code { return e.code }

func (e *codedError) Is(target error) bool {
	other, ok := target.(*codedError)
	return ok && other.code == e.code
}

// New returns an error with a code. Errors with the same code match in errors.Is.
func New(code Code, text string) error { return Wrap(code, errors.New(text)) }

// Wrap adds a code to err and keeps its text.
func Wrap(code Code, err error) error { return &codedError{err, code} }

// Of returns the outermost code in err's chain, or "" if there is none. Unlike errors.Is, it also
// finds the code of a peer's rejection.
func Of(err error) Code {
	var coded interface{ ErrorCode() Code }
	if errors.As(err, &coded) {
		return coded.ErrorCode()
	}
	return ""
}
