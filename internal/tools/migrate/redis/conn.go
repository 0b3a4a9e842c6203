package redis

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/resp"
)

const (
	// dialTimeout makes an unreachable address fail early. It includes the TLS handshake.
	dialTimeout = 10 * time.Second
	// idleTimeout limits each read and write, so a large reply may take longer in total. It is long, because one
	// slow command blocks all clients of a Redis server.
	idleTimeout   = time.Minute
	maxReplyDepth = 2 // SCAN has the deepest reply: an array in an array
)

// ServerError is an error reply.
type ServerError string

func (e ServerError) Error() string { return fmt.Sprintf("the server replied %.200q", string(e)) }

var (
	errNotRESP  = errors.New("the server does not speak the Redis protocol")
	errTooLarge = errors.New("the value is too large")
)

// conn is a pipelined RESP2 connection.
// It reads and discards a reply that exceeds kv.MaxValueLen bytes or 2*maxMembers elements, and returns
// errTooLarge. An oversized key therefore neither exhausts memory nor ends the import.
type conn struct {
	socket    net.Conn
	stopWatch func() bool // Keeps the end of the context from closing socket
	reader    *replyReader
	in        *bufio.Reader // Buffers reader
	out       []byte        // Queued commands
	budget    int64         // The bytes that the current reply may still use; negative if it is being discarded
}

// dial connects to a server. Cancelling ctx closes the connection.
func dial(ctx context.Context, source Source) (*conn, error) {
	dialer := &net.Dialer{Timeout: dialTimeout}
	connect := dialer.DialContext
	if source.TLS != nil {
		connect = (&tls.Dialer{NetDialer: dialer, Config: source.TLS}).DialContext
	}
	socket, err := connect(ctx, "tcp", source.Addr)
	if err != nil {
		return nil, err
	}
	reader := &replyReader{socket, idleTimeout}
	return &conn{
		socket:    socket,
		reader:    reader,
		stopWatch: context.AfterFunc(ctx, func() { socket.Close() }),
		in:        bufio.NewReaderSize(reader, 64<<10),
	}, nil
}

func (c *conn) close() {
	c.stopWatch()
	c.socket.Close()
}

// replyReader reads from a server that owes a reply, so silence and the end of the stream are errors.
type replyReader struct {
	socket  net.Conn
	timeout time.Duration // 0 lets a subscriber wait for messages
}

func (r *replyReader) Read(p []byte) (int, error) {
	var deadline time.Time
	if r.timeout > 0 {
		deadline = time.Now().Add(r.timeout)
	}
	if err := r.socket.SetReadDeadline(deadline); err != nil {
		return 0, err
	}
	n, err := r.socket.Read(p)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// queue adds a command, which the next call of receive sends.
func (c *conn) queue(command ...string) {
	c.out = resp.AppendHeader(c.out, '*', int64(len(command)))
	for _, word := range command {
		c.out = resp.AppendBulk(c.out, []byte(word))
	}
}

func (c *conn) do(command ...string) (resp.Value, error) {
	c.queue(command...)
	reply, err := c.receive()
	if err != nil {
		return reply, fmt.Errorf("%s: %w", command[0], err)
	}
	return reply, nil
}

func (c *conn) authenticate(source Source) (err error) {
	switch {
	case source.Username != "" && source.Username != "default":
		_, err = c.do("AUTH", source.Username, source.Password)
	case source.Password != "":
		_, err = c.do("AUTH", source.Password) // Redis 5 has no usernames.
	}
	return err
}

// readInfo returns the fields of one section of INFO, or of the default sections.
func (c *conn) readInfo(section ...string) (serverInfo, error) {
	reply, err := c.do(append([]string{"INFO"}, section...)...)
	return parseFields(string(reply.Bytes), "\n", ":"), err
}

// receive returns the next reply. The connection remains usable after an error unless isFatal holds.
func (c *conn) receive() (resp.Value, error) {
	if err := c.flush(); err != nil {
		return resp.Null, err
	}
	c.budget = kv.MaxValueLen
	reply, err := c.readValue(0)
	switch {
	case err != nil:
		return resp.Null, err
	case c.budget < 0:
		return resp.Null, errTooLarge
	case reply.IsError():
		return resp.Null, ServerError(reply.Bytes)
	}
	return reply, nil
}

// isFatal reports whether an error concerns the connection or the whole server, and not only one request.
func isFatal(err error) bool {
	if err == nil || errors.Is(err, errTooLarge) {
		return false
	}
	return !errors.As(err, new(ServerError)) || hasCode(err, "BUSY", "LOADING", "MASTERDOWN", "NOAUTH")
}

// hasCode reports whether err is an error reply whose first word is one of codes.
func hasCode(err error, codes ...string) bool {
	reply, _ := errors.AsType[ServerError](err)
	code, _, _ := strings.Cut(string(reply), " ")
	return slices.Contains(codes, code)
}

func (c *conn) flush() error {
	if len(c.out) == 0 {
		return nil
	}
	if err := c.socket.SetWriteDeadline(time.Now().Add(idleTimeout)); err != nil {
		return err
	}
	_, err := c.socket.Write(c.out)
	c.out = c.out[:0]
	return err
}

func (c *conn) readValue(depth int) (resp.Value, error) {
	line, err := c.in.ReadSlice('\n')
	if err != nil {
		return resp.Null, err
	}
	text := string(bytes.TrimSuffix(line[1:], []byte("\r\n")))
	switch {
	case line[0] == '+' && depth == 0:
		return resp.Status(text), nil
	case line[0] == '-' && depth == 0:
		return resp.Error(text), nil
	}
	switch n, err := strconv.ParseInt(text, 10, 64); {
	case err != nil:
	case line[0] == ':':
		return resp.Int(n), nil
	case n < 0:
		return resp.Null, nil
	case line[0] == '$':
		return c.readBulk(n)
	case line[0] == '*' && depth < maxReplyDepth:
		return c.readArray(n, depth+1)
	}
	return resp.Null, errNotRESP
}

// reserve reports whether the reply may use n more bytes.
func (c *conn) reserve(n int64) bool {
	c.budget = max(c.budget-n, -1)
	return c.budget >= 0
}

func (c *conn) readBulk(size int64) (bulk resp.Value, err error) {
	if c.reserve(size) {
		bulk = resp.Bulk(make([]byte, size))
		_, err = io.ReadFull(c.in, bulk.Bytes)
	} else {
		_, err = io.CopyN(io.Discard, c.in, size)
	}
	if err == nil {
		_, err = c.in.Discard(len("\r\n"))
	}
	return bulk, err
}

func (c *conn) readArray(length int64, depth int) (resp.Value, error) {
	if length > 2*maxMembers {
		c.budget = -1
	}
	array := resp.Array()
	for range length {
		element, err := c.readValue(depth)
		if err != nil {
			return resp.Null, err
		}
		if c.reserve(1) {
			array.Elems = append(array.Elems, element)
		}
	}
	return array, nil
}
