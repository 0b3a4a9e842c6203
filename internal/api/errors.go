package api

import (
	"fmt"

	"unkai/internal/core/errcode"
)

// CodeHeader is the response header that carries the code of every HTTP error.
const CodeHeader = "Unkai-Error"

// Errors of cluster operations. Wrap them with %w at the start of a message, because the CLI of every
// release removes a leading "bad request: " or "not now: " before it prints the message.
var (
	// ErrBadRequest means that the request is invalid, whatever the state of the cluster.
	ErrBadRequest = errcode.New(errcode.BadRequest, "bad request")
	// ErrConflict means that the current state of the cluster does not allow the request.
	ErrConflict = errcode.New(errcode.Conflict, "not now")
	// ErrTopologyChanged is an ErrConflict: the plan that the caller confirmed is out of date.
	ErrTopologyChanged = errcode.Wrap(errcode.TopologyChanged,
		fmt.Errorf("%w: the cluster has changed since the plan was made", ErrConflict))
	// ErrCleanupPending is an ErrConflict that ends when nodes have dropped the buckets that the last job moved.
	ErrCleanupPending = errcode.Wrap(errcode.CleanupPending, fmt.Errorf(
		"%w: a target node has yet to forget its old copies of these buckets; retry when it is up and has deleted them",
		ErrConflict))
)
