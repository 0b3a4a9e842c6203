package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
)

// These handlers serve the read-only reports about the whole cluster: /v1/nodes, /v1/history, /v1/locate
// and /v1/explain. Config.Cluster builds the reports. The file also has the helpers that send a result as
// JSON.

// handleNodes lists the nodes. An impairment in the report may name a key, which hide clears if the client lacks
// permission to read it.
func (s *Server) handleNodes(w http.ResponseWriter, r *http.Request) {
	s.respondRedacted(w, r, func(hide func(*string, *bool)) (any, error) {
		nodes, err := s.cfg.Cluster.Nodes(r.Context())
		nodes.FaultTolerance = redactImpairments(nodes.FaultTolerance, hide)
		return nodes, err
	})
}

// handleHistory reports each node's throughput, errors and latency for the last hour. Its JSON is compact:
// indentation would put each of the many samples on its own line.
func (s *Server) handleHistory(w http.ResponseWriter, r *http.Request) {
	s.respondEncoded(w, json.Marshal, func() (any, error) { return s.cfg.Cluster.History(r.Context()) })
}

func (s *Server) handleLocate(w http.ResponseWriter, r *http.Request) {
	s.respondJSON(w, func() (any, error) {
		key, err := keyParam(r)
		if err != nil {
			return nil, err
		}
		return s.cfg.Cluster.Locate(key)
	})
}

// handleExplain reports a key's replicas, as handleLocate does, and the state of its record on each.
func (s *Server) handleExplain(w http.ResponseWriter, r *http.Request) {
	s.respondJSON(w, func() (any, error) {
		key, err := keyParam(r)
		if err != nil {
			return nil, err
		}
		return s.cfg.Cluster.Explain(r.Context(), key)
	})
}

func keyParam(r *http.Request) ([]byte, error) {
	key := r.URL.Query().Get("key")
	if key == "" {
		return nil, fmt.Errorf("%w: the parameter ?key=… is required", api.ErrBadRequest)
	}
	return []byte(key), nil
}

// get serves the result of a function as JSON.
func get[Resp any](s *Server, f func(context.Context) (Resp, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		s.respondJSON(w, func() (any, error) { return f(r.Context()) })
	}
}

// post is like get, but passes the request's JSON to the function.
func post[Req, Resp any](s *Server, f func(context.Context, Req) (Resp, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var req Req
		s.handleJSON(w, r, &req, func() (any, error) { return f(r.Context(), req) })
	}
}

// respondJSON writes the result of f as indented JSON, or writes its error.
func (s *Server) respondJSON(w http.ResponseWriter, f func() (any, error)) {
	s.respondEncoded(w, func(v any) ([]byte, error) { return json.MarshalIndent(v, "", "  ") }, f)
}

func (s *Server) respondEncoded(w http.ResponseWriter, encode func(any) ([]byte, error), f func() (any, error)) {
	v, err := f()
	if err != nil {
		s.writeError(w, err)
		return
	}
	b, err := encode(v)
	if err != nil {
		s.cfg.Log.Error("failed to encode an HTTP response as JSON", "err", err, "hint", bugHint)
		s.writeError(w, httpError{errcode.Internal, "failed to encode the response as JSON"})
		return
	}
	s.writeJSON(w, b)
}
