// Package rpc provides typed calls for the control messages between nodes (peer.MsgControl).
//
// A request is a JSON object with one key, the name of the method. The response has the same key. Each package declares
// each [Method] that it serves, and a node's [Endpoint] sends and serves the calls.
package rpc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// Method is the name of a call, with the types of its request and response.
// Nodes of other releases use the name, so it must not change.
type Method[Req, Resp any] string

// Empty is the request of a method that has no arguments.
type Empty struct{}

// ErrEmptyResponse means that a response has no value for the method.
var ErrEmptyResponse = errors.New("empty response")

// Handle makes f serve the method. It must be called before the network starts.
func (m Method[Req, Resp]) Handle(e *Endpoint, f func(from kv.NodeID, req Req) (Resp, error)) {
	e.handlers[string(m)] = func(from kv.NodeID, body json.RawMessage) ([]byte, error) {
		if string(body) == "null" { // f must not receive a nil pointer
			return nil, errors.New("invalid request: null")
		}
		var req Req
		if err := json.Unmarshal(body, &req); err != nil {
			return nil, fmt.Errorf("invalid request: %w", err)
		}
		resp, err := f(from, req)
		if err != nil {
			return nil, err
		}
		return json.Marshal(map[string]Resp{string(m): resp})
	}
}

// HandleBlocking is Handle for a method whose requests wait for a long time. Up to limit of them
// run concurrently, and they do not delay the requests of other methods.
// The endpoint rejects further requests from other nodes at once.
func (m Method[Req, Resp]) HandleBlocking(e *Endpoint, limit int, f func(from kv.NodeID, req Req) (Resp, error)) {
	m.Handle(e, f)
	e.pools = append(e.pools, pool{
		prefix: []byte(`{"` + m + `":`), handler: peer.NewUnqueuedHandler(limit, e.dispatch),
	})
}

// Call sends a request to a node and waits for the response. If the node is this one, Call runs
// the handler directly. A response of a pointer type is not nil unless there is an error.
// A local call ignores ctx. A remote call waits at most peer.DefaultCallTimeout, even if ctx allows more.
func (m Method[Req, Resp]) Call(ctx context.Context, e *Endpoint, to kv.NodeID, req Req) (Resp, error) {
	if to != e.self {
		return m.CallRemote(ctx, e, to, req)
	}
	return m.roundTrip(to, req, func(body []byte) ([]byte, error) { return e.dispatch(to, body) })
}

// CallRemote is Call for a method that a node must never serve for itself.
func (m Method[Req, Resp]) CallRemote(ctx context.Context, e *Endpoint, to kv.NodeID, req Req) (Resp, error) {
	return m.roundTrip(to, req, func(body []byte) ([]byte, error) {
		return peer.CallSync(ctx, e.network, to, peer.MsgControl, body)
	})
}

// CallAll calls nodes concurrently and returns their responses in order. The response is the zero
// value if the call fails, or if isReachable is not nil and returns false for the node.
func (m Method[Req, Resp]) CallAll(
	ctx context.Context, e *Endpoint, nodes []kv.NodeID, isReachable func(kv.NodeID) bool, timeout time.Duration,
	req Req,
) []Resp {
	return peer.FanOut(ctx, nodes, timeout, func(ctx context.Context, id kv.NodeID) (resp Resp) {
		if isReachable == nil || isReachable(id) {
			resp, _ = m.Call(ctx, e, id, req) // the zero value reports the failure
		}
		return resp
	})
}

// roundTrip encodes req, passes it to send and decodes the response. Both are JSON objects keyed by
// the method name. It returns ErrEmptyResponse if that key is missing or null.
func (m Method[Req, Resp]) roundTrip(to kv.NodeID, req Req, send func([]byte) ([]byte, error)) (Resp, error) {
	var zero Resp
	body, err := json.Marshal(map[string]Req{string(m): req})
	if err != nil {
		return zero, fmt.Errorf("encode a request to node %v: %w", to, err)
	}
	if body, err = send(body); err != nil {
		return zero, err
	}
	var fields map[string]*Resp
	if err := json.Unmarshal(body, &fields); err != nil {
		return zero, &peer.CallError{Node: to, Err: err}
	}
	resp := fields[string(m)]
	if resp == nil {
		return zero, &peer.CallError{Node: to, Err: ErrEmptyResponse}
	}
	return *resp, nil
}
