package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"

	"unkai/internal/api"
)

// These handlers serve the read-only reports about the whole cluster: /v1/nodes, /v1/history, /v1/locate
// and /v1/explain. Config.Cluster builds the reports.

// handleNodes lists the nodes. An impairment in the report may name a key, which the client sees only if it may
// read that key.
func (s *Server) handleNodes(ctx context.Context) (api.NodeList, error) {
	nodes, err := s.cfg.Cluster.Nodes(ctx)
	nodes.FaultTolerance = redactImpairments(nodes.FaultTolerance, grantOf(ctx))
	return nodes, err
}

// handleHistory reports each node's throughput, errors and latency for the last hour. Its JSON is compact:
// indentation would put each of the many samples on its own line.
func (s *Server) handleHistory(w http.ResponseWriter, r *http.Request) {
	history, err := s.cfg.Cluster.History(r.Context())
	s.respondEncoded(w, json.Marshal, history, err)
}

func (s *Server) handleLocate(_ context.Context, query url.Values) (api.Location, error) {
	key, err := keyParam(query)
	if err != nil {
		return api.Location{}, err
	}
	return s.cfg.Cluster.Locate(key)
}

// handleExplain reports a key's replicas, as handleLocate does, and the state of its record on each.
func (s *Server) handleExplain(ctx context.Context, query url.Values) (api.Explanation, error) {
	key, err := keyParam(query)
	if err != nil {
		return api.Explanation{}, err
	}
	return s.cfg.Cluster.Explain(ctx, key)
}

func keyParam(query url.Values) ([]byte, error) {
	key := query.Get("key")
	if key == "" {
		return nil, fmt.Errorf("%w: the parameter ?key=… is required", api.ErrBadRequest)
	}
	return []byte(key), nil
}
