package node_test

import (
	"crypto/tls"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/auth"
	"unkai/internal/certs"
	"unkai/internal/node"
)

// The default cost of hashing a password would dominate the time of these tests.
func init() { auth.BcryptCost = 4 }

// taking is a request of the table in docs/SECURITY.md, and what it takes.
type taking struct{ request, takes string }

// What each command and route takes is as docs/SECURITY.md has it, by each way in.
func TestWhoMayDoWhat(t *testing.T) {
	t.Parallel()
	table := accessTable(t)
	pair, files := certificates(t)
	client := &tls.Config{Certificates: []tls.Certificate{pair}, InsecureSkipVerify: true} // of whom it asks, not who it is
	n := built(t, func(c *node.Config) {
		c.TLS = certs.Settings{Files: files, PlaintextPorts: []string{certs.PortClients, certs.PortHTTP}}
	})
	ways := maps.Clone(ways)
	ways["a certificate, and text"] = func(t *testing.T, n *node.Node, request string, named bool) (bool, bool) {
		return byText(t, n, request, "", client)
	}
	ways["a certificate, and HTTP"] = func(t *testing.T, n *node.Node, request string, named bool) (bool, bool) {
		return byHTTP(t, n, request, named, "", client)
	}
	change := func(w api.UserRequest) {
		t.Helper()
		if _, err := n.Operator().ChangeUsers(t.Context(), w); err != nil {
			t.Fatal(err)
		}
	}
	change(api.UserRequest{Action: "add", Name: "ops", Permissions: []string{"operate"}, Password: "secret"})
	change(api.UserRequest{Action: "add", Name: "app", Permissions: []string{"read"}, Password: "word"})
	change(api.UserRequest{Action: "require"})
	complete(t, n, table)
	for _, u := range []struct{ can, prefixes []string }{
		{nil, nil}, {[]string{"read"}, nil}, {[]string{"write"}, nil}, {[]string{"monitor"}, nil}, {[]string{"operate"}, nil},
		{[]string{"read", "write"}, nil}, {[]string{"read", "write"}, []string{"cart:"}}, {[]string{"read", "write"}, []string{"stock:"}},
	} {
		if u.can != nil {
			change(api.UserRequest{Action: "allow", Name: "app", Permissions: u.can, Prefixes: u.prefixes})
		}
		for _, a := range table {
			want := allowed(a.takes, u.can, u.prefixes)
			for way, ask := range ways {
				if strings.HasPrefix(way, "a certificate") && len(u.prefixes) == 0 {
					continue // they take their time
				}
				if got, there := ask(t, n, a.request, u.can != nil); there && got != want {
					t.Errorf("%s by %s, as who can %v with keys %q: allowed is %v, want %v", a.request, way, u.can, u.prefixes, got, want)
				}
			}
		}
	}
}

// allowed reports what the table says of a user, or of who says no name if can is nil. Keys begin
// with cart:.
func allowed(takes string, can, prefixes []string) bool {
	has := func(right string) bool { return slices.Contains(can, right) }
	foreign := len(prefixes) > 0 && prefixes[0] != "cart:"
	takes, _, _ = strings.Cut(takes, ". ")
	switch takes {
	case "none":
		return true
	case "any user":
		return can != nil
	case "monitor":
		return has("monitor") || has("operate")
	case "operate":
		return has("operate")
	case "read, for any prefix":
		return has("read")
	case "write, for all keys":
		return has("write") && len(prefixes) == 0
	}
	for right := range strings.SplitSeq(takes, " and ") {
		if !has(right) || foreign {
			return false
		}
	}
	return true
}

func accessTable(t *testing.T) (table []taking) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "docs", "SECURITY.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(text), "| Request | Required permission |")
	for line := range strings.Lines(rest) {
		cells := strings.Split(line, "|")
		if len(cells) != 4 {
			if len(table) > 0 {
				break
			}
			continue
		}
		for _, quoted := range regexp.MustCompile("`[^`]+`").FindAllString(cells[1], -1) {
			table = append(table, taking{strings.Trim(quoted, "`"), strings.TrimSpace(cells[2])})
		}
	}
	if len(table) == 0 {
		t.Fatal("docs/SECURITY.md has no table of what requests take")
	}
	return table
}

// complete checks that the table names every route of a node, and every command.
func complete(t *testing.T, n *node.Node, table []taking) {
	t.Helper()
	has := func(request string) {
		if !slices.ContainsFunc(table, func(a taking) bool { return a.request == request }) {
			t.Errorf("docs/SECURITY.md does not say what %s takes", request)
		}
	}
	for request := range texts {
		has(request)
	}
	index := do(t, n, http.MethodGet, "/", "", nil)
	for _, path := range regexp.MustCompile(`(?m)^/\S*`).FindAllString(index.text, -1) {
		if path == "/v1/keys/KEY" {
			continue // its methods are no routes
		}
		for method := range strings.SplitSeq(do(t, n, http.MethodOptions, path, "", nil).allow, ", ") {
			if method != http.MethodHead {
				has(method + " " + path)
			}
		}
	}
}
