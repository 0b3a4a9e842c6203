package cli

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// A list comes in parts, and a part that a node cannot give is asked for again.
func TestKeysAreListed(t *testing.T) {
	busy := false
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		answer := ""
		switch {
		case r.URL.Path == "/v1/nodes":
			http.NotFound(w, r)
			return
		case r.URL.Path != "/v1/keys" || q.Get("prefix") != "cart:\xff":
			t.Errorf("asked for %s", r.URL)
		case q.Get("count") != "":
			answer = `{"count":1000,"within":20}`
		case q.Get("after") == "":
			answer = `{"keys":[{"key":"cart:1","etag":"\"7\"","size":3,"flags":0}],"after":"8000000000000000"}`
		case !busy:
			busy = true
			http.Error(w, "busy", http.StatusServiceUnavailable)
			return
		case q.Get("after") == "8000000000000000":
			answer = `{"keys":[{"key_base64":"/wo=","etag":"\"8\"","size":3,"flags":0,"max_age":9}]}`
		}
		_, _ = w.Write([]byte(answer))
	}))
	t.Cleanup(s.Close)
	at := strings.TrimPrefix(s.URL, "http://")
	for _, test := range []struct{ args, want string }{
		{"", "cart:1\n\"\\xff\\n\"\n"},
		{"--json", `{"key":"cart:1","etag":"\"7\"","size":3,"flags":0}` + "\n" + `{"key_base64":"/wo=","etag":"\"8\"","size":3,"flags":0,"max_age":9}` + "\n"},
		{"--count", "about 1000, give or take 20\n"},
		{"--count --json", `{"count":1000,"within":20}`},
	} {
		stage := newStage()
		if code := stage.run(append([]string{"keys", "cart:\xff", "--http", at}, strings.Fields(test.args)...)...); code != 0 || stage.out.String() != test.want {
			t.Errorf("%s: exit code %d: %q %s", test.args, code, stage.out.String(), stage.err.String())
		}
	}
}
