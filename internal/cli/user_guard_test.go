package cli

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"unkai/internal/api"
	"unkai/internal/auth"
	"unkai/internal/node"
)

// userNode is a node for tests of users and logins.
type userNode struct {
	*node.Node
	t   *testing.T
	env map[string]string
}

func startUserNode(t *testing.T) *userNode {
	cost := auth.BcryptCost
	auth.BcryptCost = 4
	t.Cleanup(func() { auth.BcryptCost = cost })
	return &userNode{Node: startNode(t), t: t}
}

func (n *userNode) runUser(want int, args ...string) *testApp {
	n.t.Helper()
	s := newTestApp()
	s.env = n.env
	if code := s.run(append([]string{"user"}, append(args, "--http", n.HTTPAddr().String())...)...); code != want {
		n.t.Fatalf("user %q: exit code %d, want %d\n%s%s", args, code, want, s.out.String(), s.err.String())
	}
	return s
}

func (n *userNode) wantGrant(name, want string) {
	n.t.Helper()
	var all api.Users
	if _, err := page(n.t.Context(), n.HTTPAddr().String(), usersPath, &all); err != nil {
		n.t.Fatal(err)
	}
	got := "no such user"
	for _, u := range all.Users {
		if u.Name == name {
			got = fmt.Sprint(u.Permissions, u.Prefixes)
		}
	}
	if got != want {
		n.t.Errorf("%s has %s, want %s", name, got, want)
	}
}

func tempFileWith(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestLoginIsNeverStored(t *testing.T) {
	n := startUserNode(t)
	at := n.ClientAddr().String()
	sendMemcached(t, at, "set login 0 0 4\r\nmine", "STORED")
	run := func(login string, want int, message string) {
		t.Helper()
		s := newTestApp()
		s.in = `{"key":"k","value":"v"}`
		if code := s.run("import", "json", "-", "--endpoint", at, "--login", tempFileWith(t, login)); code != want {
			t.Errorf("exit code %d, want %d: %s", code, want, s.err.String())
		}
		checkContains(t, "stderr", s.err.String(), message)
		if got := sendMemcached(t, at, "get login", "END"); got != "VALUE login 0 4\r\nmine\r\nEND\r\n" {
			t.Errorf("the key login holds %q", got)
		}
	}
	run("ops:secret", exitOK, "has no users")
	app := n.runUser(exitOK, "add", "app", "--can", "read,write").out.String()
	run("ops:secret", exitFailed, "authentication failed")
	run(app, exitOK, "")
}

// Earlier releases close the connection when text follows SASL. The fallback must not be a valid set.
func TestTextLoginFallbackCannotBeStored(t *testing.T) {
	n := startUserNode(t)
	n.runUser(exitOK, "add", "app", "--password-file", tempFileWith(t, "secret"))
	dial := func() (net.Conn, error) { return net.Dial("tcp", n.ClientAddr().String()) }
	c, err := dialWith(dial, (&login{name: "app", password: "secret"}).authenticateByText)
	if err != nil {
		t.Fatal(err)
	}
	_ = c.Close()
	n.runUser(exitOK, "remove", "app")
	if _, err := dialWith(dial, (&login{name: "app", password: "secret"}).authenticateByText); err == nil {
		t.Error("the login of a removed user succeeded")
	}
	if got := sendMemcached(t, n.ClientAddr().String(), "get login", "END"); got != "END\r\n" {
		t.Errorf("the key login holds %q", got)
	}
}

func TestAllowChangesOnlyWhatIsNamed(t *testing.T) {
	n := startUserNode(t)
	n.runUser(exitOK, "add", "app", "--can", "read,write", "--prefix", "cart:")
	n.env = map[string]string{"UNKAI_PREFIX": "gateway:", "UNKAI_ALL_KEYS": "true"}
	n.runUser(exitOK, "allow", "app", "--can", "read")
	n.wantGrant("app", "[read] [cart:]")
	n.env = nil
	n.runUser(exitOK, "allow", "app", "--prefix", "a:,b:")
	n.runUser(exitUsage, "allow", "app")
	n.runUser(exitUsage, "allow", "app", "--prefix", "")
	n.wantGrant("app", "[read] [a: b:]")
	n.runUser(exitUsage, "add", "other", "--prefix", " ,")
	n.wantGrant("other", "no such user")
	for _, step := range []struct {
		wish api.UserRequest
		want string
	}{
		{api.UserRequest{Permissions: []string{"write"}}, "[write] [a: b:]"},
		{api.UserRequest{Prefixes: []string{"c:"}}, "[write] [c:]"},
	} {
		step.wish.Action, step.wish.Name = "allow", "app"
		if _, err := post(t.Context(), n.HTTPAddr().String(), usersPath, step.wish, new(api.Users)); err != nil {
			t.Fatal(err)
		}
		n.wantGrant("app", step.want)
	}
	n.runUser(exitOK, "allow", "app", "--all-keys")
	n.wantGrant("app", "[write] []")
}

func TestRemovedUserGainsNothingOverHTTP(t *testing.T) {
	n := startUserNode(t)
	n.runUser(exitOK, "add", "app", "--can", "read", "--password-file", tempFileWith(t, "secret"))
	c, err := net.Dial("tcp", n.HTTPAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	r := bufio.NewReader(c)
	for _, want := range []int{http.StatusForbidden, http.StatusUnauthorized} {
		if _, err := fmt.Fprintf(c, "GET /v1/users HTTP/1.1\r\nHost: %s\r\nAuthorization: Bearer app:secret\r\n\r\n", n.HTTPAddr()); err != nil {
			t.Fatal(err)
		}
		resp, err := http.ReadResponse(r, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode != want {
			t.Fatalf("status %d, want %d: %v", resp.StatusCode, want, err)
		}
		_ = resp.Body.Close()
		if want == http.StatusForbidden {
			n.runUser(exitOK, "remove", "app")
		}
	}
}

func TestRequireWarnsAboutOpenPeerPort(t *testing.T) {
	n := startUserNode(t)
	n.runUser(exitOK, "add", "ops", "--can", "operate")
	checkContains(t, "stderr", n.runUser(exitOK, "require", "--yes").err.String(), "--peer-key")
}

func TestBlankPasswordFileIsRejected(t *testing.T) {
	n := startUserNode(t)
	for _, content := range []string{"", "\r\nsecret\r\n", "\nsecret", "\rsecret", " \t\n", "\ufeff\r\n", "s\x00e\x00"} {
		n.runUser(exitUsage, "add", "app", "--password-file", tempFileWith(t, content))
	}
	n.wantGrant("app", "no such user")
}

func TestSaveIsSafeToRepeat(t *testing.T) {
	n := startUserNode(t)
	dir := t.TempDir()
	path := filepath.Join(dir, "ops.login")
	for range 2 {
		n.runUser(exitOK, "add", "ops", "--can", "operate", "--save", path)
		n.runUser(exitOK, "list", "--login", path)
	}
	n.runUser(exitConflict, "add", "ops", "--can", "read", "--save", path)
	n.runUser(exitConflict, "add", "ops", "--can", "operate", "--save", tempFileWith(t, "ops:wrong"))
	n.runUser(exitConflict, "add", "ops", "--can", "operate", "--save", filepath.Join(dir, "second.login"))
	n.runUser(exitUsage, "add", "app", "--save", path)
	n.runUser(exitOK, "passwd", "ops", "--login", path, "--save", path)
	n.runUser(exitOK, "list", "--login", path)
	if files, err := os.ReadDir(dir); err != nil || len(files) != 1 {
		t.Errorf("files: %v, %v", files, err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("login file: %v, %v", info, err)
	}
}

func TestLoginIsNotSentToOtherServers(t *testing.T) {
	var requests atomic.Int64
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	defer other.Close()
	own := httptest.NewServer(http.RedirectHandler(other.URL, http.StatusTemporaryRedirect))
	defer own.Close()
	ctx := context.WithValue(t.Context(), loginKey{}, &login{name: auth.LocalUsername, password: "secret"})
	if r, err := fetch(ctx, http.MethodGet, own.URL, "/", nil); err != nil || r.status != http.StatusTemporaryRedirect {
		t.Errorf("own node: %d, %v", r.status, err)
	}
	if _, err := fetch(ctx, http.MethodGet, other.URL, "/", nil); err == nil || !strings.Contains(err.Error(), "only at its own node") {
		t.Errorf("other node: %v", err)
	}
	if _, err := memcachedLogin(ctx, []string{own.URL, other.URL}); err == nil {
		t.Error("a node's login was accepted for two endpoints")
	}
	ctx = context.WithValue(t.Context(), loginKey{}, &login{name: "ops", password: "secret"})
	for _, address := range []string{"https://" + own.Listener.Addr().String(), other.URL} {
		if _, err := fetch(ctx, http.MethodGet, address, "/", nil); err == nil {
			t.Errorf("%s was used without TLS", address)
		}
	}
	if n := requests.Load(); n != 0 {
		t.Errorf("the other server received %d requests", n)
	}
}
