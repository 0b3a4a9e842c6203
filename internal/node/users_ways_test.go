package node_test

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

	"unkai/internal/certs"
	"unkai/internal/node"
)

// texts are the commands by text, and their numbers and extras by the binary protocol.
var texts = map[string]struct {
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

// ways ask for what is in the table, as the user app or as nobody. They report whether that was
// allowed, and whether there is such a request at all.
var ways = map[string]func(t *testing.T, n *node.Node, request string, named bool) (allowed, there bool){
	"text": func(t *testing.T, n *node.Node, request string, named bool) (bool, bool) {
		login := ""
		if named {
			login = "set any 0 0 8\r\napp word\r\n"
		}
		return byText(t, n, request, login, nil)
	},
	"SASL": func(t *testing.T, n *node.Node, request string, named bool) (bool, bool) {
		c, there := texts[request]
		if !there || c.extras < 0 {
			return false, false
		}
		key, value := "cart:1", ""
		if c.opcode == 0x08 || c.opcode == 0x0a || c.opcode == 0x10 {
			key = ""
		}
		if strings.Contains(c.line, "\r\n") {
			value = "1"
		}
		all := packet(c.opcode, string(make([]byte, c.extras)), key, value) + packet(0x0a, "", "", "") + packet(0x07, "", "", "")
		if named {
			all = packet(0x21, "", "PLAIN", "\x00app\x00word") + all
		}
		got := exchange(t, n, all, nil)
		last := strings.TrimSuffix(got, "\x81\x07"+string(make([]byte, 22)))
		return last != got && !strings.Contains(got, "may not") && !strings.Contains(got, "Auth failure"), true
	},
	"basic authentication": func(t *testing.T, n *node.Node, request string, named bool) (bool, bool) {
		return byHTTP(t, n, request, named, "Basic "+base64.StdEncoding.EncodeToString([]byte("app:word")), nil)
	},
	"a bearer's token": func(t *testing.T, n *node.Node, request string, named bool) (bool, bool) {
		return byHTTP(t, n, request, named, "Bearer app:word", nil)
	},
}

func byText(t *testing.T, n *node.Node, request, login string, by *tls.Config) (allowed, there bool) {
	t.Helper()
	c, there := texts[request]
	if !there {
		return false, false
	}
	got := exchange(t, n, login+c.line+"\r\nmn\r\nquit\r\n", by)
	return strings.HasSuffix(got, "MN\r\n") && !strings.Contains(got, "may not"), true
}

func packet(opcode byte, extras, key, value string) string {
	b := make([]byte, 24)
	b[0], b[1], b[3], b[4] = 0x80, opcode, byte(len(key)), byte(len(extras))
	binary.BigEndian.PutUint32(b[8:], uint32(len(extras)+len(key)+len(value)))
	return string(b) + extras + key + value
}

// exchange sends all, and gives what comes back until the node hangs up.
func exchange(t *testing.T, n *node.Node, all string, by *tls.Config) string {
	t.Helper()
	c, err := net.Dial("tcp", n.ClientAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	if by != nil {
		c = tls.Client(c, by)
	}
	defer func() { _ = c.Close() }()
	if err := c.SetDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(c, all); err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(c)
	if err != nil {
		t.Fatalf("%q: %q, %v", all, got, err)
	}
	return string(got)
}

func byHTTP(t *testing.T, n *node.Node, request string, named bool, authorization string, by *tls.Config) (allowed, there bool) {
	t.Helper()
	method, path, there := strings.Cut(request, " /")
	if !there {
		return false, false
	}
	if !named {
		authorization = ""
	}
	a := do(t, n, method, "/"+strings.Replace(path, "KEY", "cart:1", 1), authorization, by)
	switch a.code {
	case http.StatusUnauthorized:
		if named {
			t.Errorf("%s: %s", request, a.text)
		}
		return false, true
	case http.StatusForbidden:
		return false, true
	}
	return true, true
}

type answered struct {
	code        int
	text, allow string
}

func do(t *testing.T, n *node.Node, method, path, authorization string, by *tls.Config) answered {
	t.Helper()
	body := io.Reader(http.NoBody)
	if method == http.MethodPost {
		body = strings.NewReader("{}")
	}
	scheme, asks := "http://", httpClient(t)
	if by != nil {
		scheme, asks = "https://", &http.Client{Transport: &http.Transport{TLSClientConfig: by, DisableKeepAlives: true}}
	}
	r, err := http.NewRequestWithContext(t.Context(), method, scheme+n.HTTPAddr().String()+path, body)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	if authorization != "" {
		r.Header.Set("Authorization", authorization)
	}
	w, err := asks.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = w.Body.Close() }()
	text, err := io.ReadAll(w.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answered{w.StatusCode, string(text), w.Header.Get("Allow")}
}

// certificates are those of a user called app, and of a node.
func certificates(t *testing.T) (tls.Certificate, certs.Files) {
	t.Helper()
	fatal := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	authority := &x509.Certificate{SerialNumber: big.NewInt(1), IsCA: true, BasicConstraintsValid: true, NotAfter: time.Now().AddDate(1, 0, 0)}
	_, signs, err := ed25519.GenerateKey(nil)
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
	signed := func(c *x509.Certificate) (tls.Certificate, []*pem.Block) {
		public, private, err := ed25519.GenerateKey(nil)
		fatal(err)
		if c == authority {
			public, private = signs.Public().(ed25519.PublicKey), signs
		}
		der, err := x509.CreateCertificate(nil, c, authority, public, signs)
		fatal(err)
		key, err := x509.MarshalPKCS8PrivateKey(private)
		fatal(err)
		return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, []*pem.Block{{Type: "CERTIFICATE", Bytes: der}, {Type: "PRIVATE KEY", Bytes: key}}
	}
	_, ca := signed(authority)
	_, own := signed(&x509.Certificate{SerialNumber: big.NewInt(2), DNSNames: []string{"unkai-node"}, NotAfter: authority.NotAfter})
	app, _ := signed(&x509.Certificate{SerialNumber: big.NewInt(3), Subject: pkix.Name{CommonName: "app"}, NotAfter: authority.NotAfter})
	return app, certs.Files{Cert: file(own...), CA: file(ca[0])}
}
