package peer

import (
	"context"
	"errors"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
)

// Kind is the message type. It selects the Handler on the receiving node.
type Kind uint8

// Message kinds. MsgBucketRPC, MsgRecovery and all requests longer than LargeBodyLen use a separate
// connection, so that bulk data does not delay quorum messages. Kinds 4 and 11 are retired.
const (
	MsgReplica    Kind = 1  // Coordinator to replica
	MsgOperations Kind = 2  // Router to coordinator
	MsgTopology   Kind = 3  // Between managers, and from other nodes to managers
	MsgControl    Kind = 5  // Membership, status and operator requests
	MsgBucketRPC  Kind = 6  // Repair, migration, listings and queries; see package bucketrpc
	MsgWatch      Kind = 7  // A gateway watches the topology or requests a flush
	MsgReads      Kind = 8  // Router to replica
	MsgGossip     Kind = 9  // Between the members of a large cluster
	MsgRecovery   Kind = 10 // Records that a recovery reads and writes
	MsgHealth     Kind = 12 // A health check of a node that may be slow; see package slownodes
	MsgHandover   Kind = 13 // Between coordinators; see package handover
	MsgHold       Kind = 14 // Router to replica; see package hold
)

// Message size limits.
const (
	// MaxBodyLen is the maximum length of a request or response: the largest value plus metadata.
	MaxBodyLen = kv.MaxValueLen + 1<<20
	// LargeBodyLen is the length above which a request uses the bulk connection.
	// On the ordinary connection, such a request would delay the others by 2 ms or more at 1 Gbit/s.
	// A response of any length uses its request's connection.
	LargeBodyLen = 256 << 10
)

// Errors of a call. After ErrUnreachable, ErrBusy and ErrTooLarge, the request was not executed. See
// MayHaveExecuted.
var (
	ErrUnreachable = errors.New("no connection to that node")
	ErrBusy        = errors.New("too many requests are queued for that node")
	ErrTooLarge    = errors.New("message too large")
	ErrTimeout     = errors.New("that node did not respond in time")
	ErrConnLost    = errors.New("lost the connection to that node")
)

// RemoteError means that the other node rejected the request, normally without executing it.
// See MayHaveExecuted.
type RemoteError struct{ Text string }

// Error returns the other node's message.
func (e *RemoteError) Error() string {
	text, _ := decodeRejection(e.Text)
	return "rejected by that node: " + text
}

// MayHaveExecuted reports whether the other node may have executed a call that ended with err. If
// it returns false, the call certainly had no effect, provided that the handler rejects only requests that it
// has not executed. LimitedHandler and package rpc do not ensure that: they send every error as a rejection.
func MayHaveExecuted(err error) bool {
	var rejected *RemoteError
	return !errors.As(err, &rejected) && !errors.Is(err, ErrUnreachable) &&
		!errors.Is(err, ErrBusy) && !errors.Is(err, ErrTooLarge)
}

// Call is one RPC to another node. The caller sets the fields above Reply and must not touch the
// Call until Done is invoked. After that, the Call may be reused.
type Call struct {
	Kind    Kind
	Body    []byte        // Copied before Network.Call returns
	Timeout time.Duration // Must be positive; the resolution is about 10 ms
	Done    Callback
	// Optional makes the call fail with ErrBusy unless few calls to the node are in flight.
	Optional bool
	// OneWay lets the network omit the response. The call then succeeds as soon as its request is queued.
	OneWay bool
	// Peers, if set, starts the timeout again while the node is busy ([nodestate.View.IsBusy]). A call sets it if a
	// timeout could leave a write in doubt.
	Peers nodestate.Source

	Reply []byte // The buffer is reused when the Call is reused
	Err   error  // nil, an error of this package, or a *RemoteError

	deadline   int64  // On the scale of clock.now
	extensions int    // Of deadline
	bytes      int    // Of Body
	burst      uint64 // The burst that holds the request; see failCalls
	next       *Call  // Links calls that are about to complete
}

// IsBulk reports whether the call uses the bulk connection.
func (c *Call) IsBulk() bool {
	return c.Kind == MsgBucketRPC || c.Kind == MsgRecovery || len(c.Body) > LargeBodyLen
}

// ShouldExtend reports whether a call to a node continues after a timeout, given its earlier extensions.
func (c *Call) ShouldExtend(to kv.NodeID, extensions int) bool {
	return extensions < nodestate.MaxExtensions && c.Peers.Load().IsBusy(to)
}

// Callback is notified when a Call completes. CallDone runs exactly once, on any goroutine,
// possibly before Network.Call returns. It must not block, because other responses wait behind it.
// It may start new calls.
type Callback interface{ CallDone(*Call) }

// Handler handles the requests of one Kind. Serve must not block for long, because later requests
// from the same node wait behind it. It may keep the Request and respond later from any goroutine.
// Every Request needs exactly one response, and counts against its connection's limit until then.
type Handler interface{ Serve(*Request) }

// Network is a node's interface to other nodes. Transport implements it, and so does the simulator.
type Network interface {
	// Handle registers the handler for a Kind. It must be called before Start.
	Handle(Kind, Handler)
	// Call sends a request to another node without blocking. c.Done receives the outcome.
	Call(to kv.NodeID, c *Call)
	// IsAlive reports whether a node is reachable. A failure normally shows in under a second.
	IsAlive(kv.NodeID) bool
	// WatchLiveness sets the function to call after each event that may change a result of IsAlive. The function
	// must take no lock. WatchLiveness must be called before the first connection.
	WatchLiveness(onChange func())
	// BootID identifies the process of a node that is connected or presumed reachable, and is otherwise
	// 0. It changes when that node restarts, after which anything the node reported about
	// itself may be stale. For the local node it returns the current boot ID.
	BootID(kv.NodeID) uint64
	// RoundTrip returns the network round trip to another node, without queueing and processing
	// time. It returns 0 for the local node and for a node that was never connected. It takes no
	// lock, so it may be called for every request. A Transport reports at most one second.
	RoundTrip(kv.NodeID) time.Duration
	// MinRoundTrip is like RoundTrip, but takes minutes to rise. It therefore excludes the queueing of an
	// overload, which delays every recent sample.
	MinRoundTrip(kv.NodeID) time.Duration
	// Silence returns how long ago the last byte from a connected node arrived. It distinguishes an
	// unreachable node from a slow response before IsAlive does. It returns 0 and false if there is
	// no connection.
	Silence(kv.NodeID) (d time.Duration, connected bool)
	// SetAddr sets a node's address and requests a connection to it. An empty address removes the
	// node.
	SetAddr(id kv.NodeID, addr string)
	// Discover returns the ID of the node at addr and records the address as SetAddr does.
	Discover(ctx context.Context, addr string) (kv.NodeID, error)
}
