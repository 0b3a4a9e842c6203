package security

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

// startProxy returns the URL of a reverse proxy on the server's own host.
func startProxy(t *testing.T, server *harness.Member) string {
	proxy := httptest.NewServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: server.HTTPAddr}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}

func expectResponse(t *testing.T, method, target string, status int, phrase string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), method, target, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != status || !strings.Contains(string(body), phrase) {
		t.Errorf("%s %s: %s, %.80q (%v), want %d and %q", method, target, response.Status, body, err, status, phrase)
	}
}

func TestClientsOfLocalProxyMustLogIn(t *testing.T) {
	t.Parallel()
	c := &harness.Cluster{T: t, Flags: []string{"--buckets", "16"}}
	c.GrowTo(1)
	node := c.Members[0]
	c.RunWhenReady(node, "set", "cart:1", "apples")
	const password = "a password for the test"
	c.MustRunCLI(node, "user", "add", "app", "--password-file", harness.WriteTempConfig(t, "password", password))
	const refusal = "a proxy has forwarded this request"
	expectResponse(t, "GET", startProxy(t, node)+"/v1/users", http.StatusUnauthorized, refusal)

	for _, server := range []*harness.Member{node, c.StartGateway(node.Peer)} {
		c.AwaitReady(server)
		proxy := startProxy(t, server)
		for _, path := range []string{"/v1/keys/cart:1", "/v1/keys", "/v1/status", "/metrics", "/debug/pprof/heap"} {
			expectResponse(t, "GET", proxy+path, http.StatusUnauthorized, refusal)
		}
		expectResponse(t, "DELETE", proxy+"/v1/keys/cart:1", http.StatusUnauthorized, refusal)
		expectResponse(t, "GET", proxy+"/readyz", http.StatusOK, "")
		withLogin := "http://" + url.UserPassword("app", password).String() + "@" + strings.TrimPrefix(proxy, "http://")
		expectResponse(t, "GET", withLogin+"/v1/keys/cart:1", http.StatusOK, "apples")
		expectResponse(t, "GET", "http://"+server.HTTPAddr+"/v1/keys/cart:1", http.StatusOK, "apples")
	}
}
