package adminclient_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"unkai/internal/api"
	"unkai/internal/connect/adminclient"
)

// A GET of the same route returns the same JSON, so a change that became a GET would appear to succeed.
func TestRedirectedChangeSucceedsOnlyIfApplied(t *testing.T) {
	for status, keepsMethod := range map[int]bool{301: false, 302: false, 303: false, 307: true, 308: true} {
		var isApplied atomic.Bool
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/moved" {
				http.Redirect(w, r, "/moved", status)
				return
			}
			isApplied.Store(r.Method == http.MethodPost)
			if _, err := io.WriteString(w, `{"level":1,"next":2}`); err != nil {
				t.Error(err)
			}
		}))
		t.Cleanup(server.Close)
		client := adminclient.Client{Address: server.Listener.Addr().String()}
		_, _, err := adminclient.FinishUpgrade.Post(t.Context(), client, api.FinishUpgradeRequest{FeatureLevel: 2})
		if isApplied.Load() != keepsMethod || (err == nil) != keepsMethod {
			t.Errorf("status %d: applied: %t, error: %v", status, isApplied.Load(), err)
		}
	}
}
