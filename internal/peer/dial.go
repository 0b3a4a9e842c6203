package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"unkai"
)

// greeted is a connection whose handshake is done.
type greeted struct {
	net.Conn
	mine, theirs hello
}

// dial connects to the node at addr, which is to be want unless that is 0.
func (p *Transport) dial(ctx context.Context, addr string, l lane, want unkai.NodeID) (*greeted, error) {
	ctx, cancel := context.WithTimeout(ctx, p.within(dialTimeout))
	defer cancel()
	by := p.clientTLS(addr)
	g, err := p.try(ctx, addr, l, want, by)
	if err != nil && by != nil && p.cfg.AllowPlaintext && g != nil && g.theirs.self == 0 { // it did not even say who it is
		g, err = p.try(ctx, addr, l, want, nil)
	}
	if err != nil {
		return nil, err
	}
	return g, nil
}

// try connects by TLS, or without if by is nil. With an error it gives what the other side has
// said before; nil: nobody is there.
func (p *Transport) try(ctx context.Context, addr string, l lane, want unkai.NodeID, by *tls.Config) (*greeted, error) {
	c, err := p.cfg.Dial(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("dialing %s: %w", addr, err)
	}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	g, err := p.meet(ctx, c, l, want, by)
	if !stop() {
		err = ctx.Err() // not that the connection was closed because of it
		if errors.Is(err, context.DeadlineExceeded) {
			err = fmt.Errorf("%w: the node is stalled, or this is not its --peer address", err)
		}
	}
	if err != nil {
		_ = c.Close()
		return g, fmt.Errorf("handshake with %s: %w", addr, err)
	}
	return g, nil
}

func (p *Transport) meet(ctx context.Context, c net.Conn, l lane, want unkai.NodeID, by *tls.Config) (*greeted, error) {
	if by != nil {
		t := tls.Client(c, by)
		if err := t.HandshakeContext(ctx); err != nil {
			return new(greeted), err
		}
		c = t
	}
	if p.cfg.Gateway && l != meeting {
		l += gatewaySmall - small
	}
	mine, theirs, err := p.greet(c, l, want)
	return &greeted{c, mine, theirs}, err
}

// clientTLS is how the node at addr is talked to; nil: without TLS.
func (p *Transport) clientTLS(addr string) *tls.Config {
	if p.cfg.TLSForHost == nil {
		return p.cfg.TLS
	}
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		host = addr
	}
	return p.cfg.TLSForHost(host)
}

// handshakeTime is how long another node may take to say who it is.
const handshakeTime = 2 * time.Second

// within is how long others may take for what they have the time d for: up to four times that while
// this node is late itself, or many that start on one machine would never meet.
func (p *Transport) within(d time.Duration) time.Duration {
	return d * time.Duration(p.late.most(p.clock.tick())) / time.Duration(leastSilence)
}
