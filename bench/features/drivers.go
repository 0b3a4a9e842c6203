package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"unkai/bench/internal/system"
	"unkai/bench/internal/wire"
	"unkai/client"
)

// requestTimeout is how long a request may outlast its round.
const requestTimeout = time.Minute

// operation runs one client's operation once.
type operation func() error

// driver connects the clients of one interface, and returns the operation of each.
type driver func(ctx context.Context, s *session, clients int) ([]operation, error)

// session holds the connections of one measurement.
type session struct {
	server   *system.Server
	data     *dataset
	lifetime time.Duration // Of each connection
	closers  []io.Closer
}

func (s *session) close() (err error) {
	for _, c := range s.closers {
		err = errors.Join(err, c.Close())
	}
	return err
}

var lastUnique atomic.Int64

func nextUnique() int { return int(lastUnique.Add(1)) }

// send returns a driver whose operation sends the requests, one round trip each.
func send(requests ...wire.Request) driver {
	return func(ctx context.Context, s *session, clients int) (operations []operation, _ error) {
		numbers := wire.Numbers{
			Key:    func() int { return rand.IntN(s.data.keys) },
			Member: func() int { return rand.IntN(s.data.members) },
			Unique: nextUnique,
		}
		for range clients {
			c, err := s.server.Dial(ctx, 0, requests[0].Protocol, s.lifetime)
			if err != nil {
				return nil, err
			}
			s.closers = append(s.closers, c)
			o := wire.NewOperation(numbers, requests...)
			operations = append(operations, func() error { return c.Do(o) })
		}
		return operations, nil
	}
}

// goCall is an operation of the Go client. Each call of key returns a random key of the feature's data.
type goCall func(ctx context.Context, c *client.Client, key func() string) error

// callGoClient returns a driver whose clients share one Go client, as an application's goroutines do.
func callGoClient(call goCall) driver {
	return func(ctx context.Context, s *session, clients int) ([]operation, error) {
		c, err := client.Dial(ctx, s.server.Addrs, client.Options{Timeout: requestTimeout})
		if err != nil {
			return nil, err
		}
		s.closers = append(s.closers, c)
		keys := make([]string, s.data.keys)
		for i := range keys {
			keys[i] = wire.Expand(s.data.key, wire.Key, i)
		}
		randomKey := func() string { return keys[rand.IntN(len(keys))] }
		return slices.Repeat([]operation{func() error { return call(ctx, c, randomKey) }}, clients), nil
	}
}

// runCommands returns a driver whose operation runs Unkai's commands in order.
func runCommands(lines ...string) driver {
	return func(ctx context.Context, s *session, _ int) ([]operation, error) {
		return []operation{func() error {
			unique := nextUnique()
			for _, line := range lines {
				line = wire.Expand(line, wire.Key, rand.IntN(s.data.keys))
				line = wire.Expand(line, wire.Unique, unique)
				if err := s.server.RunCommand(ctx, strings.Fields(line)...); err != nil {
					return err
				}
			}
			return nil
		}}, nil
	}
}

// scanAll is a driver whose operation follows SCAN's cursor to the end. Unlike a single page, that is the same work
// on every server.
func scanAll(ctx context.Context, s *session, _ int) ([]operation, error) {
	scanner, err := s.server.NewScanner()
	if err != nil {
		return nil, err
	}
	s.closers = append(s.closers, scanner)
	return []operation{func() error {
		found, err := scanner.CountKeys(ctx)
		if err == nil && found < s.data.keys {
			return fmt.Errorf("SCAN returned %d of %d keys", found, s.data.keys)
		}
		return err
	}}, nil
}
