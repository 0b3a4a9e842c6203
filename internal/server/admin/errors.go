package admin

import (
	"errors"
	"net/http"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/server/frontend"
)

var statusByCode = map[api.Code]int{
	api.CodeBadRequest:          http.StatusBadRequest,
	api.CodeInvalidQuery:        http.StatusBadRequest,
	api.CodeTLSRequired:         http.StatusBadRequest,
	api.CodeUnauthenticated:     http.StatusUnauthorized,
	api.CodePermissionDenied:    http.StatusForbidden,
	api.CodeBrowserRequest:      http.StatusForbidden,
	api.CodeRouteNotFound:       http.StatusNotFound,
	api.CodeKeyNotFound:         http.StatusNotFound,
	api.CodeMethodNotAllowed:    http.StatusMethodNotAllowed,
	api.CodeRequestTimeout:      http.StatusRequestTimeout,
	api.CodeConflict:            http.StatusConflict,
	api.CodeJobRunning:          http.StatusConflict,
	api.CodeTopologyChanged:     http.StatusConflict,
	api.CodeCleanupPending:      http.StatusConflict,
	api.CodeLengthRequired:      http.StatusLengthRequired,
	api.CodePreconditionFailed:  http.StatusPreconditionFailed,
	api.CodeValueTooLarge:       http.StatusRequestEntityTooLarge,
	api.CodeUnsupportedEncoding: http.StatusUnsupportedMediaType,
	api.CodeUnknownHost:         http.StatusMisdirectedRequest,
	api.CodeTooManyLogins:       http.StatusTooManyRequests,
	api.CodeInternal:            http.StatusInternalServerError,
	api.CodeUpgradeRequired:     http.StatusNotImplemented,
	api.CodeNotReady:            http.StatusServiceUnavailable,
	api.CodeOverloaded:          http.StatusServiceUnavailable,
	api.CodeUnavailable:         http.StatusServiceUnavailable,
	api.CodeInDoubt:             http.StatusGatewayTimeout,
	api.CodeStoreFull:           http.StatusInsufficientStorage,
}

type httpError struct {
	code api.Code
	text string
}

func (e httpError) Error() string { return e.text }

// toHTTPError returns the response for an error. An error without a known code is reported as
// api.CodeUnavailable.
func toHTTPError(err error) httpError {
	var httpErr httpError
	switch code := api.CodeOf(err); {
	case errors.As(err, &httpErr):
		return httpErr
	case statusByCode[code] != 0:
		return httpError{code, err.Error()}
	case errors.Is(err, api.ErrConflict):
		return httpError{api.CodeConflict, err.Error()}
	case errors.Is(err, unkai.ErrQuestion):
		return httpError{api.CodeInvalidQuery, err.Error()}
	}
	return httpError{api.CodeUnavailable, err.Error()}
}

func (s *Server) writeError(w http.ResponseWriter, err error) {
	httpErr := toHTTPError(err)
	if s.cfg.FormatNode != nil { // The ID stays, because a replacement can share the address
		httpErr.text = frontend.ReplaceNodeIDs(httpErr.text, func(id unkai.NodeID) string { return s.cfg.FormatNode(id.String()) })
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

func defaultCode(status int) api.Code {
	switch {
	case status == http.StatusNotFound:
		return api.CodeRouteNotFound
	case status == http.StatusMethodNotAllowed:
		return api.CodeMethodNotAllowed
	case status == http.StatusServiceUnavailable:
		return api.CodeUnavailable
	case status < http.StatusInternalServerError:
		return api.CodeBadRequest
	}
	return api.CodeInternal
}
