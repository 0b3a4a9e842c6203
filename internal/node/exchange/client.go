// Package exchange asks other nodes about the records of buckets. What the questions and
// answers have is said in the packages repair and transfer.
package exchange

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/node/replica"
)

// Client asks other nodes about the records of buckets, for those who make replicas equal.
// They share one, and its counters. Set the fields, then use it.
type Client struct {
	Self      unkai.NodeID
	Topology  func() *topology.Topology
	Replica   *replica.Local
	Reachable func(unkai.NodeID) bool
	// Ask asks another node, within some seconds.
	Ask func(ctx context.Context, to unkai.NodeID, question []byte) ([]byte, error)
	// EnsureReplicated has a round at each of these keys, after which this node's replica
	// holds what is chosen.
	EnsureReplicated func(keys [][]byte) error
	// Pace has to be waited for whenever something is copied, and is told how it was
	// received; nil: nobody's.
	Pace Pacer
	Log  *slog.Logger

	Counters Counters
}

// Pacer keeps what is copied from slowing clients down.
type Pacer interface {
	// Wait waits until bytes that were copied are within what may be.
	Wait(ctx context.Context, bytes int) error
	// Spared tells that bytes were not copied for which somebody began to wait.
	Spared(bytes int)
	// Answered tells how long a receiver took for what it was sent, and whether it
	// has refused it.
	Answered(took time.Duration, refused bool)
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

// ErrState is what another replica answers that cannot.
var ErrState = errors.New("the other replica cannot serve this request now")

// Exchange asks one node.
func (c *Client) Exchange(ctx context.Context, to unkai.NodeID, question []byte) ([]byte, error) {
	if err := ctx.Err(); err != nil { // who has been told to stop asks nothing more
		return nil, err
	}
	reply, err := c.Ask(ctx, to, question)
	c.Counters.BytesSent.Add(int64(len(question)))
	c.Counters.BytesReceived.Add(int64(len(reply)))
	return reply, err
}

// Replicate has a round at each of these keys, and counts them.
func (c *Client) Replicate(keys [][]byte) error {
	if len(keys) == 0 {
		return nil
	}
	c.Counters.Rounds.Add(int64(len(keys)))
	return c.EnsureReplicated(keys)
}

// Yield waits until bytes that were copied slow nobody down.
func (c *Client) Yield(ctx context.Context, bytes int) error {
	if c.Pace == nil {
		return nil
	}
	return c.Pace.Wait(ctx, bytes)
}

// InstallResult is what has become of a record that a replica was to take over.
type InstallResult uint8

// The results of an install.
const (
	AlreadyHeld    InstallResult = iota // it is here, or something after it
	Installed                           // it is here now
	InstallRefused                      // something higher was promised: it needs a round
	InstallFailed                       // the store could not, or the epoch has passed; another time
)

// Result is what has become of a call that installs a record here. It is counted.
func (c *Client) Result(call *replica.Call) InstallResult {
	switch {
	case call.Status == replica.OK && call.Installed:
		c.Counters.Installed.Add(1)
		return Installed
	case call.Status == replica.OK:
		return AlreadyHeld
	case call.Status == replica.Refused:
		return InstallRefused
	default:
		c.Counters.Failed.Add(1)
		return InstallFailed
	}
}

// Sleep waits for so long. It reports false when the context has ended before.
func Sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}
