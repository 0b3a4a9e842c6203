package nodetest

import (
	"bytes"
	"sync"

	"unkai"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
)

// NewCoordinator returns a coordinator that sends each read of a message to the replica that cfg.Remote returns.
// A test's replicas can then delay or fail reads like their other calls.
func NewCoordinator(cfg coordinator.Config) *coordinator.Coordinator {
	if cfg.SendReads == nil {
		cfg.SendReads = func(to unkai.NodeID, m *replica.Reads) {
			var remote coordinator.Replica
			if cfg.Remote != nil {
				remote = cfg.Remote(to)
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

// DecodeReads returns the reads of a message, and its budget.
func DecodeReads(m *replica.Reads) (calls []*replica.Call, budget int) {
	r := wire.NewReader(bytes.Clone(m.Body[1:]))
	budget = int(r.U32())
	for c := new(replica.Call); replica.DecodeRead(r, c); c = new(replica.Call) {
		c.Tag = len(calls)
		calls = append(calls, c)
	}
	return calls, budget
}

// ServeReads completes a message once a replica has responded to each of its reads. It ignores the budget.
func ServeReads(m *replica.Reads, to coordinator.Replica) {
	calls, _ := DecodeReads(m)
	m.Reply = nil
	response := &readsResponse{message: m, pending: len(calls)}
	for _, c := range calls {
		c.Done = response
		if to.Read(c) {
			response.OnCallDone(c)
		}
	}
}

type readsResponse struct {
	mu      sync.Mutex
	message *replica.Reads
	pending int
}

func (r *readsResponse) OnCallDone(c *replica.Call) {
	m := r.message
	r.mu.Lock()
	m.Reply = replica.AppendReadResponse(m.Reply, c.Tag, c)
	r.pending--
	isLast := r.pending == 0
	r.mu.Unlock()
	if isLast {
		m.Done.CallDone(&m.Call)
	}
}
