package cluster

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
)

// Three hosts with the same configuration file bootstrap one cluster.
func TestBootstrapFromSharedConfig(t *testing.T) {
	t.Parallel()
	n := netns.New(t, 3)
	var join []string
	for i := range 3 {
		join = append(join, fmt.Sprintf("%q", n.HostIP(i)+":11011"))
	}
	file := filepath.Join(t.TempDir(), "unkai.toml")
	text := fmt.Sprintf("listen = \":11211\"\npeer = \":11011\"\nhttp = \":11080\"\ncache = \"16MiB\"\njoin = [%s]\nexpect = 3\n", strings.Join(join, ", "))
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	var nodes []*harness.Process
	for i := range 3 {
		command := append(n.ExecPrefix(i), harness.BinaryPath(t), "serve", "--config", file, "--data", filepath.Join(t.TempDir(), "data"), harness.LongTimeoutFlag)
		p := harness.StartProcess(t, fmt.Sprint("node ", i+1), command[0], command[1:]...)
		p.Addr = n.HostIP(i) + ":11211"
		nodes = append(nodes, p)
	}
	// "nodes --wait" returns once the cluster has formed. The node learns slightly later that all
	// its peers are serving.
	harness.Eventually(t, "three nodes form a cluster that tolerates one failure", func() error {
		out, err := exec.CommandContext(t.Context(), harness.BinaryPath(t), "nodes", "--wait", "3", "--json", "--http", n.HostIP(0)+":11080").Output()
		if err != nil {
			return err
		}
		var l harness.NodeList
		if err := json.Unmarshal(out, &l); err != nil {
			return err
		}
		if len(l.Nodes) != 3 || l.FaultTolerance != 1 {
			return fmt.Errorf("%s", out)
		}
		return nil
	})
	for i, p := range nodes {
		if got, err := harness.Connect(t, p).TryRequest(fmt.Sprintf("set k%d 0 0 1\r\n1\r\n", i)); err != nil || got != "STORED" {
			t.Errorf("%s: %s, %v", p.Name, got, err)
		}
	}
}
