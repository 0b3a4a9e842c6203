package admin

import (
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
)

// browserAccept is the Accept header that a browser sends for a navigation.
const browserAccept = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"

func getIndex(s *Server, accept string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
	if accept != "" {
		r.Header.Set("Accept", accept)
	}
	s.http.Handler.ServeHTTP(w, r)
	return w
}

// Browsers get the status page from a node. All other requests get the route list.
func TestPageIsForBrowsers(t *testing.T) {
	node, gateway := newServer(fixedStatus(servingStatus())), newServer(fixedStatus(servingStatus()))
	gateway.cfg.Cluster = nil
	for _, test := range []struct {
		s            *Server
		accept, kind string
	}{
		{node, browserAccept, "text/html; charset=utf-8"},
		{node, "", "text/plain; charset=utf-8"},
		{node, "*/*", "text/plain; charset=utf-8"}, // curl
		{gateway, browserAccept, "text/plain; charset=utf-8"},
	} {
		w := getIndex(test.s, test.accept)
		if got := w.Header().Get("Content-Type"); w.Code != 200 || got != test.kind {
			t.Errorf("Accept %q: %d, %s; want %s", test.accept, w.Code, got, test.kind)
		}
		if html := strings.Contains(w.Body.String(), "<html"); html != strings.HasPrefix(test.kind, "text/html") {
			t.Errorf("Accept %q: %s", test.accept, w.Body)
		}
	}
}

// The policy allows only the hashed script and style. The page has no other executable content and
// never turns text into markup.
func TestPagePolicy(t *testing.T) {
	w := getIndex(newServer(fixedStatus(servingStatus())), browserAccept)
	got, html := w.Header().Get("Content-Security-Policy"), w.Body.String()
	if !strings.HasPrefix(got, "default-src 'none'; script-src 'sha256-") || strings.Contains(got, "unsafe") || strings.Contains(got, "*") {
		t.Errorf("policy %q", got)
	}
	for _, element := range []string{"script", "style"} {
		if n := strings.Count(html, "<"+element); n != 1 || !strings.Contains(html, "<"+element+">\n") {
			t.Errorf("%d elements %s", n, element)
		}
		if !strings.Contains(got, element+"-src "+elementHash(html, element)+";") {
			t.Errorf("the policy does not let the %s run", element)
		}
	}
	markup, _, _ := strings.Cut(html, "<script>")
	if bad := regexp.MustCompile(`\s(on\w+|style|src)=`).FindString(markup); bad != "" {
		t.Errorf("the policy forbids%s", bad)
	}
	if bad := regexp.MustCompile(`(inner|outer|Adjacent)HTML|document\.write|\beval\b`).FindString(html); bad != "" {
		t.Errorf("%s makes markup of text", bad)
	}
	for _, address := range regexp.MustCompile(`(https?:)?//[a-z][^\s'"]*`).FindAllString(html, -1) {
		if address != "http://www.w3.org/2000/svg" { // An XML namespace, which is never fetched.
			t.Errorf("the page refers to %s", address)
		}
	}
}

func TestPageUsesExistingRoutes(t *testing.T) {
	s := newPageServer(t, fakeCluster{})
	paths := regexp.MustCompile("[\"'`](/[a-z][a-z0-9/]+)").FindAllStringSubmatch(getIndex(s, browserAccept).Body.String(), -1)
	if len(paths) < 4 {
		t.Fatalf("found only the routes %q in the page", paths)
	}
	for _, path := range paths {
		if w := sendRequest(s, "GET", path[1]+"?key=x", "", "Authorization", "Bearer ops:secret"); w.Code != 200 {
			t.Errorf("%s: %d %s", path[1], w.Code, w.Body)
		}
	}
}
