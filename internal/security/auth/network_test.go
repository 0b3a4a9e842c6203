package auth

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"testing"

	"unkai/internal/core/access"
)

func TestOpenClusterTrustsOnlyItsOwnHost(t *testing.T) {
	verified := &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{}}}}
	for _, test := range []struct {
		address    string
		tls        *tls.ConnectionState
		isStranger bool
	}{
		{"127.0.0.1:1", nil, false},
		{"[::1]:1", nil, false},
		{"[::ffff:127.0.0.2]:1", nil, false},
		{"@", nil, false}, // A Unix socket
		{"10.0.0.1:1", nil, true},
		{"[fe80::1%eth0]:1", nil, true},
		{"10.0.0.1:1", new(tls.ConnectionState), true},
		{"10.0.0.1:1", verified, false},
	} {
		for _, isTrusted := range []bool{false, true} {
			h := newHarness(t, Config{TrustedNetwork: isTrusted})
			c := h.NewClient(test.address, test.tls)
			want := test.isStranger && !isTrusted
			if c.NeedsLogin() != want || (c.LoginReason() != nil) != want || (c.Grant() != nil) != want {
				t.Errorf("%+v, trusted network %v: got the grant %v", test, isTrusted, c.Grant())
			}
			h.setUser("ops", "secret", access.Operate)
			h.setAuthRequired(true)
			if c.Grant() == nil || !c.NeedsLogin() || c.LoginReason() != nil {
				t.Errorf("%+v, trusted network %v: required authentication does not apply", test, isTrusted)
			}
		}
	}
}

func TestForwardedRequestIsRemote(t *testing.T) {
	for _, isTrusted := range []bool{false, true} {
		h := newHarness(t, Config{TrustedNetwork: isTrusted})
		for _, address := range []string{"127.0.0.1:1", "[::1]:1", "@"} {
			for name, isOfProxy := range map[string]bool{
				"x-forwarded-for": true, "X-Forwarded-Proto": true, "Forwarded": true, "X-Real-IP": true, "Via": true,
				"CF-Connecting-IP": true, "User-Agent": false,
			} {
				r := &http.Request{RemoteAddr: address, Header: http.Header{}}
				r.Header.Set(name, "127.0.0.1")
				c := h.NewHTTPClient(r)
				want := isOfProxy && !isTrusted
				if c.NeedsLogin() != want || errors.Is(c.LoginReason(), ErrUntrustedHost) != want {
					t.Errorf("%s from %s, trusted network %v: got the grant %v", name, address, isTrusted, c.Grant())
				}
			}
		}
	}
}

func TestDefaultUserAppliesOnlyToLocalClients(t *testing.T) {
	verified := &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{}}}}
	h := newHarness(t, Config{DefaultUser: "app", TrustedNetwork: true})
	local := h.NewClient("127.0.0.1:1", nil)
	if !local.NeedsLogin() || !errors.Is(local.LoginReason(), ErrNoDefaultUser) {
		t.Errorf("without the user, an open cluster grants %v", local.Grant())
	}
	h.setUser("ops", "secret", access.Operate)
	h.setAuthRequired(true)
	for password, want := range map[string]access.Permission{"first": access.Read, "second": access.Write} {
		h.setUser("app", password, want)
		if local.Grant().Permissions != want || local.Username() != "app" || local.HasLoggedIn() {
			t.Errorf("got the grant %v, want %v", local.Grant(), want)
		}
	}
	forwarded := &http.Request{RemoteAddr: "127.0.0.1:1", Header: http.Header{"Via": {"proxy"}}}
	for name, c := range map[string]Client{
		"remote":      h.NewClient("10.0.0.1:1", nil),
		"certificate": h.NewClient("10.0.0.1:1", verified),
		"forwarded":   h.NewHTTPClient(forwarded),
	} {
		if !c.NeedsLogin() {
			t.Errorf("%s: got the grant %v", name, c.Grant())
		}
	}
	socket := h.NewClient("@", nil)
	if socket.Username() != "app" || socket.Login("ops", "secret") != nil || !socket.Grant().Has(access.Operate) {
		t.Errorf("a client of a Unix socket acts as %q", socket.Username())
	}
}
