package cli

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// The command follows the cursor and retries a page that fails.
func TestKeysAreListed(t *testing.T) {
	busy := false
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		body := ""
		switch {
		case r.URL.Path == "/v1/nodes" || r.URL.Path == "/":
			http.NotFound(w, r)
			return
		case r.URL.Path != "/v1/keys" || q.Get("prefix") != "cart:\xff":
			t.Errorf("unexpected request for %s", r.URL)
		case q.Get("count") != "":
			body = `{"count":1000,"within":20}`
		case q.Get("after") == "":
			body = `{"keys":[{"key":"cart:1","etag":"\"7\"","size":3,"flags":0}],"after":"8000000000000000"}`
		case !busy:
			busy = true
			http.Error(w, "busy", http.StatusServiceUnavailable)
			return
		case q.Get("after") == "8000000000000000":
			body = `{"keys":[{"key_base64":"/wo=","etag":"\"8\"","size":3,"flags":0,"max_age":9}]}`
		}
		_, _ = w.Write([]byte(body))
	}))
	t.Cleanup(s.Close)
	at := strings.TrimPrefix(s.URL, "http://")
	for _, test := range []struct{ args, want string }{
		{"", "cart:1\n\"\\xff\\n\"\n"},
		{"--json", `{"key":"cart:1","etag":"\"7\"","size":3,"flags":0}` + "\n" + `{"key_base64":"/wo=","etag":"\"8\"","size":3,"flags":0,"max_age":9}` + "\n"},
		{"--count", "about 1000, give or take 20\n"},
		{"--count --json", `{"count":1000,"within":20}`},
	} {
		cli := newTestApp()
		if code := cli.run(append([]string{"keys", "cart:\xff", "--http", at}, strings.Fields(test.args)...)...); code != 0 || cli.out.String() != test.want {
			t.Errorf("%s: exit code %d: %q %s", test.args, code, cli.out.String(), cli.err.String())
		}
	}
}
