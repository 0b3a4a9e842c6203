package nodetest

import (
	"bytes"
	"sync/atomic"

	"unkai/internal/core/wire"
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

// DecodeReads returns copies of the reads in a message, and its budget. A read's Tag is its index.
func DecodeReads(m *replica.Reads) (calls []*replica.Call, budget int) {
	r := wire.NewReader(bytes.Clone(m.Body[1:])) // After the message's type
	budget = int(r.U32())
	for r.Len() > 0 {
		c := &replica.Call{Tag: len(calls)}
		if _, err := replica.ReadEntry(r, c); err != nil {
			panic(err)
		}
		calls = append(calls, c)
	}
	return calls, budget
}

// ServeReads completes a message once a replica has responded to each of its reads. It ignores the budget.
func ServeReads(m *replica.Reads, to coordinator.Replica) {
	calls, _ := DecodeReads(m)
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
	if r.answered.Add(1) < int64(len(r.calls)) {
		return
	}
	const msgRead = 1 // The type of a read on the wire
	m := r.message
	m.Reply = nil
	for _, c := range r.calls {
		m.Reply = replica.AppendEntryResponse(m.Reply, c.Tag, msgRead, c)
	}
	m.Done.CallDone(&m.Call)
}
