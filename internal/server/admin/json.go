package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
)

// This file turns a function that returns a value into the handler of a JSON route.

// maxJSONBody limits the body of a JSON request, in bytes. A larger body is rejected as a bad request.
const maxJSONBody = 64 << 10

// get serves the result of a function as JSON.
func get[Resp any](s *Server, f func(context.Context) (Resp, error)) http.HandlerFunc {
	return getWithQuery(s, func(ctx context.Context, _ url.Values) (Resp, error) { return f(ctx) })
}

// getWithQuery is like get, for a function that reads query parameters.
func getWithQuery[Resp any](s *Server, f func(context.Context, url.Values) (Resp, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		resp, err := f(r.Context(), r.URL.Query())
		s.respondJSON(w, resp, err)
	}
}

// post is like get, but passes the request's JSON to the function.
func post[Req, Resp any](s *Server, f func(context.Context, Req) (Resp, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var req Req
		if err := decodeJSON(w, r, &req); err != nil {
			s.writeError(w, err)
			return
		}
		resp, err := f(r.Context(), req)
		s.respondJSON(w, resp, err)
	}
}

// decodeJSON decodes the request body into v.
//
// It rejects requests from web pages (CSRF). A page cannot send application/json to another origin
// without a preflight. With DNS rebinding, the browser still sends Origin or Sec-Fetch-Site.
func decodeJSON(w http.ResponseWriter, r *http.Request, v any) error {
	if r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "" {
		return fmt.Errorf("%w: requests from browsers are not allowed on this route", api.ErrBadRequest)
	}
	if r.URL.RawQuery != "" { // Such as dry_run, which the route would ignore
		return fmt.Errorf("%w: this route takes no query parameters; "+
			"/v1/plan and /v1/recover/plan preview a change", api.ErrBadRequest)
	}
	mediaType, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if err != nil || mediaType != "application/json" {
		return fmt.Errorf("%w: send JSON, with Content-Type: application/json", api.ErrBadRequest)
	}
	d := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxJSONBody))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		return fmt.Errorf("%w: %w", api.ErrBadRequest, err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return fmt.Errorf("%w: unexpected data after the JSON value", api.ErrBadRequest)
	}
	return nil
}

// respondJSON writes err if it is not nil, and otherwise v as indented JSON.
func (s *Server) respondJSON(w http.ResponseWriter, v any, err error) {
	s.respondEncoded(w, func(v any) ([]byte, error) { return json.MarshalIndent(v, "", "  ") }, v, err)
}

func (s *Server) respondEncoded(w http.ResponseWriter, encode func(any) ([]byte, error), v any, err error) {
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

// writeJSON sends encoded JSON. It escapes the control characters that encoding/json leaves raw.
func (s *Server) writeJSON(w http.ResponseWriter, encoded []byte) {
	w.Header().Set("Content-Type", "application/json")
	s.writeBody(w, []byte(api.EscapeControls(string(encoded))+"\n"))
}
