package security

import (
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

// launchImage runs the binary on a host with the variables of packaging/Containerfile.
func (s *site) launchImage(host int, variables []string, args ...string) *harness.Member {
	s.t.Helper()
	text, err := os.ReadFile(harness.RepoPath("packaging/Containerfile"))
	if err != nil {
		s.t.Fatal(err)
	}
	ofImage := regexp.MustCompile(`UNKAI_\w+=\S+`).FindAllString(string(text), -1)
	volume := "UNKAI_DATA=" + s.path(s.network.HostName(host))
	command := slices.Concat([]string{"env"}, ofImage, variables, []string{volume, harness.BinaryPath(s.t)}, args)
	return s.launchCommand(host, command...)
}

// exchange sends requests from the test's host, and returns the replies up to the end of the connection.
func exchange(t *testing.T, address, requests string) string {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(conn, requests); err != nil {
		t.Fatal(err)
	}
	replies, err := io.ReadAll(conn)
	if err != nil {
		t.Fatalf("%q: %q, %v", requests, replies, err)
	}
	return string(replies)
}

// get sends an HTTP request from the test's host. hostName replaces the Host header, unless it is empty.
func get(t *testing.T, url, hostName string) (status int, body string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Host = hostName
	if password, ok := req.URL.User.Password(); ok {
		req.SetBasicAuth(req.URL.User.Username(), password)
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

// readAnonymously reads cart:1 from the test's host, and returns the response of each protocol.
func (s *site) readAnonymously(host int) map[string]string {
	s.t.Helper()
	_, body := get(s.t, "http://"+s.address(host, "11080")+"/v1/keys/cart:1", "")
	return map[string]string{
		"HTTP":      body,
		"Redis":     exchange(s.t, s.address(host, "6379"), "GET cart:1\r\nQUIT\r\n"),
		"memcached": exchange(s.t, s.address(host, "11211"), "mn\r\nget cart:1\r\nquit\r\n"),
	}
}

func (s *site) expectAnonymousReads(host int, want string) {
	s.t.Helper()
	for protocol, got := range s.readAnonymously(host) {
		if !strings.Contains(got, want) || strings.Contains(got, "apples") != (want == "apples") {
			s.t.Fatalf("%s on host %d: got %q, want %q", protocol, host, got, want)
		}
	}
}

func TestImageServesOtherHostsOnlyWithLogin(t *testing.T) {
	t.Parallel()
	s := newSite(t, 2)
	node := s.launchImage(0, []string{"UNKAI_REDIS=:6379"}, "serve")
	node.AwaitLog(t, serving)
	s.run(0, "set", "cart:1", "apples")
	s.run(0, "health", "--metrics", ":11090")

	s.expectAnonymousReads(0, "--trusted-network")
	write := exchange(t, node.Addr, "set cart:1 0 0 5\r\npears\r\nquit\r\n")
	if !strings.HasPrefix(write, "CLIENT_ERROR") || !strings.Contains(write, "--trusted-network") {
		t.Errorf("set: got %q", write)
	}
	s.expectRefusal(1, "--trusted-network", "user", "add", "stranger", "--http", node.HTTPAddr)

	s.run(0, "user", "add", "app", "--save", s.path("app.login"))
	if got := s.run(1, "get", "cart:1", "--http", node.HTTPAddr, "--login", s.path("app.login")); got != "apples" {
		t.Errorf("with a login: got %q", got)
	}
	s.expectAnonymousReads(0, "--trusted-network")

	node.StopGracefully(t)
	s.launchImage(0, []string{"UNKAI_REDIS=:6379", "UNKAI_TRUSTED_NETWORK=true"}, "serve").AwaitLog(t, serving)
	s.expectAnonymousReads(0, "apples")
}

func TestGatewayServesOtherHostsOnlyWithLogin(t *testing.T) {
	t.Parallel()
	s := newSite(t, 2)
	s.launchImage(0, []string{"UNKAI_TRUSTED_NETWORK=true"}, "serve").AwaitLog(t, serving)
	s.run(0, "set", "cart:1", "apples")
	variables := []string{"UNKAI_REDIS=:6379", "UNKAI_JOIN=" + s.address(0, "11011")}
	gateway := s.launchImage(1, variables, "gateway")
	gateway.AwaitLog(t, serving)
	s.await(1, "apples", "get", "cart:1")
	s.expectAnonymousReads(1, "--trusted-network")

	gateway.StopGracefully(t)
	s.launchImage(1, append(variables, "UNKAI_TRUSTED_NETWORK=true"), "gateway").AwaitLog(t, serving)
	s.await(1, "apples", "get", "cart:1")
	s.expectAnonymousReads(1, "apples")
}

// After DNS rebinding, a browser in the trusted network sends a web page's host name.
func TestTrustedNetworkServesNoKeysUnderUnknownHostName(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	node := s.startNode(0, "--http", ":11080", "--trusted-network", "--advertise-peer", "db1.example:11011")
	s.run(0, "set", "cart:1", "apples")
	for _, path := range []string{"/v1/keys/cart:1", "/v1/keys", "/v1/users?password_hashes=1", "/v1/hot"} {
		url := "http://" + node.HTTPAddr + path
		status, body := get(t, url, "page.example")
		if status == http.StatusOK || !strings.Contains(body, "--http-hosts") {
			t.Errorf("%s: got %d, %s", path, status, body)
		}
		if status, body := get(t, url, "db1.example"); status != http.StatusOK {
			t.Errorf("%s with the node's name: got %d, %s", path, status, body)
		}
	}
	keyAs := func(login string) int {
		status, _ := get(t, "http://"+login+"@"+node.HTTPAddr+"/v1/keys/cart:1", "alias.example")
		return status
	}
	if keyAs("page:guess") == http.StatusOK {
		t.Error("a cluster without users has accepted a guessed login")
	}
	s.run(0, "user", "add", "app", "--password-file", harness.WriteTempConfig(t, "password", "correct-horse"))
	if guessed, valid := keyAs("app:guess"), keyAs("app:correct-horse"); guessed == valid || valid != http.StatusOK {
		t.Errorf("got %d for a guessed login, and %d for a valid one", guessed, valid)
	}
	if status, body := get(t, "http://"+node.HTTPAddr+"/metrics", "alias.example"); status != http.StatusOK {
		t.Errorf("/metrics: got %d, %s", status, body)
	}
}
