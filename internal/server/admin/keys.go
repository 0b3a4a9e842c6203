package admin

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"unkai/internal/core/access"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

const (
	keysPath = "/v1/keys/"
	// maxKeyRequests limits concurrent key requests, which leaves connections for operators.
	// Further requests get status 503.
	maxKeyRequests = MaxConns - 64
)

var keyMethods = []string{http.MethodGet, http.MethodHead, http.MethodPut, http.MethodDelete}

const keysRouteList = `
/v1/keys       list keys by ?prefix=… and by indexed &FIELD=…, JSON; DELETE a ?prefix=…
/v1/keys/KEY   GET, PUT or DELETE a value
`

// routeKeys serves /v1/keys/KEY and passes all other requests to next. It bypasses the mux, which
// would clean a path such as /v1/keys/a//b although a key may contain any bytes.
func (s *Server) routeKeys(next http.Handler) http.Handler {
	if s.cfg.Clients == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		key, ok := strings.CutPrefix(r.URL.Path, keysPath)
		if !ok {
			next.ServeHTTP(w, r)
			return
		}
		s.setDeadlines(w, readTimeout, defaultTimeout)
		w.Header().Set("Cache-Control", "private, no-cache, no-transform")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cross-Origin-Resource-Policy", "same-origin")
		if err := s.serveKey(w, r, key); err != nil {
			s.rejectRequest(w, r, toHTTPError(err))
		}
	})
}

// maxKeepAliveDrain is the largest body that is drained before an error response, which keeps the
// connection open.
// The client of a larger body gets the error first, so that it can stop sending, and its connection closes.
const maxKeepAliveDrain = 64 << 10

// rejectRequest writes an error and drains the request body, because many clients read the response
// only after they have sent everything. It does not drain the body for status 503.
func (s *Server) rejectRequest(w http.ResponseWriter, r *http.Request, httpErr httpError) {
	if statusByCode[httpErr.code] == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
		if r.Method == http.MethodPut || r.Method == http.MethodDelete {
			httpErr.text = "not applied: " + httpErr.text
		}
		s.writeError(w, httpErr)
		return
	}
	drain := func() {
		if r.Header.Get("Expect") == "" { // Otherwise the client waits for permission to send the body.
			_, _ = io.CopyN(io.Discard, r.Body, kv.MaxValueLen)
		}
	}
	if r.ContentLength <= maxKeepAliveDrain && httpErr.code != errcode.ValueTooLarge {
		drain()
		s.writeError(w, httpErr)
		return
	}
	// With this header, net/http sends the response without waiting for the body.
	w.Header().Set("Connection", "close")
	s.writeError(w, httpErr)
	if http.NewResponseController(w).Flush() == nil {
		drain()
	}
}

func (s *Server) setDeadlines(w http.ResponseWriter, read, write time.Duration) {
	c := http.NewResponseController(w)
	now := time.Now()
	err := errors.Join(c.SetReadDeadline(now.Add(read)), c.SetWriteDeadline(now.Add(write)))
	if err != nil {
		s.cfg.Log.Warn("failed to set the deadline of an HTTP request", "err", err)
	}
}

// serveKey runs a request for a key. If it returns an error, the caller writes the response. The request
// becomes one kv.Op, which runs in a session of the frontend and so shares the limits and counters of
// the memcached and Redis ports.
func (s *Server) serveKey(w http.ResponseWriter, r *http.Request, key string) error {
	if !slices.Contains(keyMethods, r.Method) {
		allow := strings.Join(keyMethods, ", ")
		w.Header().Set("Allow", allow)
		return httpError{errcode.MethodNotAllowed, "method not allowed; use " + allow}
	}
	inFlight := s.keyRequests.Add(1)
	defer s.keyRequests.Add(-1)
	if inFlight > maxKeyRequests {
		return httpError{errcode.Overloaded, "too many concurrent requests"}
	}
	clients := s.cfg.Clients()
	if clients == nil {
		return s.notReadyError()
	}
	if err := s.checkKeyOrigin(r); err != nil {
		return err
	}
	maxKey, maxValue := clients.Limits()
	op, err := parseOperation(r, key, maxKey)
	if err != nil {
		return err
	}
	conds, err := parseConditions(r.Header)
	if err != nil {
		return err
	}
	// A write carries its conditions in op if it can, and otherwise needs a separate read below. A get needs neither,
	// because writeGetResponse checks the conditions against its result.
	conditionsInOp := true
	if op.Kind != kv.Get {
		conditionsInOp = conds.applyTo(&op)
	}
	grant, httpErr := s.authenticate(w, r)
	if httpErr != nil {
		return *httpErr
	}
	if grant != nil && !grant.AllowsOp(&op) {
		required := strings.Join(access.RequiredPermissions(&op).Names(), " and ")
		return httpError{errcode.PermissionDenied, "permission denied: you may not " + required + " this key"}
	}
	timeout := frontend.TransferTimeout(maxValue)
	s.setDeadlines(w, timeout, 2*timeout)
	session := clients.NewSession()
	defer session.Close()
	// If the client stalls while others wait for memory, the frontend calls this function. A deadline in the past
	// interrupts the transfer.
	session.AllowEviction(r.RemoteAddr, func() { s.setDeadlines(w, -time.Second, -time.Second) })
	if r.Method == http.MethodPut {
		// op.Value already holds the explicit index terms, if any. The body follows them.
		length := r.ContentLength
		if length >= 0 {
			length += int64(len(op.Value))
		}
		op.Value, err = session.ReadValue(io.MultiReader(bytes.NewReader(op.Value), r.Body), length)
		if err != nil {
			isPlainSet := conditionsInOp && op.Kind == kv.Set && !op.Compare
			if errors.Is(err, frontend.ErrTooLarge) && isPlainSet {
				// This affects only a cache namespace. As in memcached, readers then miss instead of getting the
				// value that the client has tried to replace.
				session.RemoveOldValue(op.Key)
			}
			return readValueError(err, maxValue)
		}
		if op.Expiry != 0 {
			op.Expiry += clients.TTLBase() // The TTL starts once the value has arrived.
		}
	}
	if !conditionsInOp {
		// This also makes op conditional on the version that was read, so a write in between makes op fail.
		if err := conds.readAndCheck(clients, &op); err != nil {
			return err
		}
	}
	res := session.Do(&op)
	switch {
	case res.Err != nil:
		return operationError(&op, &res)
	case op.Kind == kv.Get:
		return s.writeGetResponse(w, r, conds, &res, clients.Now())
	}
	return writeUpdateResponse(w, &op, &res)
}
