package admin

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"unkai/internal/api"
	"unkai/internal/core/access"
)

// This file serves /v1/hot, the most requested keys, and /v1/slow, the recent slow operations. A client with the
// monitor permission may see these reports, but not every key in them. The handlers therefore hide the keys that
// the client's grant does not let it read.

// respondToUser is like respondJSON, but first authenticates the client and passes its grant to f.
func (s *Server) respondToUser(w http.ResponseWriter, r *http.Request, f func(*access.Grant) (any, error)) {
	grant, httpErr := s.authenticate(w, r)
	if httpErr != nil {
		s.writeError(w, *httpErr)
		return
	}
	s.respondJSON(w, func() (any, error) { return f(grant) })
}

// respondRedacted is like respondJSON for reports that contain keys. It passes f a function that
// hides a key if the client may not read it.
func (s *Server) respondRedacted(
	w http.ResponseWriter, r *http.Request, f func(hide func(key *string, hidden *bool)) (any, error),
) {
	s.respondToUser(w, r, func(grant *access.Grant) (any, error) {
		return f(func(key *string, hidden *bool) {
			if grant != nil && !grant.AllowsKey(access.Read, []byte(*key)) {
				*key, *hidden = "", true
			}
		})
	})
}

func (s *Server) handleHotKeys(w http.ResponseWriter, r *http.Request) {
	s.respondRedacted(w, r, func(hide func(*string, *bool)) (any, error) {
		report, err := s.cfg.Cluster.HotKeys(r.Context())
		for i := range report.Keys {
			k := &report.Keys[i]
			hide(&k.Key, &k.Hidden)
			k.KeyBase64 = binaryKey(k.Key)
			if k.Hidden {
				k.GroupHash = ""
			}
		}
		return report, err
	})
}

func (s *Server) handleSlowLog(w http.ResponseWriter, r *http.Request) {
	s.respondRedacted(w, r, func(hide func(*string, *bool)) (any, error) {
		report, err := s.cfg.Cluster.SlowOperations(r.Context(), 0) // 0 leaves the threshold unchanged
		for i := range report.Operations {
			op := &report.Operations[i]
			hide(&op.Key, &op.Hidden)
			op.KeyBase64 = binaryKey(op.Key)
			if op.Hidden {
				op.Error = redactKey(op.Error)
				op.GroupHash = ""
			}
		}
		return report, err
	})
}

// binaryKey returns the bytes of key, or nil if a JSON string can represent it.
func binaryKey(key string) []byte {
	if utf8.ValidString(key) {
		return nil
	}
	return []byte(key)
}

// redactImpairments returns a copy of ft, which may be nil, without the keys that hide removes.
func redactImpairments(ft *api.FaultTolerance, hide func(key *string, hidden *bool)) *api.FaultTolerance {
	if ft == nil {
		return nil
	}
	redacted := *ft
	redacted.Impaired = slices.Clone(ft.Impaired)
	for i := range redacted.Impaired {
		hide(&redacted.Impaired[i].Key, new(bool))
	}
	return &redacted
}

// redactKey truncates an error text at the first quote, because errors such as those for corrupt
// records quote the key.
func redactKey(text string) string {
	before, _, hasQuote := strings.Cut(text, `"`)
	if hasQuote {
		before += "…"
	}
	return before
}

func (s *Server) handleSetSlowThreshold(w http.ResponseWriter, r *http.Request) {
	var req api.SlowLogRequest
	s.handleJSON(w, r, &req, func() (any, error) {
		if !(req.ThresholdSeconds > 0 && req.ThresholdSeconds < 1e6) { // The limit keeps the duration from overflowing
			return nil, fmt.Errorf("%w: the slow-operation threshold must be a positive number of seconds",
				api.ErrBadRequest)
		}
		threshold := time.Duration(req.ThresholdSeconds * float64(time.Second))
		report, err := s.cfg.Cluster.SlowOperations(r.Context(), threshold)
		report.Operations = []api.SlowOperation{} // The operate permission does not allow reading all keys.
		return report, err
	})
}
