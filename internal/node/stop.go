package node

import (
	"context"
	"errors"

	"unkai/internal/cluster/membership"
)

// ErrDrained means that the node stopped because it was detached: its data has moved to other
// nodes, and it is no longer a member.
var ErrDrained = membership.ErrDrained

// close releases everything that open acquired. It also handles a partly opened node.
//
// The order matters. The node finishes its own clients' requests while it still serves its peers. It
// closes the store only after all users of the store have stopped. It closes the HTTP server last, so health
// checks get a response during the shutdown.
//
// The checkpoint that close saves spares the next start a scan of the store (checkpoint.go).
func (n *instance) close(ctx context.Context) error {
	n.process.setPhase("stopping")
	if n.process.Err() != nil {
		n.inbound.operations.close() // Let healthy nodes coordinate instead
	}
	if n.cfg.OnStop != nil {
		n.cfg.OnStop()
	}
	p := n.keys.components.Load()
	if p != nil {
		p.Deleter.Close() // Interrupt deletes by prefix, which closeClients would otherwise wait for
	}
	errs := []error{n.servers.closeClients(ctx)}
	n.keys.hasStopped.Store(true)
	n.process.StopTasks()
	n.drainPeers(ctx)
	n.inbound.close()
	if n.members != nil {
		n.holdTable.Close()
		n.rpc.Close()
		n.members.CloseHandlers()
		n.recovery.Records.Close()
	}
	if n.port != nil {
		errs = append(errs, n.port.Close())
	} else if n.servers.peer != nil {
		errs = append(errs, n.servers.peer.Close())
	}
	if n.members != nil {
		errs = append(errs, n.members.Close())
	}
	if p != nil {
		p.Lister.Close()
		p.Replica.StopBackgroundReads()
		errs = append(errs, p.Eventual.Close())
		n.data.saveCheckpoint(p)
		err := n.data.closeEngine()
		if err == nil {
			// Indexes.Close records a graceful shutdown, which requires all writes to be durable.
			// RecordStop lets the next start ignore a --restored that has stayed in the configuration.
			err = errors.Join(p.Indexes.Close(), n.data.restoredFlag.RecordStop())
		}
		errs = append(errs, err)
	}
	errs = append(errs, n.data.closeEngine()) // The store can be open without the components
	if n.data.dir != nil {
		errs = append(errs, n.data.dir.Close())
	}
	errs = append(errs, n.servers.Close())
	return errors.Join(errs...)
}
