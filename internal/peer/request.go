package peer

import "unkai/internal/core/kv"

// Request is an incoming RPC. The handler owns it and its Body until it calls Respond or Reject,
// during Serve or later, and must not use either afterward.
type Request struct {
	From kv.NodeID
	Kind Kind
	Body []byte
	// FromGateway means that From is the ID of a gateway.
	FromGateway bool

	responder Responder // nil once the response is sent

	// Used only by Transport.
	id           uint64 // The caller's call ID
	chargedBytes int    // Counted in inbound.openBytes
	buf          []byte // Holds Body, and is reused with the Request
}

// Responder sends the response to a Request back to the caller. It copies reply before it returns,
// and may reuse the Request.
type Responder interface {
	SendResponse(req *Request, reply []byte, rejected bool)
}

// NewRequest returns a Request that does not come from a Transport.
func NewRequest(from kv.NodeID, k Kind, body []byte, responder Responder) *Request {
	return &Request{From: from, Kind: k, Body: body, responder: responder}
}

// Respond sends the response without blocking. It may be called once, from any goroutine. reply is
// copied and may alias Body.
func (req *Request) Respond(reply []byte) { req.sendReply(reply, false) }

// Reject is the alternative to Respond for a request that was not executed. The caller receives
// reason as a *RemoteError.
func (req *Request) Reject(reason string) { req.sendReply([]byte(reason), true) }

// IsCongested reports whether earlier responses to the caller fill their send queue.
func (req *Request) IsCongested() bool {
	i, ok := req.responder.(*inbound)
	if !ok {
		return false
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	return !i.closed && i.isQueueFull(0)
}

func (req *Request) sendReply(reply []byte, rejected bool) {
	responder := req.responder
	if responder == nil {
		panic("peer: second response to one request")
	}
	req.responder = nil
	responder.SendResponse(req, reply, rejected)
}
