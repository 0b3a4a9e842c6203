package security

import (
	"errors"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

func TestFilesOfInitCloseClusterThatRanAlone(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	alone := s.startNode(0)
	s.run(0, "set", "cart:1", "apples")
	alone.StopGracefully(t)

	hosts := []string{s.network.HostIP(0), s.network.HostIP(1), s.network.HostIP(2)}
	s.run(0, "init", s.path("cluster"), "--nodes", strings.Join(hosts, ","))
	var nodes []*harness.Member
	for i, host := range hosts {
		nodes = append(nodes, s.launchNode(i, "--config", s.path("cluster/"+host+"/node.toml")))
	}
	for i, m := range nodes { // The first node serves once the others have responded
		m.AwaitLog(t, serving)
		harness.Eventually(t, "an anonymous client is refused", func() error {
			out, err := s.try(i, "get", "cart:1", "--tls-ca", s.path("cluster/ca.crt"))
			if err == nil || strings.Contains(out, "apples") {
				t.Fatalf("node %d has served an anonymous client: %s", i, out)
			}
			if !strings.Contains(out, "authentication required") {
				return errors.New(out)
			}
			return nil
		})
	}
	asAdmin := "--config=" + s.path("cluster/operator.toml")
	s.await(0, "apples", "get", "cart:1", asAdmin)
	s.expectRefusal(0, "--initial-users", "user", "open", asAdmin)
	if users := s.run(0, "user", "list", asAdmin); strings.Contains(users, "anonymous") {
		t.Errorf("the cluster is open: %s", users)
	}
}

// The node with the setting is not the one that has created the cluster.
func TestNodeWithInitialUsersClosesClusterThatItJoins(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	s.run(0, "init", s.path("cluster"), "--nodes", "db1")
	s.startNode(0)
	s.run(0, "set", "cart:1", "apples")
	s.launch(0, "serve", "--data", s.path("second"), "--join", "127.0.0.1:11011", "--peer", "127.0.0.1:11012",
		"--listen", "127.0.0.1:11212", "--http", "127.0.0.1:11081",
		"--initial-users", s.path("cluster/db1/initial-users")).AwaitLog(t, serving)
	s.expectRefusal(0, "authentication required", "get", "cart:1", "--http", "127.0.0.1:11081")

	login := "--login=" + s.path("cluster/admin.login")
	s.await(0, "admin", "user", "list", login)
	s.expectRefusal(0, "authentication required", "get", "cart:1")
	s.expectRefusal(0, "--initial-users", "user", "open", login)
}
