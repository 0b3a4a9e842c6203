package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"
)

// request is a get or a set of one key.
type request struct {
	key   int
	isSet bool
	ttl   int // Seconds; 0 means none
}

// protocol encodes requests and checks their responses. Both protocols are written out here, so that
// the load generator costs every server the same share of the machine.
type protocol interface {
	appendRequest(dst []byte, r request) []byte
	readResponse(in *bufio.Reader, r request) error
}

// These errors leave the connection usable.
var (
	errMiss     = errors.New("the key is missing")
	errRejected = errors.New("the server rejected the request")
)

const responseTimeout = time.Minute

type conn struct {
	net.Conn
	in       *bufio.Reader
	out      []byte
	protocol protocol
}

func dial(ctx context.Context, addr string, p protocol) (*conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return &conn{Conn: c, in: bufio.NewReaderSize(c, 16<<10), protocol: p}, nil
}

// tally counts responses.
type tally struct {
	Succeeded, Missing, Rejected int
	FirstRejection               string `json:",omitempty"`
}

func (t *tally) add(other tally) {
	t.Succeeded, t.Missing, t.Rejected = t.Succeeded+other.Succeeded, t.Missing+other.Missing, t.Rejected+other.Rejected
	if t.FirstRejection == "" {
		t.FirstRejection = other.FirstRejection
	}
}

// pipeline sends the requests in one write, and counts their responses in t.
func (c *conn) pipeline(requests []request, t *tally) error {
	c.out = c.out[:0]
	for _, r := range requests {
		c.out = c.protocol.appendRequest(c.out, r)
	}
	if err := c.send(c.out); err != nil {
		return err
	}
	for _, r := range requests {
		switch err := c.protocol.readResponse(c.in, r); {
		case err == nil:
			t.Succeeded++
		case errors.Is(err, errMiss):
			t.Missing++
		case errors.Is(err, errRejected):
			t.add(tally{Rejected: 1, FirstRejection: err.Error()})
		default:
			return fmt.Errorf("key %s: %w", appendKey(nil, r.key), err)
		}
	}
	return nil
}

func (c *conn) send(b []byte) error {
	if err := c.SetDeadline(time.Now().Add(responseTimeout)); err != nil {
		return err
	}
	_, err := c.Write(b)
	return err
}

// fetchStat returns one number from the response to memcached's stats command.
func (c *conn) fetchStat(name string) (int, error) {
	if err := c.send([]byte("stats\r\n")); err != nil {
		return 0, err
	}
	var value string
	for {
		line, err := c.in.ReadString('\n')
		if err != nil {
			return 0, err
		}
		f := strings.Fields(line)
		if len(f) == 0 || f[0] != "STAT" {
			break
		}
		if len(f) == 3 && f[1] == name {
			value = f[2]
		}
	}
	n, err := strconv.Atoi(value)
	if err != nil {
		return 0, fmt.Errorf("read %s from stats: %w", name, err)
	}
	return n, nil
}

// readValue checks that the value of key comes next, followed by trailer.
func readValue(in *bufio.Reader, key int, trailer string) error {
	b, err := in.Peek(valueLen + len(trailer))
	if err != nil {
		return err
	}
	if !bytes.Equal(b[:valueLen], valueOf(key)) || string(b[valueLen:]) != trailer {
		return errors.New("the server returned a wrong value")
	}
	_, err = in.Discard(len(b))
	return err
}

// memcachedText is the text protocol of memcached.
type memcachedText struct{}

func (memcachedText) appendRequest(dst []byte, r request) []byte {
	if !r.isSet {
		return append(appendKey(append(dst, "get "...), r.key), "\r\n"...)
	}
	dst = fmt.Appendf(appendKey(append(dst, "set "...), r.key), " 0 %d %d\r\n", r.ttl, valueLen)
	return append(append(dst, valueOf(r.key)...), "\r\n"...)
}

func (memcachedText) readResponse(in *bufio.Reader, r request) error {
	line, err := in.ReadSlice('\n')
	switch {
	case err != nil:
		return err
	case r.isSet && string(line) == "STORED\r\n":
		return nil
	case !r.isSet && string(line) == "END\r\n":
		return errMiss
	case !r.isSet && bytes.HasPrefix(line, []byte("VALUE ")):
		return readValue(in, r.key, "\r\nEND\r\n")
	case bytes.HasPrefix(line, []byte("SERVER_ERROR ")):
		return fmt.Errorf("%w: %s", errRejected, bytes.TrimSpace(line))
	}
	return fmt.Errorf("unexpected response %q", line)
}

// resp is the protocol of Redis, which Kvrocks speaks. It does not send TTLs.
type resp struct{}

func (resp) appendRequest(dst []byte, r request) []byte {
	key := appendKey(make([]byte, 0, 32), r.key)
	if !r.isSet {
		return fmt.Appendf(dst, "*2\r\n$3\r\nGET\r\n$%d\r\n%s\r\n", len(key), key)
	}
	return fmt.Appendf(dst, "*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n", len(key), key, valueLen, valueOf(r.key))
}

func (resp) readResponse(in *bufio.Reader, r request) error {
	line, err := in.ReadSlice('\n')
	switch {
	case err != nil:
		return err
	case r.isSet && string(line) == "+OK\r\n":
		return nil
	case !r.isSet && string(line) == "$-1\r\n":
		return errMiss
	case !r.isSet && line[0] == '$':
		return readValue(in, r.key, "\r\n")
	case line[0] == '-':
		return fmt.Errorf("%w: %s", errRejected, bytes.TrimSpace(line))
	}
	return fmt.Errorf("unexpected response %q", line)
}
