package node

import (
	"errors"
	"sync/atomic"

	"unkai/internal/cluster/clock"
	"unkai/internal/process/lifecycle"
	"unkai/internal/security/audit"
)

// processState is the lifecycle of an instance: its goroutines, its fatal error, and why it does not serve.
type processState struct {
	*lifecycle.Process
	clock  *clock.Clock                // Cluster time and uptime
	events *audit.Log                  // Audit log and recent events
	phase  atomic.Pointer[string]      // See Phase. newInstance sets it, so it is never nil
	damage atomic.Pointer[storeDamage] // Nil unless the node cannot use its store
	// interrupt aborts the startup or stops the instance. With ErrRestart, a new instance follows.
	interrupt func(cause error)
	// onWaiting makes Start return. The instance calls it when its startup waits for other nodes or for an
	// operator, and the supervisor calls it when the instance serves.
	onWaiting func()
}

// Damage returns why the node cannot use its data, or "" if it can.
func (p *processState) Damage() string {
	if d := p.damage.Load(); d != nil {
		return d.reason
	}
	return ""
}

// Phase returns why the node is not serving, or "" if it is.
func (p *processState) Phase() string { return *p.phase.Load() }

func (p *processState) setPhase(phase string) { p.phase.Store(&phase) }

// logFailure logs the error that is about to stop the node.
func (e *env) logFailure(err error) {
	if errors.Is(err, ErrDrained) {
		e.cfg.Log.Info("this node was drained and removed from the cluster; stopping")
	} else {
		e.cfg.Log.Error("fatal error; stopping the node",
			"err", err, "hint", "fix the cause before you restart the node")
	}
}
