package node

import (
	"context"
	"errors"

	"unkai/internal/cluster/membership"
)

// ErrDrained says that a node has nothing left to do: others hold what it held, and it
// was removed as it was asked to be.
var ErrDrained = membership.ErrDrained

// Stop answers what was accepted, makes it durable and releases everything: first this
// node's clients leave, and until then it is a node like any other; then the other nodes do,
// see depart; then what runs is finished, and all is closed. It waits for connections until
// ctx ends, and then closes them. Only the first call does anything; the others wait for it.
func (n *Node) Stop(ctx context.Context) error { return n.life.Stop(ctx) }

// close releases what open has opened, the last first.
func (n *Node) close(ctx context.Context) error {
	n.life.setPhase("stopping")
	if n.Err() != nil {
		n.inbound.operations.close() // let healthy nodes coordinate instead
	}
	errs := []error{n.servers.closeClients(ctx)}
	parts := n.parts.Load()
	if parts != nil {
		parts.Router.Stop()
	}
	n.life.StopTasks()
	n.depart(ctx)
	n.inbound.close()
	if n.members != nil {
		n.inbound.rpc.Close()
		n.members.CloseHandlers()
	}
	if n.port != nil {
		errs = append(errs, n.port.Close())
	} else if n.servers.peer != nil {
		errs = append(errs, n.servers.peer.Close())
	}
	if n.members != nil {
		errs = append(errs, n.members.Close())
	}
	if parts != nil {
		parts.Lister.Close()
		errs = append(errs, parts.Eventual.Close())
		err := parts.Engine.Close()
		if err == nil {
			err = parts.Indexes.Close()
		}
		errs = append(errs, err)
	}
	if n.dir != nil {
		errs = append(errs, n.dir.Close())
	}
	errs = append(errs, n.servers.closeAdmin())
	n.servers.certs.Close()
	return errors.Join(errs...)
}
