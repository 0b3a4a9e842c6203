package integration_test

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
	"unkai/internal/node"
	"unkai/internal/security/auth"
	"unkai/internal/security/certs"
	"unkai/internal/test/testenv"
)

// The default cost of hashing a password would dominate the time of these tests.
func init() { auth.BcryptCost = 4 }

// accessRule is a request from the table in docs/reference/ACCESS.md, with its required permission.
type accessRule struct{ request, permission string }

// Every command and route requires the permission that docs/reference/ACCESS.md lists, with every
// authentication method.
func TestPermissionsMatchDocs(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	table := readAccessTable(t)
	pair, files := generateCerts(t)
	client := &tls.Config{Certificates: []tls.Certificate{pair}, InsecureSkipVerify: true} // The test checks the client's identity, not the server's
	n := startWith(t, func(c *node.Config) {
		c.TLS = certs.Settings{Files: files, PlaintextPorts: []string{certs.PortClients, certs.PortHTTP}}
	})
	methods := maps.Clone(authMethods)
	methods["a certificate, and text"] = func(t *testing.T, n *node.Node, request string, authenticated bool) (bool, bool) {
		return tryText(t, n, request, "", client)
	}
	methods["a certificate, and HTTP"] = func(t *testing.T, n *node.Node, request string, authenticated bool) (bool, bool) {
		return tryHTTP(t, n, request, authenticated, "", client)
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
	checkTableComplete(t, n, table)
	for _, u := range []struct{ permissions, prefixes []string }{
		{nil, nil}, {[]string{"read"}, nil}, {[]string{"write"}, nil}, {[]string{"monitor"}, nil}, {[]string{"operate"}, nil}, {[]string{"backup"}, nil},
		{[]string{"read", "write"}, nil}, {[]string{"read", "write"}, []string{"cart:"}}, {[]string{"read", "write"}, []string{"stock:"}},
	} {
		if u.permissions != nil {
			change(api.UserRequest{Action: "allow", Name: "app", Permissions: u.permissions, Prefixes: u.prefixes})
		}
		for _, a := range table {
			want := isAllowed(a.permission, u.permissions, u.prefixes)
			for method, try := range methods {
				if strings.HasPrefix(method, "a certificate") && len(u.prefixes) == 0 {
					continue // TLS handshakes are slow
				}
				if got, supported := try(t, n, a.request, u.permissions != nil); supported && got != want {
					t.Errorf("%s by %s, with permissions %v and prefixes %q: allowed is %v, want %v", a.request, method, u.permissions, u.prefixes, got, want)
				}
			}
		}
	}
}

// isAllowed reports whether the table lets a user access keys with the prefix "cart:". Nil
// permissions mean an unauthenticated client.
func isAllowed(required string, permissions, prefixes []string) bool {
	has := func(permission string) bool { return slices.Contains(permissions, permission) }
	foreign := len(prefixes) > 0 && prefixes[0] != "cart:"
	required, _, _ = strings.Cut(required, ". ")
	switch required {
	case "none":
		return true
	case "any user":
		return permissions != nil
	case "monitor":
		return has("monitor") || has("operate")
	case "monitor or backup":
		return has("monitor") || has("backup") || has("operate")
	case "backup":
		return has("backup") || has("operate")
	case "operate":
		return has("operate")
	case "read, for any prefix":
		return has("read")
	case "write, for all keys":
		return has("write") && len(prefixes) == 0
	}
	for permission := range strings.SplitSeq(required, " and ") {
		if !has(permission) || foreign {
			return false
		}
	}
	return true
}

func readAccessTable(t *testing.T) (table []accessRule) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", "reference", "ACCESS.md"))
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
			table = append(table, accessRule{strings.Trim(quoted, "`"), strings.TrimSpace(cells[2])})
		}
	}
	if len(table) == 0 {
		t.Fatal("docs/reference/ACCESS.md has no permission table")
	}
	return table
}

// checkTableComplete checks that the table lists every route and command.
func checkTableComplete(t *testing.T, n *node.Node, table []accessRule) {
	t.Helper()
	has := func(request string) {
		if !slices.ContainsFunc(table, func(a accessRule) bool { return a.request == request }) {
			t.Errorf("docs/reference/ACCESS.md lists no permission for %s", request)
		}
	}
	for request := range commands {
		has(request)
	}
	index := doHTTP(t, n, http.MethodGet, "/", "", nil)
	for _, path := range regexp.MustCompile(`(?m)^/\S*`).FindAllString(index.text, -1) {
		if path == "/v1/keys/KEY" {
			continue // Its methods are not registered as routes
		}
		for method := range strings.SplitSeq(doHTTP(t, n, http.MethodOptions, path, "", nil).allow, ", ") {
			if method != http.MethodHead {
				has(method + " " + path)
			}
		}
	}
}
