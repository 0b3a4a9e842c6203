package status

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/mount"
	"unkai/internal/test/testenv"
)

// fault is something that goes wrong. Two faults can be combined unless they use the same resource.
type fault struct {
	name   string
	uses   []string
	inject func(s *site) (heal func())
	// steps has the codes that may name the fault in a headline. Each maps to a pattern for the next step, which
	// must describe what heal does.
	steps steps
}

type steps map[string]string

var (
	// A node that the first one cannot reach counts as down, unless another node reports that it runs.
	// To start it would not help, so the step must also name the network.
	unreachable = "check the network"
	startNode   = steps{"node_down": "start "}
	checkDisks  = steps{"node_slow": "device|storage"}
	freeSpace   = steps{"store_full": "free up space"}
	checkLink   = steps{"link_broken": "network", "node_down": unreachable}
	// A link that loses large packets stalls or breaks the connections.
	checkMTU = steps{
		"node_slow": "network", "link_broken": "network", "gateway_link_broken": "network",
		"new_connections_fail": "firewalls", "node_down": unreachable,
	}
)

func (f fault) needs(resource string) bool { return slices.Contains(f.uses, resource) }

// faults leaves the first node running, because it serves the status.
var faults = []fault{
	{"node 2 crashes", []string{"process 2"}, func(s *site) func() {
		s.servers[2].Kill(s.t)
		return func() { s.launch(2) }
	}, startNode},
	{"node 1 is paused", []string{"process 1"}, func(s *site) func() {
		s.servers[1].SendSignal(s.t, syscall.SIGSTOP)
		return func() { s.servers[1].SendSignal(s.t, syscall.SIGCONT) }
	}, steps{"node_down": "start |check whether it is stalled"}},
	{"the disk of node 2 is slow", []string{"process 2"}, func(s *site) func() {
		return s.delayFsyncs(1500*time.Millisecond, 2)
	}, checkDisks},
	{"each fsync takes 0.95 s", []string{"process 1", "process 2"}, func(s *site) func() {
		return s.delayFsyncs(950*time.Millisecond, 0, 1, 2)
	}, checkDisks},
	{"each fsync takes 1.5 s", []string{"process 1", "process 2"}, func(s *site) func() {
		return s.delayFsyncs(1500*time.Millisecond, 0, 1, 2)
	}, checkDisks},
	{"the disk of node 2 is full", []string{"disk 2"}, func(s *site) func() { return s.fillDisks(2) }, freeSpace},
	{"all disks are full", []string{"disk 2"}, func(s *site) func() { return s.fillDisks(0, 1, 2) }, freeSpace},
	{"nodes 1 and 2 are partitioned", nil, func(s *site) func() { return s.dropPackets(2, "-s "+s.ip(1)) }, checkLink},
	{"nodes 0 and 2 are partitioned", nil, func(s *site) func() { return s.dropPackets(2, "-s "+s.ip(0)) }, checkLink},
	{"large packets to node 2 are lost", nil, func(s *site) func() { return s.dropLargePackets(2) }, checkMTU},
	{"node 2 accepts no new peer", nil, func(s *site) func() {
		return s.dropPackets(2, "-p tcp --dport 11011 --syn")
	}, steps{"new_connections_fail": "firewalls"}},
	{"the gateway cannot reach node 2", nil, func(s *site) func() {
		return s.dropPackets(2, "-s "+s.ip(gatewayHost))
	}, steps{"gateway_link_broken": "network"}},
	{"the gateway is cut off", []string{"gateway reports"}, func(s *site) func() {
		return s.dropPackets(gatewayHost, "-p tcp --sport 11011")
	}, steps{"gateway_lost": "reconnect the gateway"}},
	{"the gateway opens no new connection", nil, (*site).blockGatewayDials, steps{"gateway_link_broken": "network"}},
	// The nodes learn of the expiry from the gateway's reports. Once its connections have ended, it cannot send any, so
	// the status can only refer to its log.
	{
		"the gateway's certificate expires", []string{"gateway reports"}, (*site).expireGatewayCertificate,
		steps{"certificate_unusable": "replace the files"},
	},
	{
		"the gateway is at its connection limit", nil, (*site).useUpGatewayConnections,
		steps{"connections_failing": "smaller connection pools"},
	},
}

// dropPackets drops the incoming packets of a host that match an iptables rule.
func (s *site) dropPackets(host int, match string) (heal func()) {
	apply := func(action string) {
		rule := strings.Fields("iptables " + action + " INPUT " + match + " -j DROP")
		harness.MustRunProgram(s.t, append(s.network.ExecPrefix(host), rule...)...)
	}
	apply("-A")
	return func() { apply("-D") }
}

// jumboMTU exceeds the packets that dropLargePackets passes. With a smaller MTU, the rule would drop only the segments
// that the kernel has merged, and TCP would deliver them one by one.
const jumboMTU = 9001

// dropLargePackets passes a probe of 1,600 bytes.
func (s *site) dropLargePackets(node int) (heal func()) {
	return s.dropPackets(node, "-p tcp -m multiport --ports 11011 -m length --length 4000:65535")
}

func (s *site) blockGatewayDials() (heal func()) {
	return s.dropPackets(gatewayHost, "-p tcp --sport 11011 --tcp-flags SYN SYN")
}

// delayFsyncs attaches strace to the nodes.
func (s *site) delayFsyncs(delay time.Duration, nodes ...int) (heal func()) {
	strace := testenv.RequireProgram(s.t, "strace", "strace")
	var tracers []*harness.Process
	for _, node := range nodes {
		inject := fmt.Sprint("inject=fsync,fdatasync:delay_exit=", delay.Microseconds())
		pid := fmt.Sprint(s.servers[node].Cmd.Process.Pid)
		args := []string{"-f", "-o", os.DevNull, "-e", "trace=fsync,fdatasync", "-e", inject, "-p", pid}
		p := harness.StartProcess(s.t, "strace", strace, args...)
		(&harness.Member{Process: p}).AwaitLog(s.t, "attached")
		tracers = append(tracers, p)
	}
	return func() {
		for _, p := range tracers {
			if !p.HasExited() { // Its node may have restarted
				p.SendSignal(s.t, syscall.SIGINT)
			}
			p.AwaitExit(s.t)
		}
	}
}

func (s *site) fillDisks(nodes ...int) (heal func()) {
	for _, node := range nodes {
		mount.Fill(s.t, s.disks[node], filepath.Join(s.disks[node], "filler"), 20<<20)
	}
	return func() {
		for _, node := range nodes {
			harness.MustRunProgram(s.t, "rm", filepath.Join(s.disks[node], "filler"))
		}
	}
}

// expireGatewayCertificate returns once the gateway uses a certificate that has expired.
func (s *site) expireGatewayCertificate() (heal func()) {
	load := func(base string) tls.Certificate {
		pair, err := tls.LoadX509KeyPair(base+".crt", base+".key")
		if err != nil {
			s.t.Fatal(err)
		}
		return pair
	}
	base := filepath.Join(s.etc[gatewayHost], "gateway")
	ca, leaf := load(filepath.Join(s.source, "ca")), load(base).Leaf
	leaf.NotAfter = time.Now().Add(4 * time.Second)
	der, err := x509.CreateCertificate(rand.Reader, leaf, ca.Leaf, leaf.PublicKey, ca.PrivateKey)
	if err != nil {
		s.t.Fatal(err)
	}
	encoded := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	if err := os.WriteFile(base+".crt", encoded, 0o600); err != nil {
		s.t.Fatal(err)
	}
	s.servers[gatewayHost].SendSignal(s.t, syscall.SIGHUP)
	harness.Pause(time.Until(leaf.NotAfter))
	return func() { s.copyFolder(gatewayHost, gatewayHost) }
}

// useUpGatewayConnections opens more idle connections than fit, in case another client frees a slot.
func (s *site) useUpGatewayConnections() (heal func()) {
	var conns []net.Conn
	for range 3 * gatewayConns {
		c, err := net.Dial("tcp", s.redisAddr(gatewayHost))
		if err != nil {
			s.t.Fatal(err)
		}
		conns = append(conns, c)
		// At its limit, the gateway would evict a connection that has sent nothing.
		if _, err := c.Write([]byte("PING\r\n")); err != nil {
			s.t.Log(err) // The gateway has rejected it
		}
		harness.Pause(requestInterval / 10)
	}
	return func() {
		for _, c := range conns {
			_ = c.Close()
		}
	}
}

// forgetGatewayConnections drops the packets of the connections that the gateway has now, as a firewall does after it
// has lost their state.
func (s *site) forgetGatewayConnections() {
	command := append(s.network.ExecPrefix(gatewayHost), "ss", "-Htn", "state", "established", "dport", "=", ":11011")
	sockets := harness.RunProgram(s.t, 0, command[0], command[1:]...)
	var ports []string
	for _, match := range regexp.MustCompile(s.ip(gatewayHost)+`:(\d+)`).FindAllStringSubmatch(sockets, -1) {
		ports = append(ports, match[1])
	}
	for _, chain := range []string{"OUTPUT", "INPUT"} {
		rule := "iptables -A " + chain + " -p tcp -m multiport --ports " + strings.Join(ports, ",") + " -j DROP"
		harness.MustRunProgram(s.t, append(s.network.ExecPrefix(gatewayHost), strings.Fields(rule)...)...)
	}
}
