package node

import (
	"errors"
	"sync/atomic"

	"unkai/internal/clock"
	"unkai/internal/lifecycle"
)

// life is the state of a node's process.
type life struct {
	*lifecycle.Process
	clock *clock.Clock           // the cluster time, and the uptime
	phase atomic.Pointer[string] // why the node does not serve, or ""
}

// Phase is why the node does not serve, or "".
func (l *life) Phase() string { return *l.phase.Load() }

func (l *life) setPhase(why string) { l.phase.Store(&why) }

// logFailure logs the error that is about to stop the node.
func (n *Node) logFailure(err error) {
	if errors.Is(err, ErrDrained) {
		n.cfg.Log.Info("this node was drained and removed from the cluster; stopping")
	} else {
		n.cfg.Log.Error("fatal error; stopping the node", "err", err, "hint", "fix the cause before you restart the node")
	}
}

// Done is closed when the node has stopped, by Stop or because it failed.
func (n *Node) Done() <-chan struct{} { return n.life.Done() }

// Err says why a node stopped by itself; nil after an orderly stop.
func (n *Node) Err() error { return n.life.Err() }
