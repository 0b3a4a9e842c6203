package redis

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
)

// sentinelHosts is three hosts with a Redis port at 6379 and a Sentinel port at 26379.
type sentinelHosts struct {
	*netns.Network
	t         *testing.T
	processes [3][]*harness.Process
	launch    func(host int) []*harness.Process
	// awaitReplicas waits until any host may fail.
	awaitReplicas func()
}

func startUnkaiHosts(t *testing.T) (*sentinelHosts, *harness.Cluster) {
	h := &sentinelHosts{Network: netns.New(t, 3), t: t}
	c := &harness.Cluster{T: t, UseDefaultTimeout: true, Flags: []string{"--redis", ":6379", "--sentinel", ":26379", "--metrics", ":11090"}}
	for i, ip := range h.listAddrs("") {
		c.Members = append(c.Members, &harness.Member{
			Process:       &harness.Process{Addr: ip + ":11211", HTTPAddr: ip + ":11080"},
			Dir:           filepath.Join(t.TempDir(), "data"),
			Peer:          ip + ":11011",
			CommandPrefix: h.ExecPrefix(i),
		})
	}
	h.launch = func(i int) []*harness.Process {
		c.StartNode(i, c.Members[0].Peer)
		return []*harness.Process{c.Members[i].Process}
	}
	h.awaitReplicas = func() { c.AwaitStable(3) }
	h.startHosts(0, 1, 2)
	return h, c
}

// startValkeyHosts detects a failure after one second. The default is 30 seconds.
func startValkeyHosts(t *testing.T) *sentinelHosts {
	program := harness.RequireCondaProgram(t, "valkey-server")
	h := &sentinelHosts{Network: netns.New(t, 3), t: t}
	var arguments [3][][]string
	for i, ip := range h.listAddrs("") {
		shared := fmt.Sprintf("bind %s\nprotected-mode no\ndir %s\n", ip, t.TempDir())
		server := shared + "appendonly yes\nappendfsync always\nrepl-diskless-sync-delay 0\n"
		if i > 0 {
			server += "replicaof " + h.HostIP(0) + " 6379\n"
		}
		sentinel := shared + "sentinel monitor mymaster " + h.HostIP(0) + " 6379 2\n" +
			"sentinel down-after-milliseconds mymaster 1000\nsentinel failover-timeout mymaster 3000\n"
		arguments[i] = [][]string{{program, harness.WriteTempConfig(t, "server.conf", server)}, {program, harness.WriteTempConfig(t, "sentinel.conf", sentinel), "--sentinel"}}
	}
	h.launch = func(i int) (started []*harness.Process) {
		for _, args := range arguments[i] {
			command := append(h.ExecPrefix(i), args...)
			started = append(started, harness.StartProcess(t, fmt.Sprint("valkey ", i+1), command[0], command[1:]...))
		}
		return started
	}
	h.awaitReplicas = func() {
		harness.Eventually(t, "each sentinel knows two replicas and two sentinels", func() error {
			for _, addr := range h.listAddrs(":26379") {
				state := harness.QueryOnce(t, addr, "SENTINEL", "REPLICAS", "mymaster") + harness.QueryOnce(t, addr, "SENTINEL", "SENTINELS", "mymaster")
				for _, want := range []string{`"master-link-status" $"ok"`, `"flags" $"slave"`, `"flags" $"sentinel`} {
					if strings.Count(state, want) != 2 {
						return fmt.Errorf("%s reports %s", addr, state)
					}
				}
			}
			return nil
		})
	}
	h.startHosts(0, 1, 2)
	return h
}

func (h *sentinelHosts) listAddrs(port string) []string {
	return []string{h.HostIP(0) + port, h.HostIP(1) + port, h.HostIP(2) + port}
}

func (h *sentinelHosts) startHosts(hosts ...int) {
	for _, i := range hosts {
		h.processes[i] = h.launch(i)
	}
	h.awaitMaster()
	h.awaitReplicas()
}

// awaitMaster returns the host that all sentinels name.
func (h *sentinelHosts) awaitMaster() (master int) {
	harness.Eventually(h.t, "the sentinels agree", func() error {
		var replies []string
		for _, addr := range h.listAddrs(":26379") {
			replies = append(replies, harness.QueryOnce(h.t, addr, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"))
		}
		master = slices.IndexFunc(h.listAddrs(""), func(ip string) bool { return replies[0] == fmt.Sprintf(`*[ $%q $"6379" ]`, ip) })
		if master < 0 || slices.Min(replies) != slices.Max(replies) {
			return fmt.Errorf("they name %q", replies)
		}
		return nil
	})
	return master
}

// killHost, like the other faults, calls during while the fault lasts and then repairs it.
func (h *sentinelHosts) killHost(i int, during func()) {
	for _, p := range h.processes[i] {
		p.Kill(h.t)
	}
	during()
	h.startHosts(i)
}

// restartAll restarts one host at a time, and ends with the given one.
func (h *sentinelHosts) restartAll(last int, during func()) {
	for _, i := range []int{(last + 1) % 3, (last + 2) % 3, last} {
		for _, p := range h.processes[i] {
			p.StopGracefully(h.t)
		}
		during()
		h.startHosts(i)
	}
}

// isolateHost cuts a host off from the others. Clients still reach it.
func (h *sentinelHosts) isolateHost(i int, during func()) {
	others := []int{(i + 1) % 3, (i + 2) % 3}
	h.SetPartition(h.t, netns.LinksBetween([]int{i}, others)...)
	during()
	h.SetPartition(h.t)
	h.startHosts()
}
