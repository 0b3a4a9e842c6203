package admin

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/access"
	"unkai/internal/memcache"
)

const (
	keysPath = "/v1/keys/"
	// maxKeyRequests is how many run at once. Operators have the rest of the connections.
	maxKeyRequests = MaxConns - 64
)

var keyMethods = []string{http.MethodGet, http.MethodHead, http.MethodPut, http.MethodDelete}

const keysIndex = `
/v1/keys       list keys by ?prefix=… and by indexed &FIELD=…, JSON
/v1/keys/KEY   GET, PUT or DELETE a value
`

// keys answers requests for keys and passes on all others. The mux does not see them: it
// would clean /v1/keys/a//b, and a key may have any bytes.
func (s *Server) keys(next http.Handler) http.Handler {
	if s.cfg.Clients == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		key, ok := strings.CutPrefix(r.URL.Path, keysPath)
		if !ok {
			next.ServeHTTP(w, r)
			return
		}
		s.deadlines(w, readTimeout, pageTimeout)
		w.Header().Set("Cache-Control", "private, no-cache, no-transform")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cross-Origin-Resource-Policy", "same-origin")
		if err := s.key(w, r, key); err != nil {
			s.refuse(w, r, refusalOf(err))
		}
	})
}

// maxQuietDrain is the longest body that is read before an error response. Then the connection
// stays open.
const maxQuietDrain = 64 << 10

// refuse writes an error and drains the request body, because many clients read the response
// only after they have sent everything.
func (s *Server) refuse(w http.ResponseWriter, r *http.Request, no refusal) {
	if statusOf[no.code] == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
		if r.Method == http.MethodPut || r.Method == http.MethodDelete {
			no.text = "not applied: " + no.text
		}
		s.fail(w, no)
		return
	}
	drain := func() {
		if r.Header.Get("Expect") == "" {
			_, _ = io.CopyN(io.Discard, r.Body, unkai.MaxValueLen)
		}
	}
	if r.ContentLength <= maxQuietDrain && no.code != api.CodeValueTooLarge {
		drain()
		s.fail(w, no)
		return
	}
	// With this header, net/http sends the response without waiting for the body.
	w.Header().Set("Connection", "close")
	s.fail(w, no)
	if http.NewResponseController(w).Flush() == nil {
		drain()
	}
}

func (s *Server) deadlines(w http.ResponseWriter, read, write time.Duration) {
	c, now := http.NewResponseController(w), time.Now()
	err := errors.Join(c.SetReadDeadline(now.Add(read)), c.SetWriteDeadline(now.Add(write)))
	if err != nil {
		s.cfg.Log.Warn("failed to set the deadline of an HTTP request", "err", err)
	}
}

// key answers a request for a key, or returns the refusal.
func (s *Server) key(w http.ResponseWriter, r *http.Request, key string) error {
	if !slices.Contains(keyMethods, r.Method) {
		allow := strings.Join(keyMethods, ", ")
		w.Header().Set("Allow", allow)
		return refusal{api.CodeMethodNotAllowed, "method not allowed; use " + allow}
	}
	defer s.keyRequests.Add(-1)
	if s.keyRequests.Add(1) > maxKeyRequests {
		return refusal{api.CodeOverloaded, "too many concurrent requests"}
	}
	clients := s.cfg.Clients()
	if clients == nil {
		return s.notReady()
	}
	maxKey, maxValue := clients.Limits()
	op, err := operation(r, key, maxKey)
	if err != nil {
		return err
	}
	c, err := parseConditions(r.Header)
	if err != nil {
		return err
	}
	applied := op.Kind == unkai.Get || c.apply(&op)
	grant, no := s.grant(w, r)
	if no == nil && grant != nil && !grant.AllowsOp(&op) {
		no = &refusal{api.CodePermissionDenied, "permission denied: you may not " + strings.Join(access.RequiredPermissions(&op).Names(), " and ") + " this key"}
	}
	if no != nil {
		return *no
	}
	patience := memcache.TransferTimeout(maxValue)
	s.deadlines(w, patience, 2*patience)
	x := clients.NewSession()
	defer x.Close()
	if r.Method == http.MethodPut {
		if op.Kept && !clients.SupportsTerms() {
			return refusal{api.CodeUpgradeRequired, "not applied: " + termsHeader + " requires a finished cluster upgrade; see unkai upgrade"}
		}
		length := r.ContentLength
		if length >= 0 {
			length += int64(len(op.Value))
		}
		if op.Value, err = x.ReadValue(io.MultiReader(bytes.NewReader(op.Value), r.Body), length); err != nil {
			return notReceived(err, maxValue)
		}
		if op.Expiry != 0 {
			op.Expiry += clients.Now() // from when the value is here
		}
	}
	if !applied {
		if err := c.evaluate(clients, &op); err != nil {
			return err
		}
	}
	res := x.Do(&op)
	switch {
	case res.Err != nil:
		return failed(&op, &res)
	case op.Kind == unkai.Get:
		return s.found(w, r, c, &res, clients.Now())
	}
	return changed(w, &op, &res)
}
