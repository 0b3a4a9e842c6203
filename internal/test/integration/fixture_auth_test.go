package integration_test

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/binary"
	"encoding/pem"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"unkai/internal/node"
	"unkai/internal/security/certs"
)

// commands maps each command to its text form and its binary opcode and extras length. A length of
// -1 means that the command has no binary form.
var commands = map[string]struct {
	line   string
	opcode byte
	extras int
}{
	"get": {"get cart:1", 0x0c, 0}, "gets": {"gets cart:1", 0x00, 0}, "mg": {"mg cart:1 v", 0, -1}, "me": {"me cart:1", 0, -1},
	"gat": {"gat 0 cart:1", 0x1d, 4}, "gats": {"gats 0 cart:1", 0x23, 4},
	"set": {"set cart:1 0 0 1\r\n1", 0x01, 8}, "add": {"add cart:1 0 0 1\r\n1", 0x02, 8}, "replace": {"replace cart:1 0 0 1\r\n1", 0x03, 8},
	"append": {"append cart:1 0 0 1\r\n1", 0x0e, 0}, "prepend": {"prepend cart:1 0 0 1\r\n1", 0x0f, 0}, "cas": {"cas cart:1 0 0 1 7\r\n1", 0, -1},
	"delete": {"delete cart:1", 0x04, 0}, "touch": {"touch cart:1 0", 0x1c, 4}, "ms": {"ms cart:1 1\r\n1", 0, -1}, "md": {"md cart:1", 0, -1},
	"incr": {"incr cart:1 1", 0x05, 20}, "decr": {"decr cart:1 1", 0x06, 20}, "ma": {"ma cart:1", 0, -1},
	"flush_all": {"flush_all", 0x08, 0}, "version": {"version", 0, -1}, "verbosity": {"verbosity 1", 0, -1}, "mn": {"mn", 0x0a, 0},
	"stats": {"stats", 0x10, 0}, "stats items": {"stats items", 0, -1}, "stats slabs": {"stats slabs", 0, -1}, "stats settings": {"stats settings", 0, -1},
	"stats cluster": {"stats cluster", 0, -1}, "stats peers": {"stats peers", 0, -1}, "stats reset": {"stats reset", 0, -1},
}

// authMethods send a request from the table, as the user "app" or unauthenticated. Each reports
// whether the request was allowed, and whether its protocol supports the request.
var authMethods = map[string]func(t *testing.T, n *node.Node, request string, authenticated bool) (allowed, supported bool){
	"text": func(t *testing.T, n *node.Node, request string, authenticated bool) (bool, bool) {
		login := ""
		if authenticated {
			login = "set any 0 0 8\r\napp word\r\n"
		}
		return tryText(t, n, request, login, nil)
	},
	"SASL": func(t *testing.T, n *node.Node, request string, authenticated bool) (bool, bool) {
		c, supported := commands[request]
		if !supported || c.extras < 0 {
			return false, false
		}
		key, value := "cart:1", ""
		if c.opcode == 0x08 || c.opcode == 0x0a || c.opcode == 0x10 {
			key = ""
		}
		if strings.Contains(c.line, "\r\n") {
			value = "1"
		}
		requests := binaryPacket(c.opcode, string(make([]byte, c.extras)), key, value) + binaryPacket(0x0a, "", "", "") + binaryPacket(0x07, "", "", "")
		if authenticated {
			requests = binaryPacket(0x21, "", "PLAIN", "\x00app\x00word") + requests
		}
		got := exchange(t, n, requests, nil)
		last := strings.TrimSuffix(got, "\x81\x07"+string(make([]byte, 22)))
		return last != got && !strings.Contains(got, "may not") && !strings.Contains(got, "Auth failure"), true
	},
	"basic authentication": func(t *testing.T, n *node.Node, request string, authenticated bool) (bool, bool) {
		return tryHTTP(t, n, request, authenticated, "Basic "+base64.StdEncoding.EncodeToString([]byte("app:word")), nil)
	},
	"a bearer's token": func(t *testing.T, n *node.Node, request string, authenticated bool) (bool, bool) {
		return tryHTTP(t, n, request, authenticated, "Bearer app:word", nil)
	},
}

func tryText(t *testing.T, n *node.Node, request, login string, tlsConfig *tls.Config) (allowed, supported bool) {
	t.Helper()
	c, supported := commands[request]
	if !supported {
		return false, false
	}
	got := exchange(t, n, login+c.line+"\r\nmn\r\nquit\r\n", tlsConfig)
	return strings.HasSuffix(got, "MN\r\n") && !strings.Contains(got, "may not"), true
}

func binaryPacket(opcode byte, extras, key, value string) string {
	b := make([]byte, 24)
	b[0], b[1], b[3], b[4] = 0x80, opcode, byte(len(key)), byte(len(extras))
	binary.BigEndian.PutUint32(b[8:], uint32(len(extras)+len(key)+len(value)))
	return string(b) + extras + key + value
}

// exchange sends requests and reads until the node closes the connection.
func exchange(t *testing.T, n *node.Node, requests string, tlsConfig *tls.Config) string {
	t.Helper()
	c, err := net.Dial("tcp", n.ClientAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	if tlsConfig != nil {
		c = tls.Client(c, tlsConfig)
	}
	defer func() { _ = c.Close() }()
	if err := c.SetDeadline(time.Now().Add(testTimeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(c, requests); err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(c)
	if err != nil {
		t.Fatalf("%q: %q, %v", requests, got, err)
	}
	return string(got)
}

func tryHTTP(t *testing.T, n *node.Node, request string, authenticated bool, authorization string, tlsConfig *tls.Config) (allowed, supported bool) {
	t.Helper()
	method, path, supported := strings.Cut(request, " /")
	if !supported {
		return false, false
	}
	if !authenticated {
		authorization = ""
	}
	if request == "DELETE /v1/keys" {
		path += "?prefix=cart:"
	}
	a := doHTTP(t, n, method, "/"+strings.Replace(path, "KEY", "cart:1", 1), authorization, tlsConfig)
	switch a.code {
	case http.StatusUnauthorized:
		if authenticated {
			t.Errorf("%s: %s", request, a.text)
		}
		return false, true
	case http.StatusForbidden:
		return false, true
	}
	return true, true
}

type httpResponse struct {
	code        int
	text, allow string
}

func doHTTP(t *testing.T, n *node.Node, method, path, authorization string, tlsConfig *tls.Config) httpResponse {
	t.Helper()
	body := io.Reader(http.NoBody)
	if method == http.MethodPost {
		body = strings.NewReader("{}")
	}
	scheme, hc := "http://", httpClient(t)
	if tlsConfig != nil {
		scheme, hc = "https://", &http.Client{Transport: &http.Transport{TLSClientConfig: tlsConfig, DisableKeepAlives: true}}
	}
	r, err := http.NewRequestWithContext(t.Context(), method, scheme+n.HTTPAddr().String()+path, body)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	if authorization != "" {
		r.Header.Set("Authorization", authorization)
	}
	w, err := hc.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = w.Body.Close() }()
	text, err := io.ReadAll(w.Body)
	if err != nil {
		t.Fatal(err)
	}
	return httpResponse{w.StatusCode, string(text), w.Header.Get("Allow")}
}

// generateCerts returns a client certificate for the user "app" and the certificate files of a
// node.
func generateCerts(t *testing.T) (tls.Certificate, certs.Files) {
	t.Helper()
	fatal := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	caCert := &x509.Certificate{SerialNumber: big.NewInt(1), IsCA: true, BasicConstraintsValid: true, NotAfter: time.Now().AddDate(1, 0, 0)}
	_, caKey, err := ed25519.GenerateKey(nil)
	fatal(err)
	file := func(blocks ...*pem.Block) string {
		path := filepath.Join(t.TempDir(), "pem")
		var text []byte
		for _, b := range blocks {
			text = append(text, pem.EncodeToMemory(b)...)
		}
		fatal(os.WriteFile(path, text, 0o600))
		return path
	}
	sign := func(c *x509.Certificate) (tls.Certificate, []*pem.Block) {
		public, private, err := ed25519.GenerateKey(nil)
		fatal(err)
		if c == caCert {
			public, private = caKey.Public().(ed25519.PublicKey), caKey
		}
		der, err := x509.CreateCertificate(nil, c, caCert, public, caKey)
		fatal(err)
		key, err := x509.MarshalPKCS8PrivateKey(private)
		fatal(err)
		return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, []*pem.Block{{Type: "CERTIFICATE", Bytes: der}, {Type: "PRIVATE KEY", Bytes: key}}
	}
	_, ca := sign(caCert)
	_, own := sign(&x509.Certificate{SerialNumber: big.NewInt(2), DNSNames: []string{"unkai-node"}, NotAfter: caCert.NotAfter})
	app, _ := sign(&x509.Certificate{SerialNumber: big.NewInt(3), Subject: pkix.Name{CommonName: "app"}, NotAfter: caCert.NotAfter})
	return app, certs.Files{Cert: file(own...), CA: file(ca[0])}
}
