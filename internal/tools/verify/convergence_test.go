package verify

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestAwaitConvergenceReportsOnlyTheLastPoll(t *testing.T) {
	var reads atomic.Int64
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Unkai-Version", `"1"`)
		if reads.Add(1) > numSlots { // The node fails after the first poll
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = io.WriteString(w, "never written") // The verifier reports a short response
	}))
	defer node.Close()
	synctest.Test(t, func(t *testing.T) {
		v := new(eventualVerifier)
		v.cfg = Config{HTTPAddrs: []string{node.Listener.Addr().String()}, ConvergenceTimeout: time.Second}
		v.cfg.Timeout = time.Minute
		diverged, violations := v.awaitConvergence()
		if len(diverged) != 1 || len(violations) != 0 {
			t.Errorf("got divergence %q and %d violations, want only a divergence", diverged, len(violations))
		}
	})
}
