package nodetest

import (
	"sync/atomic"

	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
)

// NewCoordinator returns a coordinator that sends each read of a message to the replica that cfg.Remote returns.
// A test's replicas can then delay or fail reads like their other calls.
func NewCoordinator(cfg coordinator.Config) *coordinator.Coordinator {
	if cfg.SendReads == nil {
		cfg.SendReads = func(m *replica.Reads) {
			var remote coordinator.Replica
			if cfg.Remote != nil {
				remote = cfg.Remote(m.To)
			}
			if remote == nil {
				m.Err = errUnreachable
				m.Done.CallDone(&m.Call)
				return
			}
			ServeReads(m, remote)
		}
	}
	return coordinator.New(cfg)
}

// ServeReads completes a message once a replica has responded to each of its reads. It ignores the budget.
func ServeReads(m *replica.Reads, to coordinator.Replica) {
	calls, _ := m.Requests()
	response := &readsResponse{message: m, calls: calls}
	for _, c := range calls {
		c.Done = response
		if to.Read(c) {
			response.OnCallDone(c)
		}
	}
}

type readsResponse struct {
	message  *replica.Reads
	calls    []*replica.Call
	answered atomic.Int64
}

func (r *readsResponse) OnCallDone(*replica.Call) {
	if r.answered.Add(1) == int64(len(r.calls)) {
		r.message.Respond(r.calls)
	}
}
