package cli

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// A node of an earlier release sends U+009B raw, in JSON and in errors.
func TestOutputHasNoRawControlCharacters(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != keysPath || r.URL.Query().Has("count") {
			http.Error(w, "k\u009b2J\x1b[2J", http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write([]byte("{\"keys\":[{\"key\":\"k\u009b2J\"}]}"))
	}))
	defer node.Close()
	for _, args := range []string{"keys", "keys --json", "keys --count"} {
		s := newTestApp()
		s.run(append(strings.Fields(args), "--http", node.URL)...)
		if got := s.out.String() + s.err.String(); strings.ContainsAny(got, "\u009b\x1b") || !strings.Contains(got, `k\u009b2J`) {
			t.Errorf("%s: %q", args, got)
		}
	}
	var out strings.Builder
	log, err := logOptions{level: "info", format: "json"}.newLogger(&out, false)
	if err != nil {
		t.Fatal(err)
	}
	if log.Info("m", "key", "k\u009b"); !strings.Contains(out.String(), `"key":"k\u009b"`) {
		t.Errorf("log: %q", out.String())
	}
}
