package adminclient

import (
	"context"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
)

// failoverTimeout is how long Retry and Poll keep trying while every attempt fails.
// It lets a waiting command outlast a restart of the nodes.
const failoverTimeout = time.Minute

// PollInterval is the time between two requests of Retry and Poll.
const PollInterval = 300 * time.Millisecond

// Failover sends requests to one node of a cluster, and switches to the next node after each
// failure. It is not safe for concurrent use.
type Failover struct {
	// Nodes is the node list at the time of NewFailover, or nil if it could not be read.
	Nodes []api.Node

	base      Client
	addresses []string
	current   int // index in addresses
}

// NewFailover starts with the node of c, and asks it for the addresses of the others.
func NewFailover(ctx context.Context, c Client) *Failover {
	all, _, _ := c.Nodes(ctx) // Without the list, only the node of c is used
	return &Failover{Nodes: all.Nodes, base: c, addresses: Addresses(c.Address, all.Nodes)}
}

// Retry calls request until it succeeds, with another node after each failure. The request must be
// safe to repeat. Any error counts as a failure, including a node's rejection. Retry returns the last
// error after a minute of failures, and the context's error if the context ends.
func (f *Failover) Retry(ctx context.Context, request func(Client) error) error {
	for start := time.Now(); ; {
		err := request(f.base.At(f.addresses[f.current]))
		if err == nil {
			return nil
		}
		f.current = (f.current + 1) % len(f.addresses)
		if ctx.Err() == nil && time.Since(start) > failoverTimeout {
			return err
		}
		if wait.Sleep(ctx, PollInterval) != nil {
			return ctx.Err()
		}
	}
}

// Poll calls check every PollInterval until it returns true. It handles errors like Retry.
func (f *Failover) Poll(ctx context.Context, check func(Client) (done bool, err error)) error {
	for {
		var done bool
		err := f.Retry(ctx, func(c Client) (err error) {
			done, err = check(c)
			return err
		})
		if err != nil || done {
			return err
		}
		if wait.Sleep(ctx, PollInterval) != nil {
			return ctx.Err()
		}
	}
}
