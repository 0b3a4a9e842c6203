// Package netns creates networks that a test can partition. It needs Linux, root, ip and iptables.
//
// A host is a network namespace with one address, and has an index from 0. A link is one direction of
// the traffic between two hosts. A partition is a set of links that drop all packets.
package netns

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// Network is a set of hosts connected by a bridge. Each host and the bridge has its own network
// namespace. The test process is also connected, so clients reach every host during a partition.
type Network struct {
	name  string // Name of the bridge's namespace and veth link, and prefix of the host names
	Slot  int    // Unique on the machine; the third byte of all addresses
	Hosts int    // The number of hosts
}

// Link is one direction of traffic between two hosts.
type Link struct{ From, To int }

// LinksFrom returns the links from each host of one group to each host of another.
func LinksFrom(senders, receivers []int) (links []Link) {
	for _, from := range senders {
		for _, to := range receivers {
			links = append(links, Link{from, to})
		}
	}
	return links
}

// LinksBetween returns the links between two groups of hosts, in both directions.
func LinksBetween(left, right []int) []Link {
	return append(LinksFrom(left, right), LinksFrom(right, left)...)
}

// New creates a network that is removed when the test ends.
func New(t testing.TB, hosts int) *Network {
	t.Helper()
	testenv.RequireProgram(t, "ip", "iproute2")
	testenv.RequireProgram(t, "iptables-restore", "iptables")
	if os.Getuid() != 0 {
		testenv.SkipOrFailInCI(t, "creating network namespaces requires root")
	}
	n := &Network{Hosts: hosts}
	n.claimSlot(t)
	n.tearDown(t) // Clean up after a killed run
	t.Cleanup(func() { n.tearDown(t) })
	if err := harness.RunWithInput(nil, "ip", "netns", "add", n.name); err != nil {
		testenv.SkipOrFailInCI(t, "creating network namespaces: %v", err)
	}
	harness.MustRunProgram(t, "ip", "-n", n.name, "link", "add", "switch", "type", "bridge")
	harness.MustRunProgram(t, "ip", "-n", n.name, "link", "set", "switch", "up")
	harness.MustRunProgram(t, "ip", "link", "add", n.name, "type", "veth", "peer", "name", "clients", "netns", n.name)
	harness.MustRunProgram(t, "ip", "-n", n.name, "link", "set", "clients", "master", "switch", "up")
	harness.MustRunProgram(t, "ip", "addr", "add", n.HostIP(hosts)+"/24", "dev", n.name)
	harness.MustRunProgram(t, "ip", "link", "set", n.name, "up")
	for i := range hosts {
		host, port := n.HostName(i), fmt.Sprint("host", i)
		harness.MustRunProgram(t, "ip", "netns", "add", host)
		harness.MustRunProgram(t, "ip", "-n", n.name, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", host)
		harness.MustRunProgram(t, "ip", "-n", n.name, "link", "set", port, "master", "switch", "up")
		harness.MustRunProgram(t, "ip", "-n", host, "link", "set", "lo", "up")
		harness.MustRunProgram(t, "ip", "-n", host, "addr", "add", n.HostIP(i)+"/24", "dev", "eth0")
		harness.MustRunProgram(t, "ip", "-n", host, "link", "set", "eth0", "up")
	}
	return n
}

// SetMTU sets the maximum packet size between the hosts. Connections that are already open keep theirs.
func (n *Network) SetMTU(t testing.TB, bytes int) {
	t.Helper()
	mtu := fmt.Sprint(bytes)
	for i := range n.Hosts {
		harness.MustRunProgram(t, "ip", "-n", n.name, "link", "set", fmt.Sprint("host", i), "mtu", mtu)
		harness.MustRunProgram(t, "ip", "-n", n.HostName(i), "link", "set", "eth0", "mtu", mtu)
	}
}

// claimSlot reserves names and addresses that no other process uses. The lock is an abstract Unix
// socket, which the kernel releases however the process exits.
func (n *Network) claimSlot(t testing.TB) {
	t.Helper()
	for slot := 1; slot < 255; slot++ {
		name := fmt.Sprint("unkai-e2e", slot)
		l, err := net.Listen("unix", "@"+name)
		if err != nil {
			continue
		}
		t.Cleanup(func() { l.Close() })
		n.name, n.Slot = name, slot
		return
	}
	t.Fatal("too many networks at once")
}

// tearDown deletes the parts of the network that exist.
func (n *Network) tearDown(t testing.TB) {
	t.Helper()
	if _, err := net.InterfaceByName(n.name); err == nil {
		harness.MustRunProgram(t, "ip", "link", "delete", n.name)
	}
	names := []string{n.name}
	for i := range n.Hosts {
		names = append(names, n.HostName(i))
	}
	for _, name := range names {
		if _, err := os.Stat(filepath.Join("/run/netns", name)); err == nil {
			harness.MustRunProgram(t, "ip", "netns", "delete", name)
		}
	}
}

// HostName returns the name of the network namespace of host i.
func (n *Network) HostName(i int) string { return fmt.Sprint(n.name, "-", i) }

// HostIP returns the address of host i. Index n.Hosts is the test process. The addresses are in the
// range reserved for network benchmarks (RFC 2544).
func (n *Network) HostIP(i int) string { return fmt.Sprintf("198.18.%d.%d", n.Slot, i+1) }

// ExecPrefix returns the arguments that run a command on host i. A server that runs with them trusts the network.
func (n *Network) ExecPrefix(i int) []string {
	return []string{"env", "UNKAI_TRUSTED_NETWORK=true", "ip", "netns", "exec", n.HostName(i)}
}

// NewMember returns a node that will run on host i, and whose peer port is 21011.
func (n *Network) NewMember(t testing.TB, i int) *harness.Member {
	ip := n.HostIP(i)
	return &harness.Member{
		Process:       &harness.Process{Addr: ip + ":21211", HTTPAddr: ip + ":21080"},
		Dir:           filepath.Join(t.TempDir(), "data"),
		Peer:          ip + ":21011",
		CommandPrefix: n.ExecPrefix(i),
	}
}

// StartNodes starts one node of an empty cluster on each host, and waits until all are attached.
func (n *Network) StartNodes(c *harness.Cluster) {
	c.T.Helper()
	for i := range n.Hosts {
		c.Members = append(c.Members, n.NewMember(c.T, i))
		c.StartNode(i, c.Members[0].Peer)
	}
	c.AwaitStable(n.Hosts)
}

// SetPartition drops the packets on the given links and allows all others, so calling it without
// links heals the network. It returns when all hosts have applied the rules.
func (n *Network) SetPartition(t testing.TB, links ...Link) {
	t.Helper()
	rules := make([]bytes.Buffer, n.Hosts)
	for i := range rules {
		rules[i].WriteString("*filter\n:INPUT ACCEPT [0:0]\n")
	}
	for _, l := range links {
		fmt.Fprintf(&rules[l.To], "-A INPUT -s %s -j DROP\n", n.HostIP(l.From))
	}
	errs := make([]error, n.Hosts)
	var wg sync.WaitGroup
	for i := range rules {
		rules[i].WriteString("COMMIT\n")
		wg.Go(func() {
			errs[i] = harness.RunWithInput(rules[i].Bytes(), append(n.ExecPrefix(i), "iptables-restore")...)
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			t.Fatalf("blocking links %v: %v", links, err)
		}
	}
}
