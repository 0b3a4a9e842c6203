package system

import (
	"net"
	"os/exec"
	"slices"

	"unkai/internal/base/child"
)

// Host is a network namespace for the processes of one node. The zero Host is that of this process.
type Host struct {
	IP    string
	Enter []string // A command that executes its arguments in the namespace
}

// Command returns a command that runs on the host.
func (h Host) Command(program string, args ...string) *exec.Cmd {
	words := slices.Concat(h.Enter, []string{program}, args)
	if h.Enter != nil { // Unkai would otherwise require a login from the clients on other hosts
		words = append([]string{"env", "UNKAI_TRUSTED_NETWORK=true"}, words...)
	}
	return exec.Command(words[0], words[1:]...)
}

func (c Config) host(node int) Host {
	if c.Hosts == nil {
		return Host{}
	}
	return c.Hosts[node]
}

// chooseAddrs returns the client addresses of all nodes, then their admin, peer and Redis addresses.
func (c Config) chooseAddrs() (addrs []string, _ error) {
	if c.Hosts == nil {
		return child.FreeAddrs(4 * c.Nodes)
	}
	for _, port := range []string{"7001", "7002", "7003", "7004"} {
		for _, host := range c.Hosts {
			addrs = append(addrs, net.JoinHostPort(host.IP, port))
		}
	}
	return addrs, nil
}
