package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	"unkai/internal/peer/positions"

	"unkai/internal/core/kv"
)

// This file is the dialer's side of a new connection: TCP, then TLS if it is configured, and then the exchange of
// hellos (handshake.go). accept.go is the other side.

// establishedConn is a connection with the hellos that both sides have sent.
type establishedConn struct {
	net.Conn
	localHello, remoteHello hello
	link                    *positions.Link // Nil unless the two sides exchange positions
	roundTrip               time.Duration   // Of the hellos; set only for the dialer
}

// dial connects to addr. Unless want is 0, the node there must have that ID.
func (t *Transport) dial(ctx context.Context, addr string, class connClass, want kv.NodeID) (*establishedConn, error) {
	tlsConfig := t.clientTLS(addr)
	hc, err := t.dialOnce(ctx, addr, class, want, tlsConfig)
	canFallBack := tlsConfig != nil && t.cfg.AllowPlaintext
	gotNoHello := err != nil && hc != nil && hc.remoteHello.self == 0
	if canFallBack && gotNoHello && !errors.Is(err, context.DeadlineExceeded) { // The node may not use TLS yet
		hc, err = t.dialOnce(ctx, addr, class, want, nil)
	}
	if errors.Is(err, ErrOtherCluster) {
		t.reportMismatch(addr, &hc.remoteHello)
	}
	if err != nil {
		return nil, err
	}
	return hc, nil
}

// dialOnce connects and runs the handshake, in plaintext if tlsConfig is nil. If the handshake
// fails, it also returns whatever hello it received. If the dial fails, the connection is nil.
func (t *Transport) dialOnce(
	ctx context.Context, addr string, class connClass, want kv.NodeID, tlsConfig *tls.Config,
) (*establishedConn, error) {
	start, timeout := time.Now(), t.scaleTimeout(dialTimeout)
	dialCtx, cancelDial := context.WithTimeout(ctx, timeout)
	defer cancelDial()
	c, err := t.cfg.Dial(dialCtx, addr)
	if err != nil {
		return nil, fmt.Errorf("dialing %s: %w", addr, err)
	}
	// The TCP handshake took one round trip, which predicts the duration of the others.
	ctx, cancel := context.WithTimeout(ctx, timeout+(dialRoundTrips-1)*time.Since(start))
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	hc, err := t.setUpConn(ctx, c, class, want, tlsConfig)
	if !stop() {
		err = ctx.Err() // Report the cause instead of "connection closed"
		if errors.Is(err, context.DeadlineExceeded) {
			err = fmt.Errorf("%w: the node is stalled, or this is not its --peer address", err)
		}
	}
	if err != nil {
		_ = c.Close()
		return hc, &HandshakeError{Addr: addr, Node: hc.remoteHello.self, Err: t.explainHangUp(err, tlsConfig != nil)}
	}
	return hc, nil
}

// explainHangUp adds the likely cause if a node closed the connection during the handshake. A node
// sends no reason when only one side uses TLS.
func (t *Transport) explainHangUp(err error, usedTLS bool) error {
	keyFlag := "--peer-key"
	if t.cfg.Gateway {
		keyFlag = "--key"
	}
	switch {
	case !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET):
		return err
	case usedTLS:
		return fmt.Errorf("%w: the node closed the connection; if the cluster does not use TLS between nodes, omit --tls-ca and %s",
			err, keyFlag)
	}
	return fmt.Errorf("%w: the node closed the connection; if it requires TLS, set --tls-ca and --tls-cert, or %s",
		err, keyFlag)
}

// setUpConn runs the TLS handshake, if any, and exchanges the hellos. Its result is never nil.
func (t *Transport) setUpConn(
	ctx context.Context, c net.Conn, class connClass, want kv.NodeID, tlsConfig *tls.Config,
) (*establishedConn, error) {
	if tlsConfig != nil {
		tlsConn := tls.Client(c, tlsConfig)
		if err := tlsConn.HandshakeContext(ctx); err != nil {
			return new(establishedConn), err
		}
		c = tlsConn
	}
	if t.cfg.Gateway && class != classDiscover {
		class += classGatewaySmall - classSmall // The gateway class with the same purpose
	}
	start := time.Now()
	hc, err := t.clientHandshake(c, class, want)
	hc.roundTrip = time.Since(start)
	return hc, err
}

func (t *Transport) clientTLS(addr string) *tls.Config {
	if t.cfg.TLSForHost == nil {
		return t.cfg.TLS
	}
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		host = addr
	}
	return t.cfg.TLSForHost(host)
}

// handshakeTimeout is how long a listener waits for the TLS handshake and the hello together.
// A connection that sends nothing would otherwise hold a goroutine and a socket indefinitely.
const handshakeTimeout = 2 * time.Second

// scaleTimeout extends d by up to a factor of 4 while this process has scheduling delays. Otherwise
// many nodes starting on one machine might never connect.
func (t *Transport) scaleTimeout(d time.Duration) time.Duration {
	return d * time.Duration(t.localDelay.timeoutTicks(t.clock.currentTick())) / time.Duration(minTimeoutTicks)
}
