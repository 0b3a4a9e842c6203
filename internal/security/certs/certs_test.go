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

	"unkai/internal/base/textfile"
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

func encodePEM(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func encodeKey(t *testing.T, key any) []byte {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return encodePEM("PRIVATE KEY", der)
}

// writeFile writes a temporary file and returns its path.
func writeFile(t *testing.T, b []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file.pem")
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// issueFiles signs c and writes the certificate, key and CA files.
func (a *authority) issueFiles(c *x509.Certificate) Files {
	a.t.Helper()
	key := newKey(a.t)
	cert := a.sign(c, key.Public())
	return Files{
		Cert: writeFile(a.t, encodePEM("CERTIFICATE", cert.Raw)), Key: writeFile(a.t, encodeKey(a.t, key)), CA: writeFile(a.t, encodePEM("CERTIFICATE", a.cert.Raw)),
	}
}

func (a *authority) issueStore(c *x509.Certificate, log io.Writer) *Store {
	a.t.Helper()
	return openStore(a.t, Settings{Files: a.issueFiles(c)}, log)
}

func openStore(t *testing.T, settings Settings, log io.Writer) *Store {
	t.Helper()
	s, err := Open(settings, slog.New(slog.NewTextHandler(log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func TestLoadFileFormats(t *testing.T) {
	a := newAuthority(t, "authority")
	key := newKey(t)
	cert, keyPEM := encodePEM("CERTIFICATE", a.sign(&x509.Certificate{DNSNames: []string{"n1"}}, key.Public()).Raw), encodeKey(t, key)
	caCert := encodePEM("CERTIFICATE", a.cert.Raw)
	ec, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	indent := func(b []byte) []byte {
		return bytes.ReplaceAll(append([]byte("  "), b...), []byte("\n"), []byte("\n  "))
	}
	crlf := func(b []byte) []byte { return bytes.ReplaceAll(b, []byte("\n"), []byte("\r\n")) }
	good := map[string]Files{
		"CRLF":                   {Cert: writeFile(t, crlf(cert)), Key: writeFile(t, crlf(keyPEM))},
		"text before it":         {Cert: writeFile(t, append([]byte("subject=CN = n1\n\n"), cert...)), Key: writeFile(t, keyPEM)},
		"invalid UTF-8":          {Cert: writeFile(t, append([]byte("M\xfcnchen\n"), cert...)), Key: writeFile(t, keyPEM)},
		"pasted with spaces":     {Cert: writeFile(t, indent(cert)), Key: writeFile(t, indent(keyPEM))},
		"one file":               {Cert: writeFile(t, append(bytes.Clone(keyPEM), cert...))},
		"CA first":               {Cert: writeFile(t, append(bytes.Clone(caCert), cert...)), Key: writeFile(t, keyPEM)},
		"the key of openssl 1.0": {Cert: writeFile(t, cert), Key: writeFile(t, append(encodePEM("EC PARAMETERS", []byte{1}), encodePEM("EC PRIVATE KEY", ec)...))},
	}
	for i, file := range textfile.AllEncodings(cert) {
		good["encoding "+string(rune('0'+i))] = Files{Cert: writeFile(t, file), Key: writeFile(t, textfile.AllEncodings(keyPEM)[i])}
	}
	for name, f := range good {
		if m, err := f.load(); err != nil || SubjectNames(m.cert.Leaf) != "n1" || !bytes.Equal(m.cert.Certificate[0], m.cert.Leaf.Raw) {
			t.Errorf("%s: %v", name, err)
		}
	}
	other, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	missing := filepath.Join(t.TempDir(), "missing.pem")
	for name, c := range map[string]struct {
		files   Files
		wantErr string
	}{
		"no file":          {Files{Cert: writeFile(t, cert), Key: missing}, "tls-key: open " + missing},
		"another key":      {Files{Cert: writeFile(t, cert), Key: writeFile(t, encodeKey(t, other))}, "does not match the certificate"},
		"an encrypted key": {Files{Cert: writeFile(t, cert), Key: writeFile(t, encodePEM("ENCRYPTED PRIVATE KEY", []byte{1}))}, "is encrypted"},
		"legacy encrypted": {Files{Cert: writeFile(t, cert), Key: writeFile(t, []byte("-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAAAA\n-----END RSA PRIVATE KEY-----\n"))}, "is encrypted"},
		"swapped":          {Files{Cert: writeFile(t, keyPEM), Key: writeFile(t, cert)}, "swapped"},
		"no key":           {Files{Cert: writeFile(t, cert)}, "contains no private key"},
		"a request":        {Files{Cert: writeFile(t, encodePEM("CERTIFICATE REQUEST", []byte{1})), Key: writeFile(t, keyPEM)}, "CERTIFICATE REQUEST"},
		"binary":           {Files{Cert: writeFile(t, a.cert.Raw), Key: writeFile(t, keyPEM)}, "is binary"},
		"corrupt":          {Files{Cert: writeFile(t, encodePEM("CERTIFICATE", []byte{1, 2})), Key: writeFile(t, keyPEM)}, "is corrupt"},
		"empty CA file":    {Files{Cert: writeFile(t, cert), Key: writeFile(t, keyPEM), CA: writeFile(t, nil)}, "tls-ca"},
	} {
		if _, err := c.files.load(); err == nil || !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// replaceFile overwrites old with the contents of source.
func replaceFile(t *testing.T, old, source string) {
	t.Helper()
	b, err := os.ReadFile(source)
	if err == nil {
		err = os.WriteFile(old, b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestReloadCertificates(t *testing.T) {
	a := newAuthority(t, "authority")
	var log bytes.Buffer
	first := a.issueFiles(&x509.Certificate{DNSNames: []string{"first"}})
	s := openStore(t, Settings{Files: first}, io.Discard)
	s.Close() // The test triggers the reloads.
	s.log = slog.New(slog.NewTextHandler(&log, nil))
	next := a.issueFiles(&x509.Certificate{DNSNames: []string{"second"}})
	want := func(name, problem string) {
		t.Helper()
		status := s.Status()
		if status.Certificate != name || (problem == "") != (status.Problem == "") ||
			!strings.Contains(status.Problem, problem) {
			t.Fatalf("%+v, want %s and %q", status, name, problem)
		}
	}
	replaceFile(t, first.Cert, next.Cert)
	s.reloadIfChanged()
	want("first", "") // The key file may be about to change too.
	s.reloadIfChanged()
	s.reloadIfChanged()
	want("first", "does not match the certificate")
	if n := strings.Count(log.String(), "\n"); n != 1 {
		t.Errorf("got %d log entries, want 1: %s", n, &log)
	}
	replaceFile(t, first.Key, next.Key)
	s.reloadIfChanged()
	want("second", "")
	old := a.issueFiles(&x509.Certificate{DNSNames: []string{"third"}, NotAfter: time.Now().Add(-time.Hour)})
	replaceFile(t, first.Cert, old.Cert)
	replaceFile(t, first.Key, old.Key)
	s.reloadIfChanged()
	s.reloadIfChanged()
	want("second", "expired on")
	expiring := a.issueFiles(&x509.Certificate{DNSNames: []string{"fourth"}, NotAfter: time.Now().Add(time.Hour)})
	replaceFile(t, first.Cert, expiring.Cert)
	replaceFile(t, first.Key, expiring.Key)
	s.reloadIfChanged()
	want("fourth", "expires on")
}

// runHandshake connects a client to a server. It returns the server's state and both errors.
func runHandshake(t *testing.T, client, server *tls.Config) (state tls.ConnectionState, clientErr, serverErr error) {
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
	serverDone := make(chan error, 1)
	go func() {
		b, err := l.Accept()
		if err != nil {
			serverDone <- err
			return
		}
		s := tls.Server(b, server)
		if err = s.Handshake(); err == nil {
			state = s.ConnectionState()
			_, err = s.Write([]byte("x"))
		}
		serverDone <- err
		if err != nil {
			_, _ = io.Copy(io.Discard, b) // Otherwise a TCP reset could discard the alert.
		}
		_ = b.Close()
	}()
	c := tls.Client(a, client)
	_, clientErr = c.Read(make([]byte, 1))
	serverErr = <-serverDone
	_ = a.Close()
	return state, clientErr, serverErr
}

func TestPeerAuthentication(t *testing.T) {
	ours, others := newAuthority(t, "ours"), newAuthority(t, "others")
	node := &x509.Certificate{DNSNames: []string{"localhost", "n1", "unkai"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	n1 := ours.issueStore(node, io.Discard)
	server, err := n1.PeerConfig()
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		issuer  *authority
		cert    x509.Certificate
		wantErr string // On the server side
		gateway bool
	}{
		"a node":                   {ours, x509.Certificate{DNSNames: []string{"n2", "Unkai"}}, "", false},
		"serverAuth only":          {ours, x509.Certificate{DNSNames: []string{"unkai"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}, "", false},
		"a client":                 {ours, x509.Certificate{Subject: pkix.Name{CommonName: "unkai"}}, "no DNS name in common", false},
		"a client on this machine": {ours, x509.Certificate{DNSNames: []string{"localhost", "gateway.localhost"}}, "no DNS name in common", false},
		"a gateway":                {ours, x509.Certificate{DNSNames: []string{"gateway.unkai"}}, "no DNS name in common", true},
		"gateway of another CA":    {others, x509.Certificate{DNSNames: []string{"gateway.unkai"}}, "was issued by CN=others", false},
		"node of another CA":       {others, x509.Certificate{DNSNames: []string{"unkai"}}, "was issued by CN=others", false},
		"expired":                  {ours, x509.Certificate{DNSNames: []string{"unkai"}, NotAfter: time.Now().Add(-time.Hour)}, "expired on", false},
	} {
		s := c.issuer.issueStore(&c.cert, io.Discard)
		client := s.GatewayConfig([]string{"unkai"})("10.0.0.1")
		client.VerifyConnection = nil
		_, _, err := runHandshake(t, client, server)
		if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %v", name, err)
		}
		permissive := server.Clone()
		permissive.VerifyConnection = nil
		if state, _, err := runHandshake(t, client, permissive); err != nil || n1.IsGateway(state) != c.gateway {
			t.Errorf("%s: a gateway: %v, %v", name, !c.gateway, err)
		}
	}
	gateway := ours.issueStore(&x509.Certificate{}, io.Discard)
	if _, err := gateway.PeerConfig(); err == nil || !strings.Contains(err.Error(), "must share a DNS name") {
		t.Error(err)
	}
	server.VerifyConnection = nil
	for host, wantErr := range map[string]string{"127.0.0.1": "", "n1": "", "10.0.0.1": "is for localhost, n1, unkai, 127.0.0.1, not for 10.0.0.1"} {
		if _, err, _ := runHandshake(t, gateway.GatewayConfig([]string{"elsewhere"})(host), server); (err == nil) != (wantErr == "") || err != nil && !strings.Contains(err.Error(), wantErr) {
			t.Errorf("%s: %v", host, err)
		}
	}
	if _, err, _ := runHandshake(t, gateway.GatewayConfig([]string{"elsewhere", "unkai"})("10.0.0.1"), server); err != nil {
		t.Errorf("certificate for a join host: %v", err)
	}
}

func TestClientAuthentication(t *testing.T) {
	ours, others := newAuthority(t, "ours"), newAuthority(t, "others")
	s := ours.issueStore(&x509.Certificate{DNSNames: []string{"n1"}}, io.Discard)
	file := func(a *authority) string { return writeFile(t, encodePEM("CERTIFICATE", a.cert.Raw)) }
	trusted, untrusted := ours.issueFiles(&x509.Certificate{Subject: pkix.Name{CommonName: "app"}}), others.issueFiles(&x509.Certificate{})
	untrusted.CA = trusted.CA
	for name, c := range map[string]struct {
		files       Files
		host        string
		requireCert bool
		wantErr     string
		wantSubject string
	}{
		"none":                 {Files{CA: trusted.CA}, "n1", false, "", ""},
		"a certificate":        {trusted, "n1", false, "", "CN=app"},
		"required and sent":    {trusted, "n1", true, "", "CN=app"},
		"required but missing": {Files{CA: trusted.CA}, "n1", true, "pass --tls-cert", ""},
		"untrusted":            {untrusted, "n1", false, "does not trust the CA", ""},
		"another host":         {Files{CA: trusted.CA}, "n2", false, "remote certificate is for n1, not for n2", ""},
		"another authority":    {Files{CA: file(others)}, "n1", false, "was issued by CN=ours, which is not in --tls-ca", ""},
	} {
		client, err := ClientConfig(c.files)
		if err != nil {
			t.Fatal(err)
		}
		client.ServerName = c.host
		state, err, _ := runHandshake(t, client, s.ServerConfig(c.requireCert))
		if err = ExplainError(err); (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %v", name, err)
			continue
		}
		subject := ""
		if len(state.PeerCertificates) > 0 {
			subject = state.PeerCertificates[0].Subject.String()
		}
		if err == nil && subject != c.wantSubject {
			t.Errorf("%s: got subject %q", name, subject)
		}
		client.MaxVersion = tls.VersionTLS11
		client.MinVersion = tls.VersionTLS10
		if _, err, _ := runHandshake(t, client, s.ServerConfig(c.requireCert)); err == nil || !strings.Contains(ExplainError(err).Error(), "incompatible TLS version") {
			t.Errorf("%s, TLS 1.1: %v", name, err)
		}
	}
}

func TestSettings(t *testing.T) {
	for name, c := range map[string]struct {
		s       Settings
		wantErr string
	}{
		"nothing":           {Settings{}, ""},
		"all":               {Settings{Files: Files{"c", "k", "a"}, RequireClientCert: true, PlaintextPorts: []string{PortPeers}}, ""},
		"plaintext clients": {Settings{Files: Files{"c", "k", "a"}, RequireClientCert: true, PlaintextPorts: []string{PortClients}}, "tls-client-cert: clients without TLS"},
		"plaintext HTTP":    {Settings{Files: Files{"c", "k", "a"}, RequireClientCert: true, PlaintextPorts: []string{PortHTTP}}, "tls-client-cert: clients without TLS"},
		"a key":             {Settings{Key: "k"}, "tls-key: "},
		"an authority":      {Settings{CA: "k"}, "tls-ca: "},
		"no authority":      {Settings{Cert: "c", RequireClientCert: true}, "tls-client-cert: "},
		"unknown port": {Settings{Cert: "c", PlaintextPorts: []string{"htpp"}},
			"tls-optional: \"htpp\" must be one of listen, http, peer"},
	} {
		if err := c.s.Validate(PortClients, PortHTTP, PortPeers); (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %v", name, err)
		}
	}
	var none *Store
	if s, err := Open(Settings{}, nil); s != nil || err != nil || none.Status() != nil || none.HasCA() || none.WrapListener(nil, PortHTTP, 1) != nil {
		t.Error("a nil Store is not a no-op")
	}
	none.Close()
	if ExplainError(nil) != nil || !errors.Is(ExplainError(tls.RecordHeaderError{Msg: "x"}), tls.RecordHeaderError{Msg: "x"}) {
		t.Error("ExplainError does not preserve the original error")
	}
}

// The CA may also issue a node's host name to a client on that host, or to a load balancer.
func TestOnlySharedNameIdentifiesNode(t *testing.T) {
	ca := newAuthority(t, "ours")
	node := ca.issueStore(&x509.Certificate{DNSNames: []string{"db1", "unkai-node"}}, io.Discard)
	server, err := node.PeerConfig()
	if err != nil {
		t.Fatal(err)
	}
	for name, isNode := range map[string]bool{"unkai-node": true, "db1": false} {
		client := ca.issueStore(&x509.Certificate{DNSNames: []string{name}}, io.Discard).GatewayConfig(nil)("db1")
		if _, _, err := runHandshake(t, client, server); (err == nil) != isNode {
			t.Errorf("%s: %v", name, err)
		}
	}
}
