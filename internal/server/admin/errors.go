package admin

import (
	"errors"
	"net/http"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// statusByCode maps each error code of the HTTP API to its status. Several codes share a status, so a
// client reads the code from the header api.CodeHeader.
var statusByCode = map[errcode.Code]int{
	errcode.BadRequest:          http.StatusBadRequest,
	errcode.InvalidQuery:        http.StatusBadRequest,
	errcode.TLSRequired:         http.StatusBadRequest,
	errcode.Unauthenticated:     http.StatusUnauthorized,
	errcode.PermissionDenied:    http.StatusForbidden,
	errcode.BrowserRequest:      http.StatusForbidden,
	errcode.RouteNotFound:       http.StatusNotFound,
	errcode.KeyNotFound:         http.StatusNotFound,
	errcode.MethodNotAllowed:    http.StatusMethodNotAllowed,
	errcode.RequestTimeout:      http.StatusRequestTimeout,
	errcode.Conflict:            http.StatusConflict,
	errcode.JobRunning:          http.StatusConflict,
	errcode.TopologyChanged:     http.StatusConflict,
	errcode.CleanupPending:      http.StatusConflict,
	errcode.LengthRequired:      http.StatusLengthRequired,
	errcode.PreconditionFailed:  http.StatusPreconditionFailed,
	errcode.ValueTooLarge:       http.StatusRequestEntityTooLarge,
	errcode.UnsupportedEncoding: http.StatusUnsupportedMediaType,
	errcode.UnknownHost:         http.StatusMisdirectedRequest,
	errcode.TooManyLogins:       http.StatusTooManyRequests,
	errcode.Internal:            http.StatusInternalServerError,
	errcode.NotReady:            http.StatusServiceUnavailable,
	errcode.Overloaded:          http.StatusServiceUnavailable,
	errcode.Unavailable:         http.StatusServiceUnavailable,
	errcode.InDoubt:             http.StatusGatewayTimeout,
	errcode.StoreFull:           http.StatusInsufficientStorage,
}

// httpError is an error response. Its code determines the status, and is sent in the header api.CodeHeader.
type httpError struct {
	code errcode.Code
	text string
}

func (e httpError) Error() string { return e.text }

// toHTTPError returns the response for an error. An error without a known code is reported as
// errcode.Unavailable.
func toHTTPError(err error) httpError {
	httpErr, isResponse := errors.AsType[httpError](err)
	code := errcode.Of(err)
	switch {
	case isResponse:
		return httpErr
	case code == errcode.StoreFull, code == errcode.Overloaded:
		// The API uses these codes only for requests on one key, whose handler returns an httpError. On any other
		// route, they become errcode.Unavailable.
	case statusByCode[code] != 0:
		return httpError{code, err.Error()}
	case errors.Is(err, kv.ErrQuestion):
		return httpError{errcode.InvalidQuery, err.Error()}
	}
	return httpError{errcode.Unavailable, err.Error()}
}

func (s *Server) writeError(w http.ResponseWriter, err error) {
	httpErr := toHTTPError(err)
	if s.cfg.FormatNode != nil { // The ID stays, because a replacement can share the address
		httpErr.text = frontend.ReplaceNodeIDs(httpErr.text, func(id kv.NodeID) string {
			return s.cfg.FormatNode(id.String())
		})
	}
	w.Header().Set(api.CodeHeader, string(httpErr.code))
	s.writeText(w, statusByCode[httpErr.code], httpErr.text+"\n")
}

// addErrorCodes adds a code to the errors that library handlers write: the mux, metrics and
// profiles.
func addErrorCodes(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { next.ServeHTTP(codeWriter{w}, r) })
}

type codeWriter struct{ http.ResponseWriter }

// Unwrap lets http.ResponseController reach the connection.
func (w codeWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// WriteHeader adds a code to an error that has none.
func (w codeWriter) WriteHeader(status int) {
	if status >= http.StatusBadRequest && w.Header().Get(api.CodeHeader) == "" {
		w.Header().Set(api.CodeHeader, string(defaultCode(status)))
	}
	w.ResponseWriter.WriteHeader(status)
}

func defaultCode(status int) errcode.Code {
	switch {
	case status == http.StatusNotFound:
		return errcode.RouteNotFound
	case status == http.StatusMethodNotAllowed:
		return errcode.MethodNotAllowed
	case status == http.StatusServiceUnavailable:
		return errcode.Unavailable
	case status < http.StatusInternalServerError:
		return errcode.BadRequest
	}
	return errcode.Internal
}
