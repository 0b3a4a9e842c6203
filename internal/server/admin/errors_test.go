package admin

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// sendRequest runs one request; header holds pairs of a name and a value.
func sendRequest(s *Server, method, path, body string, header ...string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, path, strings.NewReader(body)), httptest.NewRecorder()
	for i := 0; i < len(header); i += 2 {
		r.Header.Add(header[i], header[i+1])
	}
	s.http.Handler.ServeHTTP(w, r)
	return w
}

// The codes are spelled out because they are released names.
func TestErrorsHaveCodes(t *testing.T) {
	cluster, starting := newServer(fixedStatus(servingStatus())), newServer(fixedStatus(api.Status{State: "starting"}))
	keys, _, _ := startKeyServer(t, func(op *kv.Op) kv.Result {
		return map[string]kv.Result{
			"missing": {Status: kv.Miss},
			"changed": {Status: kv.Exists},
			"down":    {Status: kv.Failed, Err: errors.New("no quorum")},
			"doubt":   {Status: kv.InDoubt, Err: errors.New("timeout")},
			"full":    {Status: kv.Failed, Err: fmt.Errorf("write: %w", store.ErrFull)},
		}[string(op.Key)]
	})
	asJSON := []string{"Content-Type", "application/json"}
	for want, w := range map[string]*httptest.ResponseRecorder{
		"400 bad_request":          sendRequest(cluster, "POST", "/v1/plan", `{"kind":"dance"}`, asJSON...),
		"403 browser_request":      sendRequest(keys, "GET", keysPath+"k", "", "Origin", "http://pages.example"),
		"404 route_not_found":      sendRequest(cluster, "GET", "/v1/nothing", ""),
		"404 key_not_found":        sendRequest(keys, "GET", keysPath+"missing", ""),
		"405 method_not_allowed":   sendRequest(cluster, "DELETE", "/v1/jobs", ""),
		"409 conflict":             sendRequest(cluster, "POST", "/v1/repair", `{}`, asJSON...),
		"412 precondition_failed":  sendRequest(keys, "PUT", keysPath+"changed", "v", "If-Match", `"1"`),
		"413 value_too_large":      sendRequest(keys, "PUT", keysPath+"k", strings.Repeat("v", 1001)),
		"415 unsupported_encoding": sendRequest(keys, "PUT", keysPath+"k", "v", "Content-Encoding", "gzip"),
		"503 not_ready":            sendRequest(starting, "GET", "/readyz", ""),
		"503 unavailable":          sendRequest(keys, "PUT", keysPath+"down", "v"),
		"504 in_doubt":             sendRequest(keys, "PUT", keysPath+"doubt", "v"),
		"507 store_full":           sendRequest(keys, "PUT", keysPath+"full", "v"),
	} {
		if got := fmt.Sprint(w.Code, " ", w.Header().Get("Unkai-Error")); got != want {
			t.Errorf("got %s, want %s: %s", got, want, w.Body)
		}
	}
	if w := sendRequest(cluster, "GET", "/readyz", ""); w.Code != http.StatusOK || w.Header().Get(api.CodeHeader) != "" {
		t.Errorf("a success has status %d and headers %v", w.Code, w.Header())
	}
}

func TestDataPathErrorsAreUnavailable(t *testing.T) {
	for _, code := range []errcode.Code{errcode.StoreFull, errcode.Overloaded, errcode.Corrupt} {
		if got := toHTTPError(errcode.New(code, "failed")).code; got != errcode.Unavailable {
			t.Errorf("%s is reported as %s", code, got)
		}
	}
}

func TestWrappedErrorsKeepTheirCodes(t *testing.T) {
	for want, err := range map[errcode.Code]error{
		"topology_changed": api.ErrTopologyChanged,
		"cleanup_pending":  api.ErrCleanupPending,
		"invalid_query":    kv.ErrQuestion,
		"unavailable":      errcode.New("from_a_later_release", "new"),
	} {
		if httpErr := toHTTPError(fmt.Errorf("context: %w", err)); httpErr.code != want {
			t.Errorf("%v has code %q, want %q", err, httpErr.code, want)
		}
	}
}
