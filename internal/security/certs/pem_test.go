package certs

import (
	"bytes"
	"crypto/x509"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/base/textfile"
)

func TestNoPEMBlockIsSkipped(t *testing.T) {
	a, b := encodePEM("CERTIFICATE", newAuthority(t, "a").cert.Raw), encodePEM("CERTIFICATE", newAuthority(t, "b").cert.Raw)
	for name, test := range map[string]struct {
		path  string
		certs int
		err   string
	}{
		"BOM in the middle":   {path: "testdata/ca-bundle-bom-in-middle.crt", certs: 2},
		"trusted certificate": {path: "testdata/ca-trusted-certificate.crt", certs: 1},
		"no newline between":  {path: writeFile(t, slices.Concat(bytes.TrimSpace(a), b)), certs: 2},
		"UTF-8 and UTF-16":    {path: writeFile(t, slices.Concat(a, textfile.AllEncodings(b)[2])), certs: 2},
		"commented out":       {path: writeFile(t, slices.Concat(a, []byte("#"), bytes.ReplaceAll(b, []byte("\n"), []byte("\n#")))), certs: 1},
		"first is truncated":  {path: writeFile(t, slices.Concat(a[:100], b)), err: "block 1 is truncated"},
		"last is truncated":   {path: writeFile(t, slices.Concat(a, b[:100])), err: "block 2 is truncated"},
		"start is missing":    {path: writeFile(t, slices.Concat(a, b[100:])), err: "block 2 is truncated"},
		"invalid base64":      {path: writeFile(t, slices.Concat(a[:50], []byte("*"), a[50:], b)), err: "block 1 is truncated"},
	} {
		_, certs, err := readPEMFile(test.path)
		if len(certs) != test.certs || (err == nil) != (test.err == "") || err != nil && !strings.Contains(err.Error(), test.err) {
			t.Errorf("%s: %d certificates, %v", name, len(certs), err)
		}
	}
}

func TestEncryptedKeyWithCRLF(t *testing.T) {
	files := newAuthority(t, "ca").issueFiles(&x509.Certificate{})
	files.Key = writeFile(t, []byte("-----BEGIN RSA PRIVATE KEY-----\r\nProc-Type: 4,ENCRYPTED\r\nDEK-Info: AES-256-CBC,00\r\n\r\nAAAA\r\n-----END RSA PRIVATE KEY-----\r\n"))
	if _, err := files.load(); err == nil || !strings.Contains(err.Error(), "is encrypted") {
		t.Error(err)
	}
}

func TestReloadKeepsTheNodeReachable(t *testing.T) {
	ours, other := newAuthority(t, "ours"), newAuthority(t, "other")
	names := []string{"unkai"}
	both := writeFile(t, slices.Concat(encodePEM("CERTIFICATE", ours.cert.Raw), encodePEM("CERTIFICATE", other.cert.Raw)))
	for name, test := range map[string]struct {
		issuer  *authority
		cert    x509.Certificate
		ca      string
		problem string
	}{
		"renewed":         {ours, x509.Certificate{DNSNames: names}, "", ""},
		"CA rotation":     {other, x509.Certificate{DNSNames: names}, both, ""},
		"another CA":      {other, x509.Certificate{DNSNames: names}, "", "not trusted by --tls-ca"},
		"CA replaced too": {other, x509.Certificate{DNSNames: names}, writeFile(t, encodePEM("CERTIFICATE", other.cert.Raw)), "both changed"},
		"another name":    {ours, x509.Certificate{DNSNames: []string{"web"}}, "", "shares no DNS name"},
		"not yet valid":   {ours, x509.Certificate{DNSNames: names, NotBefore: time.Now().Add(time.Hour)}, "", "not valid before"},
		"client only":     {ours, x509.Certificate{DNSNames: names, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}, "", "serverAuth"},
	} {
		s := ours.issueStore(&x509.Certificate{DNSNames: names}, io.Discard)
		s.Close() // the test triggers the reloads
		if _, err := s.PeerConfig(); err != nil {
			t.Fatal(err)
		}
		old, next := s.current.Load(), test.issuer.issueFiles(&test.cert)
		replaceFile(t, s.settings.Cert, next.Cert)
		replaceFile(t, s.settings.Key, next.Key)
		if test.ca != "" {
			replaceFile(t, s.settings.CA, test.ca)
		}
		s.reloadIfChanged()
		s.reloadIfChanged()
		if problem, kept := s.Status().Problem, s.current.Load() == old; kept != (test.problem != "") || !strings.Contains(problem, test.problem) {
			t.Errorf("%s: old certificate kept: %v, problem %q", name, kept, problem)
		}
	}
}
