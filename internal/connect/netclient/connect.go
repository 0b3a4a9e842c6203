package netclient

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"time"

	"unkai/internal/base/humanize"
)

// This file dials a server's memcached port and logs in. The server's list of SASL mechanisms carries the cluster's
// fingerprint, so a [ClusterPin] can reject another cluster before the password is sent.

// The parts of the memcached binary protocol that SASL needs.
const (
	saslList           = 0x20
	saslStart          = 0x21
	saslUnknownCommand = 0x81
	maxLoginReply      = 1 << 10 // In bytes; also limits a text reply
)

// connectTimeout limits each step of opening a connection.
const connectTimeout = 10 * time.Second

// ErrAuth means that the server rejected the credentials, or requires some.
var ErrAuth error = deniedError("authentication failed")

var (
	errLoginDeferred = errors.New("the server has not checked the password")
	errNoUsers       = errors.New("the server has no users")
	errBinaryOnly    = errors.New("the server closed the connection after SASL")
)

// Connect opens a connection that is authenticated and ready for text commands. An address that
// contains a slash is the path of a Unix socket.
func Connect(ctx context.Context, cfg *Config, addr string) (net.Conn, error) {
	return cfg.connect(ctx, addr, func(fingerprint uint64) error { return cfg.Cluster.Check(addr, fingerprint) })
}

func (cfg *Config) connect(
	ctx context.Context, addr string, checkCluster func(fingerprint uint64) error,
) (net.Conn, error) {
	if cfg.Username == "" {
		return cfg.dialAddr(ctx, addr)
	}
	stop := func() bool { return true } // Detaches the latest connection from ctx; a login may dial twice
	l := credentials{user: cfg.Username, password: cfg.Password, checkCluster: checkCluster}
	c, err := l.logIn(func() (net.Conn, error) {
		stop()
		c, err := cfg.dialAddr(ctx, addr)
		if err == nil {
			stop = context.AfterFunc(ctx, func() { _ = c.Close() }) // Interrupts the login
		}
		return c, err
	}, cfg.OnNoUsers)
	if !stop() && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return c, err
}

func (cfg *Config) dialAddr(ctx context.Context, addr string) (net.Conn, error) {
	if cfg.Dial != nil {
		return cfg.Dial(ctx, addr)
	}
	network, dialer := "tcp", &net.Dialer{Timeout: connectTimeout}
	if isSocketPath(addr) {
		network = "unix"
	}
	if cfg.TLS != nil {
		return (&tls.Dialer{NetDialer: dialer, Config: cfg.TLS}).DialContext(ctx, network, addr)
	}
	return dialer.DialContext(ctx, network, addr)
}

func isSocketPath(addr string) bool { return strings.Contains(addr, "/") }

// Login dials a connection and authenticates it for text commands. It uses SASL, because a server
// that does not know the user treats memcached's text login as an ordinary set. If the server has
// no users, Login calls onNoUsers, unless it is nil, and returns an unauthenticated connection.
func Login(dial func() (net.Conn, error), user, password string, onNoUsers func()) (net.Conn, error) {
	return credentials{user: user, password: password}.logIn(dial, onNoUsers)
}

func (l credentials) logIn(dial func() (net.Conn, error), onNoUsers func()) (net.Conn, error) {
	c, err := dialAndRun(dial, l.authenticate)
	switch {
	case errors.Is(err, errNoUsers):
		if onNoUsers != nil {
			onNoUsers()
		}
		return dial()
	case errors.Is(err, errBinaryOnly): // It has accepted the password, but allows no text commands after SASL
		return dialAndRun(dial, l.authenticateByText)
	}
	return c, err
}

func dialAndRun(dial func() (net.Conn, error), handshake func(net.Conn) error) (net.Conn, error) {
	c, err := dial()
	if err != nil {
		return nil, err
	}
	if err = c.SetDeadline(time.Now().Add(connectTimeout)); err == nil {
		err = handshake(c)
	}
	if err == nil {
		err = c.SetDeadline(time.Time{})
	}
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	return c, nil
}

type credentials struct {
	user, password string
	// checkCluster, if set, can reject a server before it receives the password.
	checkCluster func(fingerprint uint64) error
}

// authenticate logs in with SASL PLAIN and switches the connection to the text protocol. It sends
// the password only to a server that offers PLAIN.
func (l credentials) authenticate(c net.Conn) error {
	offer, err := sendSASLRequest(c, saslList, "", "")
	switch {
	case err != nil:
		return fmt.Errorf("log in: %w", err)
	case offer.Status == saslUnknownCommand:
		return errNoUsers
	case offer.Status != 0 || !bytes.Contains(offer.Value, []byte("PLAIN")):
		return fmt.Errorf("log in: the server does not offer SASL PLAIN: %q", offer.Value)
	case l.checkCluster != nil:
		if err := l.checkCluster(offer.CAS); err != nil { // That field has the fingerprint
			return err
		}
	}
	result, err := sendSASLRequest(c, saslStart, "PLAIN", "\x00"+l.user+"\x00"+l.password)
	if err != nil {
		return fmt.Errorf("log in: %w", err)
	}
	if result.Status != 0 {
		return l.rejectionError(string(result.Value))
	}
	reply, err := sendTextRequest(c, "mn\r\n")
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		return errBinaryOnly
	case err == nil && reply != "MN":
		return l.rejectionError(reply)
	}
	return err
}

// authenticateByText sends the text login. Its flags and TTL are not numbers: a login ignores both,
// and a server that treats the request as a set rejects it.
func (l credentials) authenticateByText(c net.Conn) error {
	reply, err := sendTextRequest(c, fmt.Sprintf("set login - - %d\r\n%s %s\r\n",
		len(l.user)+1+len(l.password), l.user, l.password))
	if err != nil {
		return fmt.Errorf("log in: %w", err)
	}
	if reply != "STORED" {
		return l.rejectionError(reply)
	}
	return nil
}

func (l credentials) rejectionError(reply string) error {
	if strings.HasPrefix(reply, "SERVER_ERROR") {
		return fmt.Errorf("%w: %s", errLoginDeferred, humanize.ReplaceUnprintable(reply))
	}
	return fmt.Errorf("%w for user %s (%s)",
		ErrAuth, humanize.ReplaceUnprintable(l.user), humanize.ReplaceUnprintable(reply))
}

func sendSASLRequest(c net.Conn, opcode byte, key, value string) (BinaryReply, error) {
	reply, err := SendBinaryRequest(c, opcode, key, value, maxLoginReply)
	if errors.Is(err, errNotBinary) {
		err = fmt.Errorf("%w: use the --listen address of a node or gateway", err)
	}
	return reply, err
}

// sendTextRequest sends a request and reads one line, byte by byte, so that nothing after it is
// consumed.
func sendTextRequest(c net.Conn, request string) (string, error) {
	if _, err := io.WriteString(c, request); err != nil {
		return "", err
	}
	var line []byte
	one := make([]byte, 1)
	for len(line) < maxLoginReply && !bytes.HasSuffix(line, []byte("\r\n")) {
		if _, err := io.ReadFull(c, one); err != nil {
			return "", err
		}
		line = append(line, one...)
	}
	return strings.TrimSpace(string(line)), nil
}
