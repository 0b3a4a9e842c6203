package certs

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"unkai/internal/textfile"
)

// authority signs certificates.
type authority struct {
	t    *testing.T
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func newAuthority(t *testing.T, name string) *authority {
	t.Helper()
	a := &authority{t: t, key: newKey(t)}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true}
	a.cert = template
	a.cert = a.sign(template, a.key.Public())
	return a
}

func (a *authority) sign(c *x509.Certificate, key crypto.PublicKey) *x509.Certificate {
	a.t.Helper()
	c.SerialNumber = big.NewInt(time.Now().UnixNano())
	if c.NotAfter.IsZero() {
		c.NotAfter = time.Now().AddDate(1, 0, 0)
	}
	der, err := x509.CreateCertificate(rand.Reader, c, a.cert, key, a.key)
	if err != nil {
		a.t.Fatal(err)
	}
	out, err := x509.ParseCertificate(der)
	if err != nil {
		a.t.Fatal(err)
	}
	return out
}

func text(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func keyText(t *testing.T, key any) []byte {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return text("PRIVATE KEY", der)
}

// write gives the path of a new file.
func write(t *testing.T, b []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file.pem")
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// files are those of who has such a certificate.
func (a *authority) files(c *x509.Certificate) Files {
	a.t.Helper()
	key := newKey(a.t)
	cert := a.sign(c, key.Public())
	return Files{
		Cert: write(a.t, text("CERTIFICATE", cert.Raw)), Key: write(a.t, keyText(a.t, key)), CA: write(a.t, text("CERTIFICATE", a.cert.Raw)),
	}
}

func (a *authority) open(c *x509.Certificate, log io.Writer) *Store {
	a.t.Helper()
	return open(a.t, Settings{Files: a.files(c)}, log)
}

func open(t *testing.T, settings Settings, log io.Writer) *Store {
	t.Helper()
	s, err := Open(settings, slog.New(slog.NewTextHandler(log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func TestFilesAsTheyAreFound(t *testing.T) {
	a := newAuthority(t, "authority")
	key := newKey(t)
	cert, keyPEM := text("CERTIFICATE", a.sign(&x509.Certificate{DNSNames: []string{"n1"}}, key.Public()).Raw), keyText(t, key)
	link := text("CERTIFICATE", a.cert.Raw)
	ec, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	indent := func(b []byte) []byte {
		return bytes.ReplaceAll(append([]byte("  "), b...), []byte("\n"), []byte("\n  "))
	}
	crlf := func(b []byte) []byte { return bytes.ReplaceAll(b, []byte("\n"), []byte("\r\n")) }
	good := map[string]Files{
		"CRLF":                   {Cert: write(t, crlf(cert)), Key: write(t, crlf(keyPEM))},
		"text before it":         {Cert: write(t, append([]byte("subject=CN = n1\n\n"), cert...)), Key: write(t, keyPEM)},
		"text that is no UTF-8":  {Cert: write(t, append([]byte("M\xfcnchen\n"), cert...)), Key: write(t, keyPEM)},
		"pasted with spaces":     {Cert: write(t, indent(cert)), Key: write(t, indent(keyPEM))},
		"one file":               {Cert: write(t, append(bytes.Clone(keyPEM), cert...))},
		"the authority first":    {Cert: write(t, append(bytes.Clone(link), cert...)), Key: write(t, keyPEM)},
		"the key of openssl 1.0": {Cert: write(t, cert), Key: write(t, append(text("EC PARAMETERS", []byte{1}), text("EC PRIVATE KEY", ec)...))},
	}
	for i, file := range textfile.AllEncodings(cert) {
		good["as editor "+string(rune('0'+i))] = Files{Cert: write(t, file), Key: write(t, textfile.AllEncodings(keyPEM)[i])}
	}
	for what, f := range good {
		if m, err := f.load(); err != nil || SubjectNames(m.cert.Leaf) != "n1" || !bytes.Equal(m.cert.Certificate[0], m.cert.Leaf.Raw) {
			t.Errorf("%s: %v", what, err)
		}
	}
	other, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	missing := filepath.Join(t.TempDir(), "missing.pem")
	for what, c := range map[string]struct {
		files Files
		says  string
	}{
		"no file":            {Files{Cert: write(t, cert), Key: missing}, "tls-key: open " + missing},
		"another key":        {Files{Cert: write(t, cert), Key: write(t, keyText(t, other))}, "does not match the certificate"},
		"an encrypted key":   {Files{Cert: write(t, cert), Key: write(t, text("ENCRYPTED PRIVATE KEY", []byte{1}))}, "is encrypted"},
		"one of old":         {Files{Cert: write(t, cert), Key: write(t, []byte("-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAAAA\n-----END RSA PRIVATE KEY-----\n"))}, "is encrypted"},
		"exchanged":          {Files{Cert: write(t, keyPEM), Key: write(t, cert)}, "swapped"},
		"no key":             {Files{Cert: write(t, cert)}, "contains no private key"},
		"a request":          {Files{Cert: write(t, text("CERTIFICATE REQUEST", []byte{1})), Key: write(t, keyPEM)}, "CERTIFICATE REQUEST"},
		"binary":             {Files{Cert: write(t, a.cert.Raw), Key: write(t, keyPEM)}, "is binary"},
		"a damaged one":      {Files{Cert: write(t, text("CERTIFICATE", []byte{1, 2})), Key: write(t, keyPEM)}, "is corrupt"},
		"an empty authority": {Files{Cert: write(t, cert), Key: write(t, keyPEM), CA: write(t, nil)}, "tls-ca"},
	} {
		if _, err := c.files.load(); err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// replace puts one set of files into the place of another.
func replace(t *testing.T, old, by string) {
	t.Helper()
	b, err := os.ReadFile(by)
	if err == nil {
		err = os.WriteFile(old, b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestNewCertificates(t *testing.T) {
	a := newAuthority(t, "authority")
	var log bytes.Buffer
	first := a.files(&x509.Certificate{DNSNames: []string{"first"}})
	s := open(t, Settings{Files: first}, io.Discard)
	s.Close() // the test looks
	s.log = slog.New(slog.NewTextHandler(&log, nil))
	next := a.files(&x509.Certificate{DNSNames: []string{"second"}})
	want := func(name, problem string) {
		t.Helper()
		now := s.Status()
		if now.Name != name || (problem == "") != (now.Problem == "") || !strings.Contains(now.Problem, problem) {
			t.Fatalf("%+v, want %s and %q", now, name, problem)
		}
	}
	replace(t, first.Cert, next.Cert)
	s.look()
	want("first", "") // the other file may be on its way
	s.look()
	s.look()
	want("first", "does not match the certificate")
	if n := strings.Count(log.String(), "\n"); n != 1 {
		t.Errorf("the log was told %d times: %s", n, &log)
	}
	replace(t, first.Key, next.Key)
	s.look()
	want("second", "")
	old := a.files(&x509.Certificate{DNSNames: []string{"third"}, NotAfter: time.Now().Add(-time.Hour)})
	replace(t, first.Cert, old.Cert)
	replace(t, first.Key, old.Key)
	s.look()
	s.look()
	want("second", "expired on")
	late := a.files(&x509.Certificate{DNSNames: []string{"fourth"}, NotAfter: time.Now().Add(time.Hour)})
	replace(t, first.Cert, late.Cert)
	replace(t, first.Key, late.Key)
	s.look()
	want("fourth", "expires on")
}

// shake has two sides talk, and gives what each says of that.
func shake(t *testing.T, client, server *tls.Config) (state tls.ConnectionState, dialler, listener error) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	a, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	told := make(chan error, 1)
	go func() {
		b, err := l.Accept()
		if err != nil {
			told <- err
			return
		}
		s := tls.Server(b, server)
		if err = s.Handshake(); err == nil {
			state = s.ConnectionState()
			_, err = s.Write([]byte("x"))
		}
		told <- err
		if err != nil {
			_, _ = io.Copy(io.Discard, b) // or the client might not hear why
		}
		_ = b.Close()
	}()
	c := tls.Client(a, client)
	_, dialler = c.Read(make([]byte, 1))
	listener = <-told
	_ = a.Close()
	return state, dialler, listener
}

func TestNodesKnowEachOther(t *testing.T) {
	ours, others := newAuthority(t, "ours"), newAuthority(t, "others")
	node := &x509.Certificate{DNSNames: []string{"localhost", "n1", "unkai"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	n1 := ours.open(node, io.Discard)
	server, err := n1.PeerConfig()
	if err != nil {
		t.Fatal(err)
	}
	for what, c := range map[string]struct {
		by      *authority
		cert    x509.Certificate
		says    string // of the listener
		gateway bool
	}{
		"a node":                   {ours, x509.Certificate{DNSNames: []string{"n2", "Unkai"}}, "", false},
		"a server's alone":         {ours, x509.Certificate{DNSNames: []string{"unkai"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}, "", false},
		"a client":                 {ours, x509.Certificate{Subject: pkix.Name{CommonName: "unkai"}}, "no DNS name in common", false},
		"a client on this machine": {ours, x509.Certificate{DNSNames: []string{"localhost", "gateway.localhost"}}, "no DNS name in common", false},
		"a gateway":                {ours, x509.Certificate{DNSNames: []string{"gateway.unkai"}}, "no DNS name in common", true},
		"another's gateway":        {others, x509.Certificate{DNSNames: []string{"gateway.unkai"}}, "was issued by CN=others", false},
		"of another authority":     {others, x509.Certificate{DNSNames: []string{"unkai"}}, "was issued by CN=others", false},
		"expired":                  {ours, x509.Certificate{DNSNames: []string{"unkai"}, NotAfter: time.Now().Add(-time.Hour)}, "expired on", false},
	} {
		s := c.by.open(&c.cert, io.Discard)
		client := s.GatewayConfig([]string{"unkai"})("10.0.0.1")
		client.VerifyConnection = nil
		_, _, err := shake(t, client, server)
		if (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", what, err)
		}
		lets := server.Clone()
		lets.VerifyConnection = nil
		if state, _, err := shake(t, client, lets); err != nil || n1.IsGateway(state) != c.gateway {
			t.Errorf("%s: a gateway: %v, %v", what, !c.gateway, err)
		}
	}
	gateway := ours.open(&x509.Certificate{}, io.Discard)
	if _, err := gateway.PeerConfig(); err == nil || !strings.Contains(err.Error(), "must share a DNS name") {
		t.Error(err)
	}
	server.VerifyConnection = nil
	for host, says := range map[string]string{"127.0.0.1": "", "n1": "", "10.0.0.1": "is for localhost, n1, unkai, 127.0.0.1, not for 10.0.0.1"} {
		if _, err, _ := shake(t, gateway.GatewayConfig([]string{"elsewhere"})(host), server); (err == nil) != (says == "") || err != nil && !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", host, err)
		}
	}
	if _, err, _ := shake(t, gateway.GatewayConfig([]string{"elsewhere", "unkai"})("10.0.0.1"), server); err != nil {
		t.Errorf("where it was told to look: %v", err)
	}
}

func TestClients(t *testing.T) {
	ours, others := newAuthority(t, "ours"), newAuthority(t, "others")
	s := ours.open(&x509.Certificate{DNSNames: []string{"n1"}}, io.Discard)
	file := func(a *authority) string { return write(t, text("CERTIFICATE", a.cert.Raw)) }
	with, stranger := ours.files(&x509.Certificate{Subject: pkix.Name{CommonName: "app"}}), others.files(&x509.Certificate{})
	stranger.CA = with.CA
	for what, c := range map[string]struct {
		files  Files
		host   string
		demand bool
		says   string
		shows  string
	}{
		"none":                {Files{CA: with.CA}, "n1", false, "", ""},
		"a certificate":       {with, "n1", false, "", "CN=app"},
		"a wanted one":        {with, "n1", true, "", "CN=app"},
		"none, and it should": {Files{CA: with.CA}, "n1", true, "pass --tls-cert", ""},
		"a stranger's":        {stranger, "n1", false, "does not trust the CA", ""},
		"another host":        {Files{CA: with.CA}, "n2", false, "remote certificate is for n1, not for n2", ""},
		"another authority":   {Files{CA: file(others)}, "n1", false, "was issued by CN=ours, which is not in --tls-ca", ""},
	} {
		client, err := ClientConfig(c.files)
		if err != nil {
			t.Fatal(err)
		}
		client.ServerName = c.host
		state, err, _ := shake(t, client, s.ServerConfig(c.demand))
		if err = ExplainError(err); (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", what, err)
			continue
		}
		shown := ""
		if len(state.PeerCertificates) > 0 {
			shown = state.PeerCertificates[0].Subject.String()
		}
		if err == nil && shown != c.shows {
			t.Errorf("%s: shown is %q", what, shown)
		}
		client.MaxVersion = tls.VersionTLS11
		client.MinVersion = tls.VersionTLS10
		if _, err, _ := shake(t, client, s.ServerConfig(c.demand)); err == nil || !strings.Contains(ExplainError(err).Error(), "incompatible TLS version") {
			t.Errorf("%s, TLS 1.1: %v", what, err)
		}
	}
}

func TestSettings(t *testing.T) {
	for what, c := range map[string]struct {
		s    Settings
		says string
	}{
		"nothing":             {Settings{}, ""},
		"all":                 {Settings{Files{"c", "k", "a"}, true, []string{PortPeers}}, ""},
		"a way around":        {Settings{Files{"c", "k", "a"}, true, []string{PortClients}}, "tls-client-cert: clients without TLS"},
		"another":             {Settings{Files{"c", "k", "a"}, true, []string{PortHTTP}}, "tls-client-cert: clients without TLS"},
		"a key":               {Settings{Files: Files{Key: "k"}}, "tls-key: "},
		"an authority":        {Settings{Files: Files{CA: "k"}}, "tls-ca: "},
		"no authority":        {Settings{Files: Files{Cert: "c"}, RequireClientCert: true}, "tls-client-cert: "},
		"a port that is none": {Settings{Files: Files{Cert: "c"}, PlaintextPorts: []string{"htpp"}}, "tls-optional: \"htpp\" must be one of listen, http, peer"},
	} {
		if err := c.s.Validate(PortClients, PortHTTP, PortPeers); (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", what, err)
		}
	}
	var none *Store
	if s, err := Open(Settings{}, nil); s != nil || err != nil || none.Status() != nil || none.HasCA() || none.WrapListener(nil, PortHTTP, 1) != nil {
		t.Error("without a certificate something is different")
	}
	none.Close()
	if ExplainError(nil) != nil || !errors.Is(ExplainError(tls.RecordHeaderError{Msg: "x"}), tls.RecordHeaderError{Msg: "x"}) {
		t.Error("an explained error is another one")
	}
}
