package admin

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/core/access"
	"unkai/internal/core/errcode"
)

// readOnlyPosts are the POST routes that change nothing. They are audited only when denied.
var readOnlyPosts = []string{"POST /v1/plan", "POST /v1/recover/plan", "POST /v1/recover/compare"}

// maxAuditedError is how much of an error response an audit event keeps, in bytes.
// It bounds the copy of a text that may quote client input. The client still gets the whole response.
const maxAuditedError = 1 << 10

// withAudit records an audit event for each request to next that may change something, reads many
// keys or exports password hashes. Requests for /v1/keys/KEY bypass it (routeKeys), and are never audited.
func (s *Server) withAudit(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if s.cfg.Audit == nil || !needsAudit(r) {
			next(w, r)
			return
		}
		event := s.describeRequest(r)
		event.Client = r.RemoteAddr
		if event.HasKeyPrefix() {
			event.DeclaredPrefix = s.cfg.Authenticator.DeclaredPrefix(event.Target)
		}
		response := &auditWriter{ResponseWriter: w, status: http.StatusOK}
		next(response, r.WithContext(context.WithValue(r.Context(), auditEventKey{}, &event)))
		code := errcode.Code(w.Header().Get(api.CodeHeader))
		if event.Outcome == "" { // A handler sets it if it fails after sending the status.
			event.Outcome = outcomeOf(response.status, code)
			event.Error = strings.TrimSpace(string(response.errorText))
		}
		if event.IsBulkRead() && event.Outcome == api.OutcomeInDoubt { // A read changes nothing.
			event.Outcome = api.OutcomeFailed
		}
		if (r.Pattern == "POST /v1/users" || r.Pattern == "GET /v1/keys") && event.Outcome != api.OutcomeDenied {
			event.Error = string(code) // The text may quote a password or a query condition.
		}
		if event.Outcome == api.OutcomeDenied || !isPreview(r) {
			s.cfg.Audit(event)
		}
	}
}

// needsAudit treats every method other than GET and HEAD as a change, so a new route is audited without any
// further code.
func needsAudit(r *http.Request) bool {
	switch {
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return true
	case r.Pattern == "GET /v1/users":
		return wantsPasswordHashes(r)
	}
	return r.Pattern == "GET /v1/keys"
}

// isPreview reports whether a request changes nothing although its method could.
func isPreview(r *http.Request) bool {
	return slices.Contains(readOnlyPosts, r.Pattern) || isDeleteDryRun(r)
}

type auditEventKey struct{}

// auditEventOf returns the request's audit event for the handler to complete. If the request is not
// audited, changes to the result have no effect.
func auditEventOf(r *http.Request) *api.Event {
	if event, ok := r.Context().Value(auditEventKey{}).(*api.Event); ok {
		return event
	}
	return new(api.Event)
}

// outcomeOf maps the status and the error code of a response to the outcome of its audit event.
func outcomeOf(status int, code errcode.Code) string {
	switch {
	case status < http.StatusBadRequest:
		return api.OutcomeOK
	case status == http.StatusUnauthorized, status == http.StatusForbidden, status == http.StatusTooManyRequests:
		return api.OutcomeDenied
	case status < http.StatusInternalServerError:
		return api.OutcomeRejected
	case code == errcode.InDoubt, code == errcode.Unavailable: // The managers may still commit a change that timed out.
		return api.OutcomeInDoubt
	}
	return api.OutcomeFailed
}

// peekBody returns up to maxJSONBody bytes of the request body, and leaves them for the handler.
func peekBody(r *http.Request) []byte {
	body, _ := io.ReadAll(io.LimitReader(r.Body, maxJSONBody)) // The handler's read fails too, and reports it.
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(body), r.Body), r.Body}
	return body
}

// auditWriter records the status of a response and the text of an error.
type auditWriter struct {
	http.ResponseWriter
	status    int
	errorText []byte
}

// Unwrap lets http.ResponseController reach the connection.
func (w *auditWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w *auditWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *auditWriter) Write(b []byte) (int, error) {
	if w.status >= http.StatusBadRequest {
		w.errorText = append(w.errorText, b[:min(len(b), maxAuditedError-len(w.errorText))]...)
	}
	return w.ResponseWriter.Write(b)
}

// handleEvents lists the recent events. Audit events name users and their addresses, so they
// require the operate permission, as the list of users does.
func (s *Server) handleEvents(ctx context.Context) (api.EventList, error) {
	grant := grantOf(ctx)
	list, err := s.cfg.Events(ctx)
	list.AuditHidden = grant != nil && !grant.Has(access.Operate)
	if list.AuditHidden {
		list.Events = slices.DeleteFunc(list.Events, func(e api.Event) bool { return e.Kind == api.EventAudit })
	}
	for i := range list.Events {
		if e := &list.Events[i]; !mayReadTarget(grant, e) {
			e.HideKeyPrefix()
		}
	}
	return list, err
}

// mayReadTarget requires the permission for all keys if a gateway has reported the event, because the target lacks the
// gateway's prefix.
func mayReadTarget(grant *access.Grant, e *api.Event) bool {
	prefix := []byte(e.Target)
	if e.Gateway != "" {
		prefix = nil
	}
	return grant == nil || grant.AllowsKey(access.Read, prefix)
}
