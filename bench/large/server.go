package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"unkai/bench/internal/host"
)

const cacheMiB = 256

// server is a system under test: one process, or one for each node of a cluster.
type server struct {
	host.Group
	name     string
	program  string
	protocol protocol
	evicts   bool       // A missing key is not an error
	addrs    []string   // The client address of each process
	args     [][]string // The arguments of each process
}

// newServer prepares a server of the named system in a new directory under s.dir. It starts nothing.
func newServer(ctx context.Context, s settings, name string) (*server, error) {
	nodes := max(s.nodes, 1)
	addrs, err := host.FreeAddrs(ctx, 3*nodes)
	if err != nil {
		return nil, err
	}
	srv := &server{Group: host.Group{Dir: filepath.Join(s.dir, name)}, name: name, protocol: memcachedText{}, addrs: addrs[:nodes]}
	port := host.PortOf(addrs[0])
	switch name {
	case "unkai":
		if srv.program, err = filepath.Abs(s.unkai); err != nil {
			return nil, err
		}
		peers := addrs[nodes : 2*nodes]
		for i := range nodes {
			args := []string{
				"serve", "--data", srv.nodeDir(i), "--cache", fmt.Sprintf("%dMiB", cacheMiB), "--sync", "always",
				"--listen", addrs[i], "--peer", peers[i], "--http", addrs[2*nodes+i],
			}
			if nodes > 1 {
				args = append(args, "--join", strings.Join(peers, ","), "--expect", strconv.Itoa(nodes))
			}
			srv.args = append(srv.args, args)
		}
	case "kvrocks":
		srv.program, srv.protocol = "kvrocks", resp{}
		srv.args = [][]string{{
			"--bind", "127.0.0.1", "--port", port, "--dir", srv.nodeDir(0),
			"--workers", strconv.Itoa(connections), // A worker blocks on the disk, so the default of 8 is much slower
			"--rocksdb.write_options.sync", "yes", "--rocksdb.block_cache_size", strconv.Itoa(cacheMiB),
			"--rocksdb.wal_ttl_seconds", "0", "--rocksdb.wal_size_limit_mb", "0", // No archive of logs
		}}
	case "extstore":
		// extstore keeps every key in memory, in addition to its cache of values.
		const bytesPerKey = 128
		memory := cacheMiB + keysFor(s.gigabytes)*bytesPerKey>>20
		file := fmt.Sprintf("%s:%dm", filepath.Join(srv.Dir, "extstore"), 1024+int(s.gigabytes*1300))
		srv.program, srv.evicts = "memcached", true
		srv.args = [][]string{{"-u", "root", "-l", "127.0.0.1", "-p", port, "-t", "2", "-m", strconv.Itoa(memory), "-o", "ext_path=" + file}}
	default:
		return nil, fmt.Errorf("unknown system %q: choose from unkai, kvrocks and extstore", name)
	}
	return srv, os.Mkdir(srv.Dir, 0o700)
}

func (s *server) nodeDir(node int) string { return filepath.Join(s.Dir, strconv.Itoa(node+1)) }

// start starts the processes, and waits until each one serves a get.
func (s *server) start(ctx context.Context) error {
	s.Procs = nil
	for _, args := range s.args {
		if err := s.Start(s.program, args...); err != nil {
			return err
		}
	}
	for _, addr := range s.addrs {
		err := host.WaitUntil(ctx, "the server responds", &s.Group, func(ctx context.Context) error {
			c, err := dial(ctx, addr, s.protocol)
			if err != nil {
				return err
			}
			defer func() { _ = c.Close() }()
			var t tally
			if err := c.pipeline([]request{{key: 1}}, &t); err != nil || t.Rejected == 0 {
				return err
			}
			return errors.New(t.FirstRejection)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// remove stops the processes and deletes their data.
func (s *server) remove() error { return errors.Join(s.Stop(), os.RemoveAll(s.Dir)) }

// waitUntilIdle waits for background work such as compactions to end: until the server uses less
// than 5 % of a core for two seconds. It fails after 15 minutes.
func (s *server) waitUntilIdle(ctx context.Context) error {
	const window = 2 * time.Second
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()
	for {
		used, err := s.measureUsage(func() error { return sleep(ctx, window) })
		if err != nil {
			return fmt.Errorf("wait until the server is idle: %w", err)
		}
		if used.CPU < window/20 {
			return nil
		}
	}
}

// measureUsage returns the resources that the server uses while f runs. PeakMemory covers the
// whole life of the processes.
func (s *server) measureUsage(f func() error) (host.Usage, error) {
	before, err := s.Usage()
	if err != nil {
		return before, err
	}
	if err := f(); err != nil {
		return before, fmt.Errorf("%w\n%s", err, s.LogTails())
	}
	u, err := s.Usage()
	u.CPU, u.Read, u.Written, u.Stored = u.CPU-before.CPU, u.Read-before.Read, u.Written-before.Written, u.Stored-before.Stored
	return u, err
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
