package e2e

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"unkai/internal/test/testenv"
)

// network is a set of hosts connected by a bridge. Each host and the bridge has its own network
// namespace. The test process is also connected, so clients reach every host during a partition.
type network struct {
	name  string // Name of the bridge's namespace and veth link, and prefix of the host names
	slot  int    // Third byte of all addresses
	hosts int
}

// link is one direction of traffic between two hosts.
type link struct{ from, to int }

// linksFrom returns the links from each host of one group to each host of another.
func linksFrom(senders, receivers []int) (links []link) {
	for _, from := range senders {
		for _, to := range receivers {
			links = append(links, link{from, to})
		}
	}
	return links
}

// linksBetween returns the links between two groups of hosts, in both directions.
func linksBetween(left, right []int) []link {
	return append(linksFrom(left, right), linksFrom(right, left)...)
}

// newNetwork creates a network that is removed when the test ends.
func newNetwork(t testing.TB, hosts int) *network {
	t.Helper()
	testenv.RequireProgram(t, "ip", "iproute2")
	testenv.RequireProgram(t, "iptables-restore", "iptables")
	if os.Getuid() != 0 {
		testenv.SkipOrFailInCI(t, "creating network namespaces requires root")
	}
	n := &network{hosts: hosts}
	n.claimSlot(t)
	n.tearDown(t) // Clean up after a killed run
	t.Cleanup(func() { n.tearDown(t) })
	if err := runWithInput(nil, "ip", "netns", "add", n.name); err != nil {
		testenv.SkipOrFailInCI(t, "creating network namespaces: %v", err)
	}
	mustRunProgram(t, "ip", "-n", n.name, "link", "add", "switch", "type", "bridge")
	mustRunProgram(t, "ip", "-n", n.name, "link", "set", "switch", "up")
	mustRunProgram(t, "ip", "link", "add", n.name, "type", "veth", "peer", "name", "clients", "netns", n.name)
	mustRunProgram(t, "ip", "-n", n.name, "link", "set", "clients", "master", "switch", "up")
	mustRunProgram(t, "ip", "addr", "add", n.hostIP(hosts)+"/24", "dev", n.name)
	mustRunProgram(t, "ip", "link", "set", n.name, "up")
	for i := range hosts {
		host, port := n.hostName(i), fmt.Sprint("host", i)
		mustRunProgram(t, "ip", "netns", "add", host)
		mustRunProgram(t, "ip", "-n", n.name, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", host)
		mustRunProgram(t, "ip", "-n", n.name, "link", "set", port, "master", "switch", "up")
		mustRunProgram(t, "ip", "-n", host, "link", "set", "lo", "up")
		mustRunProgram(t, "ip", "-n", host, "addr", "add", n.hostIP(i)+"/24", "dev", "eth0")
		mustRunProgram(t, "ip", "-n", host, "link", "set", "eth0", "up")
	}
	return n
}

// claimSlot reserves names and addresses that no other process uses. The lock is an abstract Unix
// socket, which the kernel releases however the process exits.
func (n *network) claimSlot(t testing.TB) {
	t.Helper()
	for slot := 1; slot < 255; slot++ {
		name := fmt.Sprint("unkai-e2e", slot)
		l, err := net.Listen("unix", "@"+name)
		if err != nil {
			continue
		}
		t.Cleanup(func() { l.Close() })
		n.name, n.slot = name, slot
		return
	}
	t.Fatal("too many networks at once")
}

// tearDown deletes the parts of the network that exist.
func (n *network) tearDown(t testing.TB) {
	t.Helper()
	if _, err := net.InterfaceByName(n.name); err == nil {
		mustRunProgram(t, "ip", "link", "delete", n.name)
	}
	names := []string{n.name}
	for i := range n.hosts {
		names = append(names, n.hostName(i))
	}
	for _, name := range names {
		if _, err := os.Stat(filepath.Join("/run/netns", name)); err == nil {
			mustRunProgram(t, "ip", "netns", "delete", name)
		}
	}
}

func (n *network) hostName(i int) string { return fmt.Sprint(n.name, "-", i) }

// hostIP returns the address of host i. Index n.hosts is the test process. The addresses are in the
// range reserved for network benchmarks (RFC 2544).
func (n *network) hostIP(i int) string { return fmt.Sprintf("198.18.%d.%d", n.slot, i+1) }

// execPrefix returns the arguments that run a command on host i.
func (n *network) execPrefix(i int) []string { return []string{"ip", "netns", "exec", n.hostName(i)} }

// newMember returns a node that will run on host i, and whose peer port is 21011.
func (n *network) newMember(t testing.TB, i int) *member {
	ip := n.hostIP(i)
	return &member{
		process:       &process{addr: ip + ":21211", httpAddr: ip + ":21080"},
		dir:           filepath.Join(t.TempDir(), "data"),
		peer:          ip + ":21011",
		commandPrefix: n.execPrefix(i),
	}
}

// startNodes starts one node of an empty cluster on each host, and waits until all are attached.
func (n *network) startNodes(c *cluster) {
	c.t.Helper()
	for i := range n.hosts {
		c.members = append(c.members, n.newMember(c.t, i))
		c.startNode(i, c.members[0].peer)
	}
	c.awaitStable(n.hosts)
}

// setPartition drops the packets on the given links and allows all others, so calling it without
// links heals the network. It returns when all hosts have applied the rules.
func (n *network) setPartition(t testing.TB, links ...link) {
	t.Helper()
	rules := make([]bytes.Buffer, n.hosts)
	for i := range rules {
		rules[i].WriteString("*filter\n:INPUT ACCEPT [0:0]\n")
	}
	for _, l := range links {
		fmt.Fprintf(&rules[l.to], "-A INPUT -s %s -j DROP\n", n.hostIP(l.from))
	}
	errs := make([]error, n.hosts)
	var wg sync.WaitGroup
	for i := range rules {
		rules[i].WriteString("COMMIT\n")
		wg.Go(func() { errs[i] = runWithInput(rules[i].Bytes(), append(n.execPrefix(i), "iptables-restore")...) })
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			t.Fatalf("blocking links %v: %v", links, err)
		}
	}
}
