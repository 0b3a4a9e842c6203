// Package bucketrpc provides the message kinds, framing and client for RPCs about the records of buckets. Packages
// repair, transfer and listing define the message bodies. Package replica defines installs and fences, and package
// round says when a record is chosen.
//
// A [Client] sends a request of some [Kind], and the receiver's [Mux] passes it to a handler. The distance factor tells
// senders how many more requests to keep in flight to distant nodes. Package throttle defines rebuilds and paces the
// copies.
package bucketrpc

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/telemetry/retries"
	"unkai/internal/telemetry/stat"
)

// Client sends bucket RPCs to other nodes. The components of a node share one Client and its
// counters. Set the exported fields before use.
type Client struct {
	Self     kv.NodeID
	Topology func() *topology.Topology
	Replica  *replica.Local
	Peers    nodestate.Source
	// RoundTrip returns the network round trip to a node. Nil means that all nodes are near.
	RoundTrip func(kv.NodeID) time.Duration
	// Send performs one RPC, with a timeout of a few seconds.
	Send func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error)
	// EnsureReplicated stores the chosen value of each strong key on a quorum, and during a migration
	// on a quorum of both replica sets. The local replica has the value too, unless its accept fails.
	// For an always-writable key, it makes all reachable and all joining replicas identical.
	EnsureReplicated func(keys [][]byte) error
	// Throttle paces copying. Nil means no limit. RebuildThrottle, if set, replaces it for repair and for
	// migrations that restore a missing replica.
	Throttle, RebuildThrottle Throttle
	// Retries receives the results of background work. It may be nil.
	Retries *retries.Tracker
	Log     *slog.Logger

	Counters Counters
	windows  sendWindows
}

// View returns the part of the current topology that locates keys.
func (c *Client) View() *topology.View { return &c.Topology().View }

// IsMember reports whether this node is a current, joining or leaving replica of a bucket in an epoch.
func (c *Client) IsMember(b kv.Bucket, epoch kv.Epoch) bool {
	route := c.View().Route(b)
	return route.Epoch == epoch && slices.Contains(route.Members, c.Self)
}

// Throttle limits background copying so that it does not slow clients down.
type Throttle interface {
	// Wait blocks until the rate limit allows bytes more.
	Wait(ctx context.Context, bytes int) error
	// Refund returns bytes that were passed to Wait but not copied.
	Refund(bytes int)
	// RecordResponse records how long a receiver took to respond and whether it rejected the
	// message.
	RecordResponse(latency time.Duration, rejected bool)
}

// Counters holds totals since startup. They combine repair, migration, listings and backups.
type Counters struct {
	Installed     atomic.Int64 // records installed locally
	Sent          atomic.Int64 // records that this node sent and other replicas installed
	Rounds        atomic.Int64 // keys passed to EnsureReplicated
	Failed        atomic.Int64 // records that the local replica failed to install
	BytesSent     atomic.Int64 // in requests
	BytesReceived atomic.Int64 // in responses
}

// Report declares the counters as statistics.
func (c *Counters) Report(out *stat.Set) {
	out.Add(c.Installed.Load()).JSON("repair.adopted").Metric("repair_adopted_total",
		"Records that anti-entropy repair or bucket migration copied to this node from other replicas.")
	out.Add(c.Sent.Load()).JSON("repair.brought").Metric("repair_brought_total",
		"Records that this node's anti-entropy repair or bucket migration copied to other replicas.")
	out.Add(c.Rounds.Load()).JSON("repair.settled").Metric("repair_settled_total",
		"Keys that anti-entropy repair or bucket migration reconciled with a consensus round.")
	out.Add(c.Failed.Load()).JSON("repair.failed").Metric("repair_failed_total",
		"Records that anti-entropy repair or bucket migration failed to store on this node.")
	out.Add(c.BytesSent.Load()+c.BytesReceived.Load()).JSON("repair.bytes").Metric("repair_bytes_total",
		"Bytes of requests and responses exchanged by anti-entropy repair, bucket migration, key listings and backups.")
}

// ErrReplicaNotReady reports that a replica is in another epoch or has not built the bucket's
// Merkle tree.
var ErrReplicaNotReady = errors.New("the other replica cannot serve this request now")

// Call sends a request to one node and counts the bytes exchanged.
func (c *Client) Call(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
	if err := ctx.Err(); err != nil { // send nothing after cancellation
		return nil, err
	}
	response, err := c.Send(ctx, to, request)
	c.Counters.BytesSent.Add(int64(len(request)))
	c.Counters.BytesReceived.Add(int64(len(response)))
	return response, err
}

// ReplicateKeys calls EnsureReplicated and counts the keys.
func (c *Client) ReplicateKeys(keys [][]byte) error {
	if len(keys) == 0 {
		return nil
	}
	c.Counters.Rounds.Add(int64(len(keys)))
	return c.EnsureReplicated(keys)
}

// WaitForThrottle blocks until the throttle, if there is one, allows bytes more.
func (c *Client) WaitForThrottle(ctx context.Context, bytes int) error {
	return c.SelectThrottle(false).Wait(ctx, bytes)
}

// SelectThrottle returns the throttle for an ordinary copy, or for a rebuild: repair, or a migration that
// restores a missing replica. The result is never nil.
func (c *Client) SelectThrottle(rebuilding bool) Throttle {
	switch {
	case c.Throttle == nil:
		return noThrottle{}
	case rebuilding && c.RebuildThrottle != nil:
		return c.RebuildThrottle
	}
	return c.Throttle
}

type noThrottle struct{}

func (noThrottle) Wait(context.Context, int) error    { return nil }
func (noThrottle) Refund(int)                         {}
func (noThrottle) RecordResponse(time.Duration, bool) {}

// InstallResult is the outcome of installing a record on a replica.
type InstallResult uint8

// The results of an install.
const (
	AlreadyStored   InstallResult = iota // the replica already had this version or a later one
	Installed                            // the replica stored the record
	InstallRejected                      // a higher ballot was promised; the key needs a CASPaxos round
	InstallFailed                        // the store failed or the epoch has changed; retry later
)

// RecordInstall returns the outcome of a completed local install and counts it.
func (c *Client) RecordInstall(call *replica.Call) InstallResult {
	switch {
	case call.Status == replica.OK && call.Installed:
		c.Counters.Installed.Add(1)
		return Installed
	case call.Status == replica.OK:
		return AlreadyStored
	case call.Status == replica.Rejected:
		return InstallRejected
	default:
		c.Counters.Failed.Add(1)
		return InstallFailed
	}
}
