package node

import (
	"errors"
	"sync/atomic"

	"unkai/internal/cluster/clock"
	"unkai/internal/process/lifecycle"
	"unkai/internal/security/audit"
)

type processState struct {
	*lifecycle.Process
	clock  *clock.Clock // Cluster time and uptime
	events *audit.Log   // Audit log and recent events
	phase  atomic.Pointer[string]
	damage atomic.Pointer[storeDamage]
	// interrupt aborts the startup or stops the instance. With ErrRestart, a new instance follows.
	interrupt func(cause error)
	// onWaiting reports that the startup waits for other nodes or for an operator.
	onWaiting func()
}

// Damage returns why the node cannot use its data, or "" if it can.
func (l *processState) Damage() string {
	if d := l.damage.Load(); d != nil {
		return d.reason
	}
	return ""
}

// Phase returns why the node is not serving, or "" if it is.
func (l *processState) Phase() string { return *l.phase.Load() }

func (l *processState) setPhase(phase string) { l.phase.Store(&phase) }

// logFailure logs the error that is about to stop the node.
func (e *env) logFailure(err error) {
	if errors.Is(err, ErrDrained) {
		e.cfg.Log.Info("this node was drained and removed from the cluster; stopping")
	} else {
		e.cfg.Log.Error("fatal error; stopping the node", "err", err, "hint", "fix the cause before you restart the node")
	}
}
