package throttle

import (
	"time"

	"unkai"
	"unkai/internal/activity"
	"unkai/internal/core/command"
)

// MeasuredCoordinator is a coordinator at which it is seen what clients wait: those of this node, and
// those of others whose keys are coordinated here. Set the fields, then use it.
type MeasuredCoordinator struct {
	Coordinator interface{ Do(*unkai.Batch) }
	Latencies   interface {
		Start(mayWrite bool) BatchTimer
		End(BatchTimer) time.Duration
	}
	// OnOps hears of the operations that were run.
	OnOps func([]unkai.Op)
	// SlowLog hears of batches that took long though the coordinator does not say why.
	SlowLog *activity.SlowLog
}

// Do has the coordinator answer a batch.
func (m *MeasuredCoordinator) Do(b *unkai.Batch) {
	first := len(b.Results)
	wrote := false
	for i := first; i < len(b.Ops) && !wrote; i++ {
		wrote = !command.IsReadOnly(&b.Ops[i])
	}
	b.Last = 0
	began := m.Latencies.Start(wrote)
	m.Coordinator.Do(b)
	if took := m.Latencies.End(began); took >= m.SlowLog.Threshold() && !activity.AnyLogged(b.Results[first:]) {
		p := activity.Timings{LastNode: b.Last} // its timer came late, say, as on a machine without a processor to spare
		if p.LastNode != 0 {
			p.Replicas = took.Milliseconds()
		}
		m.SlowLog.Record(&b.Ops[first], &b.Results[first], took, p)
	}
	m.OnOps(b.Ops[first:len(b.Results)])
}
