package node

import (
	"errors"
	"sync/atomic"

	"unkai/internal/audit"
	"unkai/internal/clock"
	"unkai/internal/lifecycle"
)

type processState struct {
	*lifecycle.Process
	clock  *clock.Clock // Cluster time and uptime
	events *audit.Log   // Audit log and recent events
	phase  atomic.Pointer[string]
}

// Phase returns why the node is not serving, or "" if it is.
func (l *processState) Phase() string { return *l.phase.Load() }

func (l *processState) setPhase(phase string) { l.phase.Store(&phase) }

// logFailure logs the error that is about to stop the node.
func (n *Node) logFailure(err error) {
	if errors.Is(err, ErrDrained) {
		n.cfg.Log.Info("this node was drained and removed from the cluster; stopping")
	} else {
		n.cfg.Log.Error("fatal error; stopping the node", "err", err, "hint", "fix the cause before you restart the node")
	}
}

// Done is closed when the node has stopped, by Stop or because it failed.
func (n *Node) Done() <-chan struct{} { return n.process.Done() }

// Err returns the error that stopped the node, or nil after a graceful shutdown.
func (n *Node) Err() error { return n.process.Err() }
