// Package bucketrpc asks other nodes about the records of buckets. What the questions and
// answers have is said in the packages repair and transfer.
package bucketrpc

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

// Client asks other nodes about the records of buckets, for those who make replicas equal.
// They share one, and its counters. Set the fields, then use it.
type Client struct {
	Self      unkai.NodeID
	Topology  func() *topology.Topology
	Replica   *replica.Local
	Reachable func(unkai.NodeID) bool
	// Send asks another node, within some seconds.
	Send func(ctx context.Context, to unkai.NodeID, question []byte) ([]byte, error)
	// EnsureReplicated has a round at each of these keys, after which this node's replica
	// holds what is chosen.
	EnsureReplicated func(keys [][]byte) error
	// Throttle has to be waited for whenever something is copied, and is told how it was
	// received; nil: nobody's.
	Throttle Throttle
	Log      *slog.Logger

	Counters Counters
}

// Throttle keeps what is copied from slowing clients down.
type Throttle interface {
	// Wait waits until bytes that were copied are within what may be.
	Wait(ctx context.Context, bytes int) error
	// Refund tells that bytes were not copied for which somebody began to wait.
	Refund(bytes int)
	// RecordResponse tells how long a receiver took for what it was sent, and whether it
	// has refused it.
	RecordResponse(took time.Duration, refused bool)
}

// Counters count since the start.
type Counters struct {
	Installed     atomic.Int64 // records taken over here
	Sent          atomic.Int64 // records that other replicas took over because of this node
	Rounds        atomic.Int64 // keys that needed a round
	Failed        atomic.Int64 // records that a store could not take over
	BytesSent     atomic.Int64 // of questions
	BytesReceived atomic.Int64 // of answers
}

// ErrReplicaNotReady is what another replica answers that cannot.
var ErrReplicaNotReady = errors.New("the other replica cannot serve this request now")

// Call asks one node.
func (c *Client) Call(ctx context.Context, to unkai.NodeID, question []byte) ([]byte, error) {
	if err := ctx.Err(); err != nil { // who has been told to stop asks nothing more
		return nil, err
	}
	reply, err := c.Send(ctx, to, question)
	c.Counters.BytesSent.Add(int64(len(question)))
	c.Counters.BytesReceived.Add(int64(len(reply)))
	return reply, err
}

// ReplicateKeys has a round at each of these keys, and counts them.
func (c *Client) ReplicateKeys(keys [][]byte) error {
	if len(keys) == 0 {
		return nil
	}
	c.Counters.Rounds.Add(int64(len(keys)))
	return c.EnsureReplicated(keys)
}

// WaitForThrottle waits until bytes that were copied slow nobody down.
func (c *Client) WaitForThrottle(ctx context.Context, bytes int) error {
	if c.Throttle == nil {
		return nil
	}
	return c.Throttle.Wait(ctx, bytes)
}

// InstallResult is what has become of a record that a replica was to take over.
type InstallResult uint8

// The results of an install.
const (
	AlreadyStored   InstallResult = iota // it is here, or something after it
	Installed                            // it is here now
	InstallRejected                      // something higher was promised: it needs a round
	InstallFailed                        // the store could not, or the epoch has passed; another time
)

// RecordInstall is what has become of a call that installs a record here. It is counted.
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
