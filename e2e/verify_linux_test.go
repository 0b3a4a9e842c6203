package e2e

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"
)

// unkai verify finds always writable keys as promised after the network was cut in several ways,
// and carts have been changed on both sides.
func TestVerifyNamespaceAcrossCuts(t *testing.T) {
	long(t)
	p := &partitioned{cluster: &cluster{t: t}, network: newNetwork(t, hosts)}
	var http, clients []string
	for i := range hosts {
		at := p.network.address(i)
		m := &member{dir: t.TempDir() + "/data", peer: at + ":21011", inside: p.network.inside(i)}
		m.process = &process{addr: at + ":21211", http: at + ":21080"}
		p.members = append(p.members, m)
		p.run(i, p.members[0].peer)
		http, clients = append(http, m.http), append(clients, m.addr)
	}
	p.settled(hosts)
	p.does(p.members[0], "namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes")
	verify := exec.CommandContext(t.Context(), built(t), "verify", "--namespace", "cart:", "--duration", "10m",
		"--http", strings.Join(http, ","), "--endpoints", strings.Join(clients, ","))
	var out strings.Builder
	verify.Stdout, verify.Stderr = &out, &out
	if err := verify.Start(); err != nil {
		t.Fatal(err)
	}
	cuts := [][]link{
		between([]int{0}, []int{1, 2, 3, 4}), between([]int{0, 1}, []int{2, 3, 4}), between([]int{2}, []int{0, 1, 3, 4}),
	}
	for round := 0; round < len(cuts) || p.metSeveral() == 0; round++ {
		if round == 20 {
			t.Fatal("no cart ever had several values")
		}
		p.network.cut(t, cuts[round%len(cuts)]...)
		pause(4 * time.Second)
		p.network.cut(t)
		pause(time.Second)
	}
	if err := verify.Process.Signal(os.Interrupt); err != nil { // it judges what there is
		t.Error(err)
	}
	if err := verify.Wait(); err != nil || !strings.Contains(out.String(), "passed: no write was lost") {
		t.Errorf("%v: %s", err, out.String())
	}
}

// metSeveral is how many reads have met several values. Nodes that miss others close clients'
// connections, but tell that.
func (p *partitioned) metSeveral() (reads float64) {
	for _, m := range p.members {
		_, body := m.fetch(p.t, "/metrics")
		_, rest, _ := strings.Cut(body, `unkai_namespace_conflicts_total{namespace="cart:"} `)
		text, _, _ := strings.Cut(rest, "\n")
		n, err := strconv.ParseFloat(text, 64)
		if err != nil {
			p.t.Fatalf("%s: %v", m.http, err)
		}
		reads += n
	}
	return reads
}
