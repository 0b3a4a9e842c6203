package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"unkai/bench/internal/system"
	"unkai/bench/internal/wire"
)

// memberRange is the range of the numbers that replace [wire.Member].
const memberRange = 1_000_000

var lastUnique atomic.Int64

// client repeats a sequence of requests on the first node. It connects when it needs to, and again after a
// connection has failed. Its connections close when its context ends.
type client struct {
	server     *system.Server
	requests   []wire.Request
	operations []*wire.Operation // One for each request
	conns      map[wire.Protocol]*wire.Conn
	unique     int // The value of [wire.Unique] in the current sequence
}

func newClient(s *system.Server, requests []wire.Request) *client {
	c := &client{server: s, requests: requests, conns: map[wire.Protocol]*wire.Conn{}}
	numbers := wire.Numbers{
		Key:    func() int { return rand.IntN(namespaces) },
		Member: func() int { return rand.IntN(memberRange) },
		Unique: func() int { return c.unique },
	}
	for _, r := range requests {
		c.operations = append(c.operations, wire.NewOperation(numbers, r))
	}
	return c
}

// send sends the sequence once, and stops at the first failure.
func (c *client) send(ctx context.Context) error {
	c.unique = int(lastUnique.Add(1))
	for i, r := range c.requests {
		conn, err := c.connect(ctx, r.Protocol)
		if err != nil {
			return err
		}
		err = conn.Do(c.operations[i])
		if err == nil {
			continue
		}
		_, isReply := errors.AsType[wire.ReplyError](err)
		if !isReply || r.IsPipeline() { // Further replies could follow
			delete(c.conns, r.Protocol)
			_ = conn.Close() // The request's error is the cause
		}
		return err
	}
	return nil
}

// connect returns a connection on which the next request may take up to requestTimeout.
func (c *client) connect(ctx context.Context, p wire.Protocol) (*wire.Conn, error) {
	if conn := c.conns[p]; conn != nil {
		return conn, conn.SetDeadline(time.Now().Add(requestTimeout))
	}
	conn, err := c.server.Dial(ctx, 0, p, requestTimeout)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() }) // It may have been closed after a failure
	c.conns[p] = conn
	return conn, nil
}
