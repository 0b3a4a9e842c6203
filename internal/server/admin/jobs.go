package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"

	"unkai/internal/api"
)

// These handlers serve /v1/plan, /v1/jobs and /v1/job. newMux checks the permissions, and Config.Operator does the
// work.

// maxJSONBody limits the body of a request that handleJSON decodes, in bytes. A larger body is rejected as a bad
// request.
const maxJSONBody = 64 << 10

func (s *Server) handleControlJob(w http.ResponseWriter, r *http.Request) {
	var req struct {
		api.JobAction
		Throttle *int64 `json:"throttle"` // Hides JobAction's field, to tell 0 from an omitted value
	}
	s.handleJSON(w, r, &req, func() (any, error) {
		switch {
		case req.Action == "throttle" && req.Throttle == nil:
			return nil, fmt.Errorf("%w: a throttle in bytes per second is required; 0 removes the limit",
				api.ErrBadRequest)
		case req.Action == "auto-replace" && req.AutoReplaceSeconds == nil:
			return nil, fmt.Errorf("%w: a delay in seconds is required; 0 disables automatic replacement",
				api.ErrBadRequest)
		}
		if req.Throttle != nil {
			req.JobAction.Throttle = *req.Throttle
		}
		return s.cfg.Operator.ControlJob(r.Context(), req.JobAction)
	})
}

// handleJSON decodes the request body into v and then responds with the result of f.
//
// It rejects requests from web pages (CSRF). A page cannot send application/json to another origin
// without a preflight. With DNS rebinding, the browser still sends Origin or Sec-Fetch-Site.
func (s *Server) handleJSON(w http.ResponseWriter, r *http.Request, v any, f func() (any, error)) {
	s.respondJSON(w, func() (any, error) {
		if r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "" {
			return nil, fmt.Errorf("%w: requests from browsers are not allowed on this route", api.ErrBadRequest)
		}
		if r.URL.RawQuery != "" { // Such as dry_run, which the route would ignore
			return nil, fmt.Errorf("%w: this route takes no query parameters; "+
				"/v1/plan and /v1/recover/plan preview a change", api.ErrBadRequest)
		}
		mediaType, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
		if err != nil || mediaType != "application/json" {
			return nil, fmt.Errorf("%w: send JSON, with Content-Type: application/json", api.ErrBadRequest)
		}
		d := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxJSONBody))
		d.DisallowUnknownFields()
		if err := d.Decode(v); err != nil {
			return nil, fmt.Errorf("%w: %w", api.ErrBadRequest, err)
		}
		if _, err := d.Token(); !errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("%w: unexpected data after the JSON value", api.ErrBadRequest)
		}
		return f()
	})
}
