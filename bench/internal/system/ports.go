package system

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"unkai/bench/internal/wire"
)

// UnkaiAllPorts is Unkai with the ports of memcached, Redis and HTTP. Its client is gomemcache.
var UnkaiAllPorts = &Kind{
	Program: Unkai.Program,
	Package: Unkai.Package,
	Install: Unkai.Install,
	start:   startUnkaiAllPorts,
	connect: connectMemcached,
}

func startUnkaiAllPorts(ctx context.Context, s *Server) error {
	return startUnkaiNodes(ctx, s, func(node int) []string {
		return []string{"--listen", s.Addrs[node], "--redis", s.redis[node], "--redis-non-atomic"}
	})
}

// Dial connects to a node's port for a protocol that the server speaks. See [wire.Dial] for lifetime.
func (s *Server) Dial(ctx context.Context, node int, p wire.Protocol, lifetime time.Duration) (*wire.Conn, error) {
	return wire.Dial(ctx, s.Addr(node, p), lifetime)
}

// Addr returns the address of a node's port for a protocol that the server speaks. If the server has a gateway, it
// returns the gateway's port instead.
func (s *Server) Addr(node int, p wire.Protocol) string {
	switch {
	case s.gateway != nil:
		return s.gateway[p]
	case p == wire.HTTP:
		return s.Admin[node]
	case p == wire.Redis && s.Kind == UnkaiAllPorts:
		return s.redis[node]
	}
	return s.Addrs[node]
}

// RunCommand runs a command of the server's own Unkai binary against its first node, and discards the output.
func (s *Server) RunCommand(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, s.Path, args...)
	cmd.Dir = s.Dir
	cmd.Env = append(os.Environ(), "UNKAI_HTTP="+s.Admin[0])
	var messages strings.Builder
	cmd.Stderr = &messages
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("unkai %s: %w: %s", args[0], err, &messages)
	}
	return nil
}

// WriteKeys sends r to the first node once for each number below keys, in pipelines. The number replaces
// [wire.Key], which r may contain once.
func (s *Server) WriteKeys(ctx context.Context, keys int, r wire.Request) (err error) {
	const maxDepth = 100
	c, err := s.Dial(ctx, 0, r.Protocol, 10*time.Minute)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	numbered := 0
	nextKey := func() int {
		numbered++
		return numbered - 1
	}
	numbers := wire.Numbers{Key: nextKey, Unique: func() int { return numbered }}
	for written := 0; written < keys; written += maxDepth {
		depth := min(maxDepth, keys-written)
		if err := c.Do(wire.NewOperation(numbers, r.Times(depth))); err != nil {
			return err
		}
	}
	return nil
}
