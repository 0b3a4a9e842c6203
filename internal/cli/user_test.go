package cli

import (
	"bufio"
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
	"unkai/internal/cli/command"
	"unkai/internal/connect/adminclient"
	"unkai/internal/connect/netclient"
	"unkai/internal/node"
	"unkai/internal/security/auth"
)

// At the default cost, a login under the race detector can outlast a request's timeout on a busy
// machine.
func init() { auth.BcryptCost = 4 }

// An operator adds users, requires authentication, loses the password, and recovers with the login
// file in the data directory.
func TestUserCommandsOnRealNode(t *testing.T) {
	dataDir := filepath.Join(t.TempDir(), "data")
	n := startNode(t, func(cfg *node.Config) { cfg.DataDir = dataDir })
	login := filepath.Join(t.TempDir(), "login")
	run := func(want int, env map[string]string, args ...string) (out, stderr string) {
		t.Helper()
		s := newTestApp()
		s.env = env
		return s.mustRun(t, want, append(args, httpFlag(n))...)
	}
	_, output := run(exitConflict, nil, "user", "require", "--yes")
	checkContains(t, "require without an operator", output, "operate permission")
	ops, output := run(exitOK, nil, "user", "add", "ops", "--can", "operate,read")
	checkContains(t, "add", output, "still have all permissions", "unkai user require")
	if name, password, _ := strings.Cut(strings.TrimSpace(ops), ":"); name != "ops" || len(password) < 20 {
		t.Errorf("add prints %q", ops)
	}
	if err := os.WriteFile(login, []byte("\xef\xbb\xbf"+strings.TrimSpace(ops)+"\r\n"), 0o600); err != nil { // With a BOM and CRLF, as some editors save it
		t.Fatal(err)
	}
	run(exitOK, nil, "user", "add", "app", "--prefix", "cart:,stock:")
	out, _ := run(exitOK, nil, "user", "list")
	checkContains(t, "list", out, "cart: stock:", "(anonymous)")
	run(exitOK, nil, "user", "require", "--yes")
	_, output = run(exitFailed, nil, "nodes")
	checkContains(t, "without a name", output, "--login")
	run(exitOK, nil, "nodes", "--login", login)
	out, _ = run(exitOK, map[string]string{"UNKAI_LOGIN": login}, "user", "allow", "app", "--can", "read")
	if strings.Contains(out, "(anonymous)") {
		t.Errorf("anonymous clients are still accepted:\n%s", out)
	}
	_, output = run(exitConflict, nil, "user", "remove", "ops", "--login", login)
	checkContains(t, "remove the last operator", output, "operate permission")
	run(exitOK, nil, "user", "passwd", "ops", "--login", filepath.Join(dataDir, "login"))
	run(exitFailed, nil, "nodes", "--login", login)
	if _, output = run(exitUsage, nil, "nodes", "--login", dataDir); !strings.Contains(output, "login: ") {
		t.Errorf("a directory as a login: %s", output)
	}
}

// userNode is a node for tests of users and logins.
type userNode struct {
	*node.Node
	t   *testing.T
	env map[string]string
}

func startUserNode(t *testing.T) *userNode {
	return &userNode{Node: startNode(t), t: t}
}

func (n *userNode) runUser(want int, args ...string) *testApp {
	n.t.Helper()
	s := newTestApp()
	s.env = n.env
	s.mustRun(n.t, want, append([]string{"user"}, append(args, httpFlag(n.Node))...)...)
	return s
}

func (n *userNode) wantGrant(name, want string) {
	n.t.Helper()
	all, _, err := adminclient.Users.Get(n.t.Context(), clientOf(n.Node))
	if err != nil {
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

func TestChangeOfConnectedUserNeedsConfirmation(t *testing.T) {
	n := startUserNode(t)
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("word\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.runUser(exitOK, "add", "app", "--password-file", password)
	sendMemcached(t, n.ClientAddr().String(), "set login 0 0 8\r\napp word", "STORED")
	for _, command := range []string{"passwd", "remove"} {
		_, text := newTestApp().mustRun(t, exitUsage, "user", command, "app", httpFlag(n.Node))
		checkContains(t, command, text, "app has ", "at node 127.0.0.1", "--yes")
	}
	n.runUser(exitOK, "remove", "app", "--yes")
}

func TestLoginIsNeverStored(t *testing.T) {
	n := startUserNode(t)
	at := n.ClientAddr().String()
	sendMemcached(t, at, "set login 0 0 4\r\nmine", "STORED")
	run := func(login string, want int, message string) {
		t.Helper()
		s := newTestApp()
		s.in = `{"key":"k","value":"v"}`
		if code := s.run("import", "json", "-", "--endpoint", at, "--login", writeTempFile(t, login)); code != want {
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
	n.runUser(exitOK, "add", "app", "--password-file", writeTempFile(t, "secret"))
	logIn := func() error {
		c, err := net.Dial("tcp", n.ClientAddr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		return netclient.LoginByText(c, "app", "secret")
	}
	if err := logIn(); err != nil {
		t.Fatal(err)
	}
	n.runUser(exitOK, "remove", "app", "--yes")
	if logIn() == nil {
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
		req  api.UserRequest
		want string
	}{
		{api.UserRequest{Permissions: []string{"write"}}, "[write] [a: b:]"},
		{api.UserRequest{Prefixes: []string{"c:"}}, "[write] [c:]"},
	} {
		step.req.Action, step.req.Name = "allow", "app"
		if _, _, err := adminclient.ChangeUser.Post(t.Context(), clientOf(n.Node), step.req); err != nil {
			t.Fatal(err)
		}
		n.wantGrant("app", step.want)
	}
	n.runUser(exitOK, "allow", "app", "--all-keys")
	n.wantGrant("app", "[write] []")
}

func TestRemovedUserGainsNothingOverHTTP(t *testing.T) {
	n := startUserNode(t)
	n.runUser(exitOK, "add", "app", "--can", "read", "--password-file", writeTempFile(t, "secret"))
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
		n.runUser(exitUsage, "add", "app", "--password-file", writeTempFile(t, content))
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
	n.runUser(exitConflict, "add", "ops", "--can", "operate", "--save", writeTempFile(t, "ops:wrong"))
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
	client := adminclient.Client{}.WithLogin(&adminclient.Login{Name: auth.LocalUsername, Password: "secret"})
	if r, err := client.At(own.URL).CheckLogin(t.Context()); err != nil || r.Status != http.StatusTemporaryRedirect {
		t.Errorf("own node: %d, %v", r.Status, err)
	}
	if _, err := client.At(other.URL).CheckLogin(t.Context()); err == nil ||
		!strings.Contains(err.Error(), "only at its own node") {
		t.Errorf("other node: %v", err)
	}
	if _, err := (&command.Options{Client: client}).MemcachedAccess("endpoint", []string{own.Listener.Addr().String(), other.Listener.Addr().String()}); !command.IsUsageError(err) || !strings.Contains(err.Error(), "only at its own node") {
		t.Error("a node's login was accepted for two endpoints")
	}
	client = client.WithLogin(&adminclient.Login{Name: "ops", Password: "secret"})
	for _, address := range []string{"https://" + own.Listener.Addr().String(), other.URL} {
		if _, err := client.At(address).CheckLogin(t.Context()); err == nil {
			t.Errorf("%s was used without TLS", address)
		}
	}
	if n := requests.Load(); n != 0 {
		t.Errorf("the other server received %d requests", n)
	}
}
