package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"unkai/internal/cli/provision"
	"unkai/internal/node"
)

func initCluster(t *testing.T) (dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "cluster")
	runExpecting(t, exitOK, "init", dir, "--nodes=db1,db2,db3", "--gateways=app1", "--flush-prefix=cache:")
	return dir
}

func TestCheckAcceptsFoldersOfInit(t *testing.T) {
	dir := initCluster(t)
	data := filepath.Join(dir, "data")
	output := runExpecting(t, exitOK, "serve", "--check", "--config", filepath.Join(dir, "db1", "node.toml"), "--data", data)
	checkContains(t, "the output", output, "the settings are valid", "unkai-node, localhost, db1")
	output = runExpecting(t, exitOK, "gateway", "--check", "--config", filepath.Join(dir, "app1", "gateway.toml"))
	checkContains(t, "the output", output, "the settings are valid", "gateway.unkai-node")
	if _, err := os.Stat(data); err == nil {
		t.Error("the check created the data directory")
	}
}

func TestCheckWorksBesideRunningNode(t *testing.T) {
	var data string
	n := startNode(t, func(c *node.Config) { data = c.DataDir })
	args := []string{"serve", "--check", "--data", data, "--listen", n.ClientAddr().String(), httpFlag(n)}
	checkContains(t, "the output", runExpecting(t, exitOK, append(args, "--store=memory")...), "WARNING --store memory")
	checkContains(t, "the error", runExpecting(t, exitUsage, args...), "belongs to a node with --store memory")
}

func TestCheckFindsProblems(t *testing.T) {
	dir, other, expired := initCluster(t), initCluster(t), t.TempDir()
	old := provision.Request{Dir: expired, Nodes: []string{"db1"}, Gateways: []string{"app1"}, Now: time.Now().AddDate(-2, 0, 0)}
	if _, err := provision.Run(old); err != nil {
		t.Fatal(err)
	}
	gateway := filepath.Join(dir, "app1", "gateway")
	serve := func(dir string, args ...string) []string {
		return append([]string{"serve", "--data", t.TempDir(), "--config", filepath.Join(dir, "db1", "node.toml")}, args...)
	}
	for _, c := range []struct {
		args []string
		want string
	}{
		{serve(dir, "--tls-key", filepath.Join(dir, "db2", "node.key")), "does not match"},
		{serve(dir, "--tls-ca", filepath.Join(other, "ca.crt")), "would reject"},
		{serve(dir, "--peer-key", filepath.Join(dir, "missing")), "read the peer key"},
		{serve(dir, "--initial-users", filepath.Join(dir, "admin.login")), "must be NAME:PERMISSIONS"},
		{serve(dir, "--advertise-peer", ":11011"), "advertise-peer"},
		{serve(dir, "--cache", "1GiB"), "more memory"},
		{serve(dir, "--tls-cert", gateway+".crt", "--tls-key", gateway+".key"), "which is a gateway"},
		{serve(dir, "--redis", "127.0.0.1:11211"), "conflicts with --listen"},
		{serve(dir, "--http", ":99999"), "cannot listen"},
		{serve(expired), "expired"},
		{[]string{"serve", "--config", writeTempFile(t, "lisen = \":1\"")}, "did you mean"},
		{[]string{"gateway", "--config", filepath.Join(expired, "app1", "gateway.toml")}, "expired"},
		{[]string{"gateway"}, "join"},
	} {
		app := newTestApp()
		app.memoryLimit = 512 << 20
		app.env = map[string]string{"GOMEMLIMIT": "off"} // Keeps the limit of the test's process
		stdout, stderr := app.mustRun(t, exitUsage, append(c.args, "--check", "--json")...)
		checkContains(t, "the error", stderr, c.want)
		var report struct {
			Valid  bool
			Errors []string
		}
		if err := json.Unmarshal([]byte(stdout), &report); err != nil || report.Valid || len(report.Errors) == 0 {
			t.Errorf("%q printed %s (%v)", c.args, stdout, err)
		}
	}
}

func TestCheckReportsLikelyMistakes(t *testing.T) {
	check := func(env map[string]string, args ...string) string {
		app := newTestApp()
		app.env = env
		app.run(append([]string{"serve", "--check", "--data", t.TempDir()}, args...)...)
		return app.out.String() + app.err.String()
	}
	checkContains(t, "the output", check(nil, "--cache", "1000GiB"), "more memory")
	checkContains(t, "the output", check(nil, "--advertise-peer", "db1..invalid:11011"), "does not resolve")
	checkContains(t, "the output", check(map[string]string{"UNKAI_PEERKEY": "key"}), "UNKAI_PEERKEY", "UNKAI_PEER_KEY")
	unrelated := map[string]string{"UNKAI_VERSION": "1", "UNKAI_PEER_PORT": "tcp://10.0.0.1:11011", "UNKAI_YES": "true"}
	if output := check(unrelated); strings.Contains(output, "variable") {
		t.Errorf("the check warns of unrelated variables:\n%s", output)
	}
}

func TestInitWarnsAboutHosts(t *testing.T) {
	dir := t.TempDir()
	initNodes := func(nodes string) string {
		stdout, stderr := newTestApp().mustRun(t, exitOK, "init", dir, "--nodes", nodes)
		return strings.Join(strings.Fields(stdout+stderr), " ")
	}
	checkContains(t, "the output", initNodes("db1,db_2,db3"), "reject the underscore in db_2")
	checkContains(t, "the output", initNodes("db1,db2,db3"), "still have the node db_2", "--remove db_2")
	if output := initNodes("db4"); strings.Contains(output, "earlier run") {
		t.Errorf("adding a node causes a warning: %s", output)
	}
}
