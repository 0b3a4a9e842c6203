package rpc

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// Endpoint sends and serves the calls of one node.
type Endpoint struct {
	self     kv.NodeID
	network  peer.Network
	handlers map[string]func(from kv.NodeID, body json.RawMessage) ([]byte, error)
	shared   *peer.LimitedHandler // runs the methods that have no pool
	pools    []pool
}

// pool limits the concurrent requests of one blocking method.
// Such a method waits for a long time, and would otherwise occupy the workers that all methods share.
type pool struct {
	prefix  []byte // of every request of the method
	handler *peer.LimitedHandler
}

// NewEndpoint returns an Endpoint that serves the network's control messages.
// It must be called before the network starts.
func NewEndpoint(self kv.NodeID, network peer.Network) *Endpoint {
	e := &Endpoint{
		self: self, network: network, handlers: map[string]func(kv.NodeID, json.RawMessage) ([]byte, error){},
	}
	e.shared = peer.NewLimitedHandler(e.dispatch)
	network.Handle(peer.MsgControl, e)
	return e
}

// Serve implements peer.Handler.
func (e *Endpoint) Serve(r *peer.Request) {
	for _, p := range e.pools {
		if bytes.HasPrefix(r.Body, p.prefix) {
			p.handler.Serve(r)
			return
		}
	}
	e.shared.Serve(r)
}

// dispatch runs the handler of the method that a request names.
func (e *Endpoint) dispatch(from kv.NodeID, request []byte) ([]byte, error) {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(request, &fields); err != nil {
		return nil, fmt.Errorf("invalid request: %w", err)
	}
	for method, body := range fields {
		if handle := e.handlers[method]; handle != nil {
			return handle(from, body)
		}
	}
	return nil, errors.New("unknown request")
}

// Close rejects new requests from other nodes and waits for the running ones.
func (e *Endpoint) Close() {
	e.shared.Close()
	for _, p := range e.pools {
		p.handler.Close()
	}
}
