package system

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"unkai/bench/internal/load"
	"unkai/client"
	"unkai/internal/clients/adminclient"
)

// Unkai is a cluster with the disk store, which fsyncs each write. Its client is gomemcache.
var Unkai = &Kind{
	Program: "unkai",
	Package: "./cmd/unkai",
	Install: "go build -o unkai ./cmd/unkai",
	start:   startUnkai,
	connect: connectMemcached,
}

func startUnkai(ctx context.Context, s *Server) error {
	err := s.startNodes(func(node int) (string, []string) {
		args := []string{
			"serve", "--data", s.NodeDir(node), "--cache", fmt.Sprint(cacheMiB, "MiB"), "--sync", "always",
			"--listen", s.Addrs[node], "--peer", s.peers[node], "--http", s.Admin[node],
		}
		if s.Nodes > 1 {
			args = append(args, "--join", strings.Join(s.peers, ","), "--expect", strconv.Itoa(s.Nodes))
		}
		if !s.Failover {
			args = append(args, "--request-timeout", s.timeout().String())
		}
		return "", args
	})
	if err != nil {
		return err
	}
	return s.waitForNodes(ctx, "all nodes are attached", func(ctx context.Context, node int) error {
		return adminclient.Client{Address: s.Admin[node]}.CheckSettled(ctx, s.Nodes)
	})
}

// CountItems returns the items of an Unkai node, including expired ones that it has not removed.
func (s *Server) CountItems(ctx context.Context, node int) (int, error) {
	status, _, err := adminclient.Client{Address: s.Admin[node]}.Status(ctx)
	return int(status.Store.Items), err
}

// UseGoClient replaces gomemcache with Unkai's own client, or the reverse. All goroutines share one
// Go client, which sends each request to a replica of its key.
func (s *Server) UseGoClient(ctx context.Context, use bool) error {
	if s.usesGoClient = use; !use || s.goClient != nil {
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
