package certs

import (
	"bytes"
	"crypto/x509"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
)

// A requested reload reports its result without waiting for the next poll.
func TestRequestedReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, "authority")
		first := a.issueFiles(&x509.Certificate{DNSNames: []string{"first"}})
		next := a.issueFiles(&x509.Certificate{DNSNames: []string{"second"}})
		requests := make(chan struct{})
		var log bytes.Buffer
		s, err := Open(Settings{Files: first, Reload: requests}, slog.New(slog.NewTextHandler(&log, nil)))
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		reload := func(name, message string) {
			t.Helper()
			log.Reset()
			requests <- struct{}{}
			synctest.Wait()
			if got := s.Status().Certificate; got != name || !strings.Contains(log.String(), message) {
				t.Errorf("got %s and %q, want %s and %q", got, &log, name, message)
			}
		}
		reload("first", "unchanged")
		replaceFile(t, first.Cert, next.Cert)
		reload("first", "reload failed")
		reload("first", "reload failed")
		replaceFile(t, first.Key, next.Key)
		reload("second", "reloaded the certificate")
	})
}
