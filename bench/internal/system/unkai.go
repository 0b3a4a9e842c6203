package system

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"unkai/bench/internal/load"
	"unkai/bench/internal/wire"
	"unkai/client"
	"unkai/internal/api"
	"unkai/internal/base/child"
	"unkai/internal/base/sliceutil"
	"unkai/internal/connect/adminclient"
)

// Unkai is a cluster with the disk store, which fsyncs each write. Its client is gomemcache.
var Unkai = &Kind{
	Program: "unkai",
	Package: "./cmd/unkai",
	Install: "go build -o unkai ./cmd/unkai",
	start:   startUnkai,
	connect: connectMemcached,
}

// UnkaiRedis is Unkai with the Redis protocol in place of memcached's. Its client is rueidis.
var UnkaiRedis = &Kind{
	Program: Unkai.Program,
	Package: Unkai.Package,
	Install: Unkai.Install,
	start:   startUnkaiRedis,
	connect: func(ctx context.Context, s *Server, node int) (load.Client, error) {
		return s.connectPort(ctx, s.Addrs[node], connectRedis)
	},
}

// IsUnkai reports whether the product is Unkai.
func (k *Kind) IsUnkai() bool { return k.Program == Unkai.Program }

func startUnkai(ctx context.Context, s *Server) error {
	return startUnkaiNodes(ctx, s, func(node int) []string { return []string{"--listen", s.Addrs[node]} })
}

func startUnkaiRedis(ctx context.Context, s *Server) error {
	return startUnkaiNodes(ctx, s, func(node int) []string {
		return []string{"--listen", "127.0.0.1:0", "--redis", s.Addrs[node]}
	})
}

func startUnkaiNodes(ctx context.Context, s *Server, listenFlags func(node int) []string) error {
	err := s.startNodes(func(node int) (string, []string) {
		args := []string{
			"serve", "--data", s.NodeDir(node), "--cache", fmt.Sprint(cacheMiB, "MiB"), "--sync", "always",
			"--peer", s.peers[node], "--http", s.Admin[node],
		}
		args = append(args, listenFlags(node)...)
		if s.Nodes > 1 {
			args = append(args, "--join", strings.Join(s.peers, ","), "--expect", strconv.Itoa(s.Nodes))
		}
		// The clients wait a minute in this case. The nodes do too, so that a stalled disk causes latency instead
		// of errors.
		if !s.Failover && s.Timeout == 0 {
			args = append(args, "--request-timeout", s.timeout().String())
		}
		return "" /* config */, args
	})
	if err != nil {
		return err
	}
	return s.WaitUntilSettled(ctx)
}

// WaitUntilSettled waits until each Unkai node sees all nodes alive and attached.
func (s *Server) WaitUntilSettled(ctx context.Context) error {
	return s.waitForNodes(ctx, "all nodes are attached", func(ctx context.Context, node int) error {
		return adminclient.Client{Address: s.Admin[node]}.CheckSettled(ctx, s.Nodes)
	})
}

// WaitUntilReady waits until /readyz succeeds on each Unkai node.
func (s *Server) WaitUntilReady(ctx context.Context) error {
	return s.waitForNodes(ctx, "all nodes are ready", func(ctx context.Context, node int) error {
		response, err := adminclient.Client{Address: s.Admin[node]}.CheckReady(ctx)
		if err == nil && response.Status != http.StatusOK {
			return fmt.Errorf("status %d", response.Status)
		}
		return err
	})
}

// WaitForDeadNode waits until the Unkai nodes 0 to running-1 list each other and one dead node.
func (s *Server) WaitForDeadNode(ctx context.Context, running int) error {
	return s.waitForNodes(ctx, "one node is listed as dead", func(ctx context.Context, node int) error {
		list, _, err := adminclient.Client{Address: s.Admin[node%running]}.Nodes(ctx)
		if err != nil {
			return err
		}
		alive := sliceutil.Count(list.Nodes, func(n api.Node) bool { return n.Alive })
		if len(list.Nodes) != running+1 || alive != running {
			return fmt.Errorf("%d of %d nodes are alive", alive, len(list.Nodes))
		}
		return nil
	})
}

// PeerAddr returns the address at which the other nodes reach a node.
func (s *Server) PeerAddr(node int) string { return s.peers[node] }

// UnkaiGateway is Unkai behind one gateway. Its clients alternate between gomemcache and rueidis.
var UnkaiGateway = &Kind{
	Program: Unkai.Program,
	Package: Unkai.Package,
	Install: Unkai.Install,
	start:   startUnkaiGateway,
	connect: connectGateway,
}

func startUnkaiGateway(ctx context.Context, s *Server) (err error) {
	if err := startUnkaiAllPorts(ctx, s); err != nil {
		return err
	}
	if s.gateway, err = child.FreeAddrs(3); err != nil {
		return err
	}
	cmd := exec.Command(s.Path, "gateway", "--join", strings.Join(s.peers, ","), "--redis-non-atomic",
		"--listen", s.gateway[wire.Memcached], "--redis", s.gateway[wire.Redis], "--http", s.gateway[wire.HTTP])
	cmd.Dir = s.NodeDir(len(s.Procs))
	if err := s.createDir(len(s.Procs)); err != nil {
		return err
	}
	p, err := child.StartLogged(cmd, cmd.Dir+".log")
	if err == nil {
		s.Procs = append(s.Procs, p)
	}
	return err
}

func connectGateway(ctx context.Context, s *Server, _ int) (load.Client, error) {
	if len(s.clients)%2 == 0 {
		return s.connectPort(ctx, s.gateway[wire.Memcached], connectMemcached)
	}
	return s.connectPort(ctx, s.gateway[wire.Redis], connectRedis)
}

// connectPort connects to addr as to a single server, so that the client sends no WAIT.
func (s *Server) connectPort(ctx context.Context, addr string, connect connectFunc) (load.Client, error) {
	port := &Server{Nodes: 1, Timeout: s.timeout(), Addrs: []string{addr}}
	defer func() { s.closers = append(s.closers, port.closers...) }()
	return connect(ctx, port, 0)
}

// CountItems returns the items of an Unkai node, including expired ones that it has not removed.
func (s *Server) CountItems(ctx context.Context, node int) (int, error) {
	status, _, err := adminclient.Client{Address: s.Admin[node]}.Status(ctx)
	return int(status.Store.Items), err
}

// UseGoClient replaces gomemcache with Unkai's own client, or the reverse. All goroutines share one
// Go client, which sends each request to a replica of its key.
func (s *Server) UseGoClient(ctx context.Context, use bool) error {
	s.usesGoClient = use
	if !use || s.goClient != nil {
		return nil
	}
	c, err := client.Dial(ctx, s.Addrs, client.Options{Timeout: s.timeout()})
	if err != nil {
		return err
	}
	s.closers = append(s.closers, func() { _ = c.Close() })
	s.goClient = func(ctx context.Context, r load.Request, key string, value []byte) ([]byte, error) {
		switch r.Op {
		case load.Get:
			item, err := c.Get(ctx, key)
			return item.Value, err
		case load.Set:
			return nil, c.Set(ctx, client.Item{Key: key, Value: value, TTL: time.Duration(r.TTL) * time.Second})
		default:
			return nil, errors.ErrUnsupported
		}
	}
	return nil
}
