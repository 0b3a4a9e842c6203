package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"unkai/bench/internal/system"
	"unkai/internal/base/child"
)

// enterPrivateNetwork restarts this program in new user and network namespaces, unless it already has.
func enterPrivateNetwork() error {
	const marker = "UNKAI_BENCH_UNSHARED_PID"
	pid := strconv.Itoa(os.Getpid())
	if os.Getenv(marker) == pid {
		return nil
	}
	unshare, err := exec.LookPath("unshare")
	if err != nil {
		return err
	}
	args := append([]string{unshare, "--map-root-user", "--net"}, os.Args...)
	return syscall.Exec(unshare, args, append(os.Environ(), marker+"="+pid))
}

// network has one namespace for each node. A bridge connects them with the clients in this process.
type network struct {
	hosts   []system.Host
	holders []*child.Process // Each keeps a namespace alive
}

func (n *network) create() error {
	err := runIP(system.Host{}, "link set lo up", "link add name lan up type bridge", "address add 198.18.0.254/24 dev lan")
	for err == nil && len(n.hosts) < nodes {
		err = n.addHost()
	}
	return err
}

func (n *network) addHost() error {
	cmd := exec.Command("sleep", "infinity")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	holder, err := child.Start(cmd)
	if err != nil {
		return err
	}
	n.holders = append(n.holders, holder)
	pid := strconv.Itoa(cmd.Process.Pid)
	host := system.Host{
		IP:    fmt.Sprint("198.18.0.", len(n.holders)),
		Enter: []string{"nsenter", "--net", "--target", pid},
	}
	n.hosts = append(n.hosts, host)
	if err := runIP(system.Host{}, "link add name port"+pid+" up master lan type veth peer name eth0 netns "+pid); err != nil {
		return err
	}
	return runIP(host, "link set lo up", "link set eth0 up", "address add "+host.IP+"/24 dev eth0")
}

func (n *network) close() (err error) {
	for _, holder := range n.holders {
		err = errors.Join(err, holder.Kill())
	}
	return err
}

func runIP(host system.Host, commands ...string) error {
	cmd := host.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n"))
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ip %q: %w: %s", commands, err, output)
	}
	return nil
}

// fault affects the first host, which has Valkey's primary and one sentinel.
type fault struct {
	name   string
	inject func(*system.Server) error
	repair func(*system.Server) error
}

func (f fault) String() string { return f.name }

var faults = []fault{
	{"kill", signalFirstHost(syscall.SIGKILL), func(*system.Server) error { return nil }},
	{"pause", signalFirstHost(syscall.SIGSTOP), signalFirstHost(syscall.SIGCONT)},
	// A wrong hardware address drops packets silently. The clients still reach every host.
	{"partition", editNeighbors("replace %s lladdr 02:00:00:00:00:01"), editNeighbors("delete %s")},
}

func signalFirstHost(signal os.Signal) func(*system.Server) error {
	return func(s *system.Server) (err error) {
		for role := range slices.Chunk(s.Procs, nodes) {
			err = errors.Join(err, role[0].Signal(signal))
		}
		return err
	}
}

// editNeighbors changes the ARP entries between the first host and the others.
func editNeighbors(format string) func(*system.Server) error {
	edit := func(from, to system.Host) error {
		return runIP(from, "neighbor "+fmt.Sprintf(format, to.IP)+" dev eth0")
	}
	return func(s *system.Server) (err error) {
		for _, other := range s.Hosts[1:] {
			err = errors.Join(err, edit(s.Hosts[0], other), edit(other, s.Hosts[0]))
		}
		return err
	}
}
