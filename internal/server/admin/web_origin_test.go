package admin

import (
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
)

func TestOnlyOwnPageReadsKeys(t *testing.T) {
	node, gateway := newPageServer(t, degradedCluster{nodes: 3}), newPageServer(t, nil)
	node.cfg.Hosts = nil // Keeps the known names, but leaves DNS rebinding to the check under test
	const own, site = "http://127.0.0.1:11080", "Sec-Fetch-Site"
	ownPage := []string{pageHeader, "1", site, "same-origin"}
	for _, test := range []struct {
		name           string
		s              *Server
		method, origin string
		header         []string
		allowed        bool
	}{
		{"own page", node, "GET", own, ownPage, true},
		{"own page at a configured name", node, "GET", "http://store.example", ownPage, true},
		{"own page over TLS", node, "GET", "https://other.example", ownPage, true},
		{"DNS rebinding", node, "GET", "http://other.example", ownPage, false},
		{"write", node, "PUT", own, ownPage, false},
		{"delete", node, "DELETE", own, ownPage, false},
		{"gateway", gateway, "GET", own, ownPage, false},
		{"link or script tag", node, "GET", own, []string{site, "same-origin"}, false},
		{"other port", node, "GET", own, []string{pageHeader, "1", site, "same-site"}, false},
		{"other site", node, "GET", own, []string{pageHeader, "1", site, "cross-site"}, false},
		{"other origin without fetch metadata", node, "GET", own, []string{pageHeader, "1", "Origin", "http://127.0.0.1:8080"}, false},
		{"opaque origin", node, "GET", own, append([]string{"Origin", "null"}, ownPage...), false},
	} {
		paths := []string{keysPath + "cart:html"}
		if test.method == "GET" {
			paths = append(paths, "/v1/keys")
		}
		for _, path := range paths {
			w := sendRequest(test.s, test.method, test.origin+path, "", append([]string{"Authorization", "Bearer ops:secret"}, test.header...)...)
			if rejected := w.Header().Get(api.CodeHeader) == string(errcode.BrowserRequest); rejected == test.allowed || test.allowed && w.Code != 200 {
				t.Errorf("%s, %s: got %d %s", test.name, path, w.Code, w.Body)
			}
			if got := w.Header().Get("Cross-Origin-Resource-Policy"); got != "same-origin" {
				t.Errorf("%s, %s: resource policy %q", test.name, path, got)
			}
		}
	}
	if w := sendRequest(node, "GET", own+"/v1/users?password_hashes=1", "", append([]string{"Authorization", "Bearer ops:secret"}, ownPage...)...); w.Code != 403 {
		t.Errorf("password hashes: got %d, want 403", w.Code)
	}
}
