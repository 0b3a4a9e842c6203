package netclient

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
)

// This file has the requests that tools send to one particular server.

// ErrLoginRequired is an ErrAuth: the server rejected a request on an unauthenticated connection.
var ErrLoginRequired = fmt.Errorf("%w: the server requires a username and password", ErrAuth)

// NewPinned returns a Client that sends every operation to addr, once. It connects on first use, and
// ignores the addresses in cfg.
func NewPinned(cfg Config, addr string) *Client {
	cfg.Addrs = []string{addr}
	cfg.DisableRouting = true
	cfg.DisableRetries = true
	cfg.Conns = 1
	return New(cfg)
}

// IsConnectionError reports whether the error of a result is anything other than a server's reply.
func IsConnectionError(err error) bool {
	_, isReply := errors.AsType[*ServerError](err)
	return err != nil && !isReply
}

// LoginByText authenticates a connection with the text login, as memcached -Y requires. The caller
// sets the deadline.
func LoginByText(c net.Conn, user, password string) error {
	return credentials{user: user, password: password}.authenticateByText(c)
}

// ReadStats sends a command such as "stats settings" on c, and reads the reply from r, which
// buffers c. The caller sets the deadline.
func ReadStats(c net.Conn, r *bufio.Reader, command string) (map[string]string, error) {
	if _, err := io.WriteString(c, command+"\r\n"); err != nil {
		return nil, err
	}
	replies := replyReader{Reader: r}
	return replies.readStats()
}
