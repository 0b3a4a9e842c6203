package network

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
)

// unkai verify confirms the guarantees of always-writable keys after several network partitions
// with writes on both sides.
func TestVerifyNamespaceAcrossPartitions(t *testing.T) {
	harness.RequireFullTier(t)
	p := &netnsCluster{Cluster: &harness.Cluster{T: t}, network: netns.New(t, numHosts)}
	p.network.StartNodes(p.Cluster)
	var httpAddrs []string
	for _, m := range p.Members {
		httpAddrs = append(httpAddrs, m.HTTPAddr)
	}
	p.ChangeCluster(p.Members[0], "namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes")
	verify := exec.CommandContext(t.Context(), harness.BinaryPath(t), "verify", "--namespace", "cart:", "--duration", "10m",
		"--http", strings.Join(httpAddrs, ","), "--endpoints", strings.Join(p.Endpoints(), ","))
	var out strings.Builder
	verify.Stdout, verify.Stderr = &out, &out
	if err := verify.Start(); err != nil {
		t.Fatal(err)
	}
	partitions := [][]netns.Link{
		netns.LinksBetween([]int{0}, []int{1, 2, 3, 4}), netns.LinksBetween([]int{0, 1}, []int{2, 3, 4}), netns.LinksBetween([]int{2}, []int{0, 1, 3, 4}),
	}
	for round := 0; round < len(partitions) || p.countSiblingReads() == 0; round++ {
		if round == 20 {
			t.Fatal("no read returned siblings")
		}
		p.network.SetPartition(t, partitions[round%len(partitions)]...)
		harness.Pause(4 * time.Second)
		p.network.SetPartition(t)
		harness.Pause(time.Second)
	}
	if err := verify.Process.Signal(os.Interrupt); err != nil { // SIGINT makes it check the history so far
		t.Error(err)
	}
	if err := verify.Wait(); err != nil || !strings.Contains(out.String(), "passed: no write was lost") {
		t.Errorf("%v: %s", err, out.String())
	}
}

// countSiblingReads returns how many reads found siblings. It uses /metrics, which a node serves
// even while it closes client connections during a partition.
func (p *netnsCluster) countSiblingReads() (reads float64) {
	for _, m := range p.Members {
		_, body := m.HTTPGet(p.T, "/metrics")
		_, rest, _ := strings.Cut(body, `unkai_namespace_conflicts_total{namespace="cart:"} `)
		text, _, _ := strings.Cut(rest, "\n")
		n, err := strconv.ParseFloat(text, 64)
		if err != nil {
			p.T.Fatalf("%s: %v", m.HTTPAddr, err)
		}
		reads += n
	}
	return reads
}
