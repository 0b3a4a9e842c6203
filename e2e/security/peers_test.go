package security

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

const notAdmitted = "has no peer key or certificate"

func (s *site) peerFlags(flags ...string) []string {
	return append([]string{"--peer", ":11011", "--join", s.address(0, "11011")}, flags...)
}

func (s *site) launchGateway(host int, flags ...string) *harness.Member {
	s.t.Helper()
	args := []string{"gateway", "--join", s.address(0, "11011"), harness.LongTimeoutFlag}
	return s.launch(host, append(args, flags...)...)
}

func (s *site) startGateway(host int, flags ...string) *harness.Member {
	s.t.Helper()
	m := s.launchGateway(host, flags...)
	s.expectAdmission(m, true)
	return m
}

// expectAdmission waits until a new node or gateway is either admitted or refused.
func (s *site) expectAdmission(m *harness.Member, want bool) {
	s.t.Helper()
	isAdmitted := false
	harness.Eventually(s.t, m.Name+" is admitted or refused", func() error {
		out := m.Output.String()
		isAdmitted = strings.Contains(out, serving)
		if !isAdmitted && !strings.Contains(out, notAdmitted) {
			return harness.ErrNotYet
		}
		return nil
	})
	if isAdmitted != want {
		s.t.Fatalf("%s is admitted: %v, want %v", m.Name, isAdmitted, want)
	}
}

// expectStrangersRefused starts a gateway and a node on a host, and returns the node, which keeps trying to join.
func (s *site) expectStrangersRefused(host int) *harness.Member {
	s.t.Helper()
	gateway := s.launchGateway(host, "--listen", "127.0.0.1:11212", "--http", "off")
	s.expectAdmission(gateway, false)
	node := s.launchNode(host, s.peerFlags()...)
	s.expectAdmission(node, false)
	gateway.Kill(s.t)
	return node
}

// requireLogins returns the flag with which commands log in.
func (s *site) requireLogins() string {
	s.t.Helper()
	login := s.path("ops.login")
	s.run(0, "user", "add", "ops", "--can", "read,write,operate", "--save", login)
	s.run(0, "user", "require", "--yes")
	return "--login=" + login
}

func TestClusterWithLoginsAdmitsNoStranger(t *testing.T) {
	t.Parallel()
	const gatewayHost, strangerHost = 2, 3
	s := newSite(t, 4)
	s.startNode(0, "--peer", ":11011", "--trusted-network")
	member := s.startNode(1, s.peerFlags("--trusted-network")...)
	s.run(0, "nodes", "--wait", "2")
	gateway := s.startGateway(gatewayHost)
	s.await(0, s.network.HostIP(gatewayHost), "nodes", "--json")
	s.run(0, "set", "cart:1", "apples")
	login := s.requireLogins()

	stranger := s.expectStrangersRefused(strangerHost)
	s.await(1, "unkai user admit-hosts "+s.network.HostIP(strangerHost), "status", login)
	if !s.hasFinding(0, "peer_port_open", login) {
		t.Error("the status does not report the open peer port")
	}
	s.run(0, "user", "require", "--yes", login) // A repetition must not admit the host that keeps trying
	if users := s.run(0, "user", "list", login); strings.Contains(users, s.network.HostIP(strangerHost)) {
		t.Fatalf("the stranger's host is admitted: %s", users)
	}

	gateway.StopGracefully(t)
	s.startGateway(gatewayHost)
	member.StopGracefully(t)
	s.startNode(1, s.peerFlags()...)
	s.await(gatewayHost, "apples", "get", "cart:1", login)

	s.run(0, "user", "admit-hosts", s.network.HostIP(strangerHost), login)
	stranger.AwaitLog(t, serving)
	s.run(0, "nodes", "--wait", "3", login)
	s.run(0, "user", "revoke-hosts", s.network.HostIP(strangerHost), s.network.HostIP(gatewayHost), login)
	s.await(strangerHost, "apples", "get", "cart:1", login) // It is a member now
	s.expectRefusal(gatewayHost, notAdmitted, "set", "cart:1", "pears", login)

	// A node must learn of its removal, although it is no longer a member then.
	s.run(0, "jobs", "--wait", login)
	s.run(0, "detach", s.address(strangerHost, "11011"), "--yes", "--wait", login)
	if code := stranger.AwaitExit(t); code != 0 {
		t.Errorf("the detached node exited with %d", code)
	}
}

func TestImageAdmitsNoStranger(t *testing.T) {
	t.Parallel()
	s := newSite(t, 2)
	s.launchImage(0, nil, "serve").AwaitLog(t, serving)
	s.expectStrangersRefused(1)
	local := s.launch(0, "gateway", "--join", "127.0.0.1:11011", "--listen", "127.0.0.1:11212", "--http", "off")
	local.AwaitLog(t, serving)
}

// Refused nodes that may create a cluster must recognize that one exists.
func TestRefusedNodesCreateNoSecondCluster(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	s.startNode(0, "--peer", ":11011")
	s.run(0, "set", "cart:1", "apples")
	flags := s.peerFlags("--join", s.address(1, "11011")+","+s.address(2, "11011"), "--expect", "2")
	nodes := []*harness.Member{s.launchNode(1, flags...), s.launchNode(2, flags...)}
	for _, node := range nodes {
		harness.Eventually(t, "the node has tried for longer than a bootstrap takes", func() error {
			out := node.Output.String()
			if strings.Contains(out, serving) {
				t.Fatal("the node serves")
			}
			if strings.Count(out, notAdmitted) < 2 {
				return harness.ErrNotYet
			}
			return nil
		})
	}
	s.run(0, "user", "admit-hosts", fmt.Sprintf("198.18.%d.0/24", s.network.Slot))
	s.await(2, "apples", "get", "cart:1")
}

// These are the steps of docs/SECURITY.md, "Add or rotate the peer key".
func TestKeyRotationAdmitsNoStranger(t *testing.T) {
	t.Parallel()
	const gatewayHost, strangerHost = 1, 2
	s := newSite(t, 3)
	for _, name := range []string{"old", "new"} {
		if err := os.WriteFile(s.path(name), []byte(strings.Repeat(name, 10)), 0o600); err != nil {
			t.Fatal(err)
		}
		derived := s.run(0, "gateway", "key", "--peer-key", s.path(name))
		if err := os.WriteFile(s.path(name+".gateway"), []byte(derived), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	node := s.startNode(0, "--peer", ":11011", "--peer-key", s.path("old"))
	gateway := s.startGateway(gatewayHost, "--key", s.path("old.gateway"))
	s.run(0, "set", "cart:1", "apples")
	s.await(0, s.network.HostIP(gatewayHost), "user", "admit-hosts", "--gateways")
	restartNode := func(flags ...string) {
		node.StopGracefully(t)
		node = s.startNode(0, append(flags, "--peer", ":11011")...)
		s.await(gatewayHost, "apples", "get", "cart:1")
	}
	restartGateway := func(flags ...string) {
		gateway.StopGracefully(t)
		gateway = s.startGateway(gatewayHost, flags...)
	}
	restartNode("--peer-key", s.path("old"), "--tls-optional", "peer")
	restartGateway()
	restartNode("--peer-key", s.path("new"), "--tls-optional", "peer")
	s.expectStrangersRefused(strangerHost).Kill(t)
	s.startGateway(strangerHost, "--key", s.path("new.gateway"))
	restartGateway("--key", s.path("new.gateway"))
	restartNode("--peer-key", s.path("new"))
	if s.hasFinding(0, "peer_port_open") {
		t.Error("the status still reports an open peer port")
	}
}
