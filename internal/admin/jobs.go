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

// maxBody is how long a request may be.
const maxBody = 64 << 10

func (s *Server) plan(w http.ResponseWriter, r *http.Request) {
	var wish api.JobRequest
	s.told(w, r, &wish, func() (any, error) { return s.cfg.Operator.PlanJob(r.Context(), wish) })
}

func (s *Server) begin(w http.ResponseWriter, r *http.Request) {
	var wish api.JobRequest
	s.told(w, r, &wish, func() (any, error) { return s.cfg.Operator.StartJob(r.Context(), wish) })
}

func (s *Server) jobs(w http.ResponseWriter, r *http.Request) {
	s.answer(w, func() (any, error) { return s.cfg.Operator.Jobs(r.Context()) })
}

func (s *Server) steer(w http.ResponseWriter, r *http.Request) {
	var o struct {
		api.JobAction
		Throttle *int64 `json:"throttle"`
	}
	s.told(w, r, &o, func() (any, error) {
		switch {
		case o.Action == "throttle" && o.Throttle == nil:
			return nil, fmt.Errorf("%w: a throttle in bytes per second is required; 0 removes the limit", api.ErrBadRequest)
		case o.Action == "auto-replace" && o.AutoReplaceSeconds == nil:
			return nil, fmt.Errorf("%w: a delay in seconds is required; 0 disables automatic replacement", api.ErrBadRequest)
		}
		if o.Throttle != nil {
			o.JobAction.Throttle = *o.Throttle
		}
		return s.cfg.Operator.ControlJob(r.Context(), o.JobAction)
	})
}

// told reads a request's JSON into v before it answers. No page in somebody's
// browser may ask for anything: it cannot send the type that is wanted to another
// host unasked, and where it makes its own name point here, the browser says whose
// page it is.
func (s *Server) told(w http.ResponseWriter, r *http.Request, v any, f func() (any, error)) {
	s.answer(w, func() (any, error) {
		if r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "" {
			return nil, fmt.Errorf("%w: requests from browsers are not allowed on this route", api.ErrBadRequest)
		}
		if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
			return nil, fmt.Errorf("%w: send JSON, with Content-Type: application/json", api.ErrBadRequest)
		}
		d := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody))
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
