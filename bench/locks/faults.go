package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"

	"unkai/bench/internal/system"
)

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

// signalFirstHost signals each process of the first host. s.Procs lists the data nodes in host order, followed
// by Valkey's sentinels, if any.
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
		return from.RunIP("neighbor " + fmt.Sprintf(format, to.IP) + " dev eth0")
	}
	return func(s *system.Server) (err error) {
		for _, other := range s.Hosts[1:] {
			err = errors.Join(err, edit(s.Hosts[0], other), edit(other, s.Hosts[0]))
		}
		return err
	}
}
