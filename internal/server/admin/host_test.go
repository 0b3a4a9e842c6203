package admin

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
)

// A DNS rebinding request is rejected. Requests that use an IP address or a known name are served.
func TestHostCheck(t *testing.T) {
	machine, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	s := New(Config{Status: fixedStatus(servingStatus()), Cluster: fakeCluster{}, Operator: fakeCluster{}, Hosts: []string{"Node1.Example:11080", "store"}, Log: slog.New(slog.DiscardHandler)})
	at := func(ip string) net.Addr { return &net.TCPAddr{IP: net.ParseIP(ip), Port: 11080} }
	for _, test := range []struct {
		host string
		at   net.Addr
		code int
	}{
		{"pages.example:11080", at("127.0.0.1"), 421},
		{"pages.example", at("127.0.0.1"), 421},
		{"pages.example:11080", at("::1"), 421},
		{"pages.example:11080", at("::ffff:127.0.0.1"), 421},
		{"127.0.0.1.pages.example:11080", at("127.0.0.1"), 421},
		{"localhost.pages.example:11080", at("127.0.0.1"), 421},
		{"127.0.0.1:11080", at("127.0.0.1"), 200},
		{"[::1]:11080", at("::1"), 200},
		{"[::1]", at("::1"), 200},
		{"store", at("127.0.0.1"), 200},
		{"app.localhost", at("127.0.0.1"), 200},
		{"store.pages.example", at("127.0.0.1"), 421},
		{"192.0.2.7", at("127.0.0.1"), 200},
		{"localhost:4000", at("127.0.0.1"), 200}, // through a tunnel
		{"LOCALHOST.", at("127.0.0.1"), 200},
		{"node1.example:11080", at("127.0.1.1"), 200},
		{machine + ":11080", at("127.0.1.1"), 200},
		{"", at("127.0.0.1"), 200},                    // HTTP/1.0
		{"pages.example:11080", at("192.0.2.7"), 421}, // A container's published port
		{"localhost:11080", at("192.0.2.7"), 200},
	} {
		for _, path := range []string{"/metrics", "/v1/status"} {
			r := httptest.NewRequestWithContext(context.WithValue(t.Context(), http.LocalAddrContextKey, test.at), "GET", path, nil)
			r.Host = test.host
			w := httptest.NewRecorder()
			s.http.Handler.ServeHTTP(w, r)
			if w.Code != test.code || test.code == 421 && !strings.Contains(w.Body.String(), "--http-hosts") {
				t.Errorf("%s of %q at %v: %d %.80s", path, test.host, test.at, w.Code, w.Body)
			}
		}
	}
}

func TestRemoteClientsMayUseAnyHostByDefault(t *testing.T) {
	ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP("192.0.2.7")})
	w := httptest.NewRecorder()
	newServer(fixedStatus(servingStatus())).http.Handler.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", "http://node7.example/v1/status", nil))
	if w.Code != http.StatusOK {
		t.Errorf("got %d %.80s, want 200", w.Code, w.Body)
	}
}

// The host check uses the local address of a real connection.
func TestHostCheckOnRealConnection(t *testing.T) {
	s := newServer(fixedStatus(servingStatus()))
	addr, served := startServing(t, s)
	for host, code := range map[string]int{"": 200, "pages.example": 421} {
		r, err := http.NewRequestWithContext(t.Context(), "GET", "http://"+addr+"/metrics", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Host = host // Empty means the address in the URL.
		resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(r)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if resp.StatusCode != code {
			t.Errorf("%q: %s", host, resp.Status)
		}
	}
	if err := s.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
	if err := <-served; err != nil {
		t.Error(err)
	}
}

func TestHealthChecksAndTLSAcceptAnyHost(t *testing.T) {
	s := newServer(fixedStatus(servingStatus()))
	ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.IPv6loopback})
	for _, url := range []string{"http://store/healthz", "http://store/readyz", "https://store/v1/status"} {
		w := httptest.NewRecorder()
		s.http.Handler.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", url, nil))
		if w.Code != http.StatusOK {
			t.Errorf("%s: %d %s", url, w.Code, w.Body)
		}
	}
}

func TestLocalNamesIncludeAliases(t *testing.T) {
	names := localNames("DB1.internal", "127.0.0.1 localhost lo # other\n127.0.1.1\tdb1.example.com db1\n10.0.0.2 db2\n\n")
	for name, want := range map[string]bool{"db1": true, "db1.internal": true, "db1.example.com": true, "lo": true, "other": false, "db2": false} {
		if slices.Contains(names, name) != want {
			t.Errorf("%s in %q: want %v", name, names, want)
		}
	}
}
