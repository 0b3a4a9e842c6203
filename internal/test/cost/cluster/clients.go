//go:build linux && amd64

package main

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"
	"time"

	"unkai/internal/node"
)

const (
	clientCount = 64
	// waveInterval gives 8,000 exchanges per second, which is about what three nodes serve on two cores.
	waveInterval = 8 * time.Millisecond
)

// exchange is an encoded request, and the start and the length of its correct response.
type exchange struct {
	request     []byte
	responseTop []byte
	responseLen int
}

// clients are the connections of the load. They use plain system calls on one goroutine, so that
// they add almost nothing to the counts.
type clients struct {
	sockets     []int
	buf         []byte
	systemCalls int64
	bytes       int64 // Of requests and responses
}

// connect spreads the clients over the nodes.
func connect(nodes []*node.Node, usesRedis bool) (*clients, error) {
	c := &clients{buf: make([]byte, 2*maxSessionSize)}
	for i := range clientCount {
		n := nodes[i%len(nodes)]
		addr := n.ClientAddr()
		if usesRedis {
			addr = n.RedisAddr()
		}
		fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
		if err != nil {
			return nil, err
		}
		to := &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: addr.(*net.TCPAddr).Port}
		if err := errors.Join(syscall.Connect(fd, to), syscall.SetNonblock(fd, true)); err != nil {
			return nil, err
		}
		c.sockets = append(c.sockets, fd)
	}
	time.Sleep(time.Second)
	return c, nil
}

// send sends the exchanges in waves, with one request on each connection. The virtual clock advances only
// when every goroutine is blocked, so the nodes have done all that they can when the sleep ends.
func (c *clients) send(exchanges []exchange) error {
	for wave := range slices.Chunk(exchanges, clientCount) {
		for i, e := range wave {
			n, err := syscall.Write(c.sockets[i], e.request)
			if n != len(e.request) {
				return fmt.Errorf("wrote %d of %d bytes: %w", n, len(e.request), err)
			}
			c.systemCalls++
			c.bytes += int64(n + e.responseLen)
		}
		time.Sleep(waveInterval)
		for i, e := range wave {
			if err := c.receive(c.sockets[i], e); err != nil {
				return fmt.Errorf("request %.60q: %w", e.request, err)
			}
		}
	}
	return nil
}

// receive reads and checks the response of e. It waits for further intervals if the response is late.
func (c *clients) receive(socket int, e exchange) error {
	received := 0
	for waited := time.Duration(0); waited < maxWait; waited += waveInterval {
		n, err := syscall.Read(socket, c.buf[received:])
		c.systemCalls++
		if err != nil && !errors.Is(err, syscall.EAGAIN) {
			return err
		}
		received += max(n, 0)
		compared := min(received, len(e.responseTop))
		if received > e.responseLen || !bytes.Equal(c.buf[:compared], e.responseTop[:compared]) {
			return fmt.Errorf("unexpected response %.100q", c.buf[:received])
		}
		if received == e.responseLen {
			return nil
		}
		time.Sleep(waveInterval)
	}
	return errors.New("no complete response")
}
