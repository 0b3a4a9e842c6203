package system

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"unkai/internal/base/child"
)

// EnterPrivateNetwork restarts this program in a new network namespace, unless it already has. flags are
// further arguments of unshare.
func EnterPrivateNetwork(flags ...string) error {
	const marker = "UNKAI_BENCH_UNSHARED_PID"
	pid := strconv.Itoa(os.Getpid())
	if os.Getenv(marker) == pid {
		return nil
	}
	unshare, err := exec.LookPath("unshare")
	if err != nil {
		return err
	}
	args := slices.Concat([]string{unshare, "--net"}, flags, os.Args)
	return syscall.Exec(unshare, args, append(os.Environ(), marker+"="+pid))
}

// Network has one namespace for each node. A bridge connects them with the clients in this process.
type Network struct {
	Hosts   []Host
	holders []*child.Process // Each keeps a namespace alive
}

// Create adds the hosts. The caller must call Close, even after an error.
func (n *Network) Create(nodes int) error {
	err := (Host{}).RunIP("link set lo up", "link add name lan up type bridge", "address add 198.18.0.254/24 dev lan")
	for err == nil && len(n.Hosts) < nodes {
		err = n.addHost()
	}
	return err
}

func (n *Network) addHost() error {
	cmd := exec.Command("sleep", "infinity")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	holder, err := child.Start(cmd)
	if err != nil {
		return err
	}
	n.holders = append(n.holders, holder)
	pid := strconv.Itoa(cmd.Process.Pid)
	host := Host{
		IP:    fmt.Sprint("198.18.0.", len(n.holders)),
		Enter: []string{"nsenter", "--net", "--target", pid},
	}
	n.Hosts = append(n.Hosts, host)
	if err := (Host{}).RunIP("link add name port" + pid + " up master lan type veth peer name eth0 netns " + pid); err != nil {
		return err
	}
	return host.RunIP("link set lo up", "link set eth0 up", "address add "+host.IP+"/24 dev eth0")
}

// Close removes the hosts.
func (n *Network) Close() (err error) {
	for _, holder := range n.holders {
		err = errors.Join(err, holder.Kill())
	}
	return err
}

// RunIP runs commands of the program ip on the host.
func (h Host) RunIP(commands ...string) error {
	cmd := h.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n"))
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ip %q: %w: %s", commands, err, output)
	}
	return nil
}
