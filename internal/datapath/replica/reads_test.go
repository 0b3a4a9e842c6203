package replica

import (
	"unkai/internal/peer"
)

// readsInFlight completes the calls of a message.
type readsInFlight struct {
	Reads
	calls []*Call
}

// ReadMany sends calls in one message. Each completes through its Done handler.
func (r *Remote) ReadMany(calls []*Call, budget int) {
	m := &readsInFlight{calls: calls}
	m.To = r.to
	for _, c := range calls {
		c.Status = Pending
		m.Add(c, budget)
		budget = 0
	}
	m.Done = m
	r.cfg.SendReads(&m.Reads)
}

func (m *readsInFlight) CallDone(*peer.Call) {
	var response Call
	for i := range m.Responses(&response) {
		c := m.calls[i]
		c.Status, c.Err, c.Found, c.Hold = response.Status, response.Err, response.Found, response.Hold
		if c.Status == Fenced {
			c.Epoch = response.Epoch
		}
		c.Done.OnCallDone(c)
	}
}
