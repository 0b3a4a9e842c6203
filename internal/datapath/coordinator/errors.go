package coordinator

import (
	"errors"

	"unkai/internal/core/errcode"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// ErrNotReplica means that this node does not store the key's bucket. The operation was not
// attempted.
var ErrNotReplica = errcode.New(errcode.NotReplica, "this node is not a replica of the key")

// ErrNeedsCoordinator means that a read needs a round, for example because the replicas differ or the item has
// expired. Another node, the key's coordinator, must run that round. Only plain reads return it. Nothing was
// applied.
var ErrNeedsCoordinator = errcode.New(errcode.NeedsCoordinator,
	"the key is being changed; the read must go to its coordinator")

// ErrTooFewReplicas means that this node reached too few of the key's replicas. Another node may
// reach more. Nothing was applied, unless the status is InDoubt.
var ErrTooFewReplicas = errcode.New(errcode.TooFewReplicas, "too few replicas of the key are reachable")

// ErrRequestExpired means that a write request is so old that its sender may have retried it on
// another node. Nothing was applied.
var ErrRequestExpired = errcode.New(errcode.RequestExpired, "the request expired before it was applied")

// Reasons for which an operation fails.
var (
	errTimeout        = errors.New("the replicas did not respond in time")
	errFenced         = errors.New("the replicas have different topologies; try again")
	errContended      = errors.New("another coordinator changed the key concurrently; try again")
	errOutcomeUnknown = errors.New("another coordinator took over before the write was confirmed")
)

// errOutOfBallots makes the router try the key's other coordinators, whose counters may be lower.
var errOutOfBallots = WrapTooFewReplicas(errors.New(
	"the ballot counter is used up; restore a backup into a new cluster"))

// WrapTooFewReplicas makes err match ErrTooFewReplicas.
func WrapTooFewReplicas(err error) error { return errcode.Wrap(errcode.TooFewReplicas, err) }

// errFull rejects a value that too few replicas have space for.
var errFull error = replica.FullError("too few replicas have free space: " + store.ErrFull.Error())
