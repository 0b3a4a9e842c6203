package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"time"

	"unkai"
)

// claim is who uses a node id at this moment, and on how many connections.
type claim struct {
	run     uint64
	conns   int
	silence *silence
}

// claimant is who claims an id. Gateways choose theirs, and take none from a node.
type claimant struct {
	id      unkai.NodeID
	gateway bool
}

func (h *hello) claimant() claimant { return claimant{h.self, h.lane.ofGateway()} }

// errCrowded is said of connections beyond Config.MaxIncoming.
var errCrowded = errors.New("too many connections")

// errGateways is said of connections beyond Config.MaxGateways.
var errGateways = errors.New("too many gateway connections; raise the open file limit")

// errGatewayKey is said of who wants to be a node, and has the key or certificate of gateways.
var errGatewayKey = errors.New("a gateway key or certificate cannot be used to connect as a node")

// place counts a connection of a gateway among those, and not among the nodes' any more: no
// gateway takes the place of a node. p.mu is held.
func (p *Transport) place(i *inbound, n int) {
	if i.gateway {
		p.gateways += n
		p.accepted -= n
	}
}

// GatewayCount is how many gateways are connected to this node.
func (p *Transport) GatewayCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for c := range p.claims {
		if c.gateway {
			n++
		}
	}
	return n
}

// OldGatewayCount is how many of them are of an earlier release.
func (p *Transport) OldGatewayCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	old := map[unkai.NodeID]bool{}
	for i := range p.in {
		if i.gateway && i.newest < newestVersion {
			old[i.from] = true
		}
	}
	return len(old)
}

// isGateway reports whether the other side has proven to be a gateway.
func (p *Transport) isGateway(c net.Conn) bool {
	t, ok := c.(*tls.Conn)
	return ok && p.cfg.IsGateway != nil && p.cfg.IsGateway(t.ConnectionState())
}

// accept lets others in until the listener is closed.
func (p *Transport) accept() {
	for {
		c, err := p.cfg.Listener.Accept()
		switch {
		case err == nil:
			p.letIn(c)
		case p.ctx.Err() != nil || errors.Is(err, net.ErrClosed):
			return
		default:
			p.cfg.Log.Warn("failed to accept a peer connection", "err", err, "hint", "check the limit on open files")
			select {
			case <-p.ctx.Done():
			case <-time.After(100 * time.Millisecond): // out of descriptors, most likely
			}
		}
	}
}

func (p *Transport) letIn(c net.Conn) {
	p.mu.Lock()
	crowded := p.accepted >= p.cfg.MaxIncoming
	if crowded {
		p.total.RejectedConns++
	} else {
		p.accepted++
	}
	p.mu.Unlock()
	if crowded {
		_ = c.Close()
		p.turnedAway(c, errCrowded)
		return
	}
	p.wg.Go(func() {
		p.host(c)
		p.mu.Lock()
		p.accepted--
		p.mu.Unlock()
	})
}

const (
	// sayAgain is after what time the log says again that a host was turned away for
	// the same reason: it tries twice a second.
	sayAgain = 10 * time.Minute
	maxSaid  = 64
)

// turnedAway tells the log, unless it has just heard that.
func (p *Transport) turnedAway(c net.Conn, err error) {
	host, _, cut := net.SplitHostPort(c.RemoteAddr().String())
	if cut != nil {
		host = c.RemoteAddr().String()
	}
	what, now := host+": "+reason(err), time.Now()
	p.mu.Lock()
	at, said := p.said[what]
	said = said && now.Sub(at) < sayAgain
	if !said {
		if len(p.said) >= maxSaid {
			clear(p.said)
		}
		p.said[what] = now
	}
	p.mu.Unlock()
	level := slog.LevelWarn
	if said || errors.Is(err, errYourself) { // who begins a cluster with others looks at its own address, too
		level = slog.LevelDebug
	}
	p.cfg.Log.Log(p.ctx, level, "rejected a peer connection", "from", c.RemoteAddr(), "err", err,
		"hint", "check that the other process belongs to this cluster, connects to the right port, and has a matching key or certificate")
}

// host does all there is to do on a connection of another node.
func (p *Transport) host(raw net.Conn) {
	ctx, cancel := context.WithTimeout(p.ctx, p.within(handshakeTime))
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	c, first, err := p.firstByte(ctx, raw)
	if err == nil && first != firstByte && p.cfg.OnOtherProtocol != nil {
		if stop() {
			p.cfg.OnOtherProtocol(first, &unread{Conn: c, b: []byte{first}})
		}
		return
	}
	var g *greeted
	if err == nil {
		g, err = p.welcome(&unread{Conn: c, b: []byte{first}}, p.isGateway(c))
	}
	if !stop() {
		if err == nil && g.stays() {
			p.unclaim(&g.theirs)
		}
		err = errors.Join(err, ctx.Err())
	}
	if err != nil {
		_ = raw.Close()
		if p.ctx.Err() == nil {
			p.turnedAway(raw, err)
			p.mu.Lock()
			p.total.RejectedConns++
			p.mu.Unlock()
		}
		return
	}
	if !g.stays() {
		_ = c.Close()
		return
	}
	g.Conn = c
	p.listen(g)
}

func (p *Transport) firstByte(ctx context.Context, c net.Conn) (net.Conn, byte, error) {
	var b [1]byte
	if p.server != nil {
		if p.cfg.AllowPlaintext {
			if _, err := io.ReadFull(c, b[:]); err != nil {
				return nil, 0, fmt.Errorf("waiting for the first byte: %w", err)
			}
			if b[0] == firstByte {
				return c, b[0], nil
			}
			c = &unread{Conn: c, b: []byte{b[0]}}
		}
		t := tls.Server(c, p.server)
		if err := t.HandshakeContext(ctx); err != nil {
			return nil, 0, fmt.Errorf("setting up TLS: %w", err)
		}
		c = t
	}
	if _, err := io.ReadFull(c, b[:]); err != nil {
		return nil, 0, fmt.Errorf("waiting for the first byte: %w", err)
	}
	return c, b[0], nil
}

// unread is a connection whose first bytes are read again.
type unread struct {
	net.Conn
	b []byte
}

func (u *unread) Read(b []byte) (int, error) {
	if len(u.b) == 0 {
		return u.Conn.Read(b)
	}
	n := copy(b, u.b)
	u.b = u.b[n:]
	return n, nil
}

// welcome is the listener's side of the handshake. When there is no error, the
// caller is counted as a user of its id if it is going to stay.
func (p *Transport) welcome(c net.Conn, gateway bool) (*greeted, error) {
	theirs, err := readHello(c)
	if err != nil {
		return nil, err
	}
	mine := p.hello()
	if theirs.lane.ofGateway() {
		mine.lane = theirs.lane
	} else if gateway && theirs.lane != meeting {
		return nil, errGatewayKey
	}
	mine.verdict = judgeHello(&mine, &theirs)
	stays := mine.verdict == welcome && theirs.lane != meeting
	if stays && !p.claim(&theirs) {
		mine.verdict, stays = sameID, false
		p.doubt(theirs.self) // it may have been started again
	}
	_, err = c.Write(mine.append(nil))
	if mine.verdict != welcome {
		return nil, fmt.Errorf("node %s: %w", theirs.self, explain(mine.verdict, &mine, &theirs))
	}
	if err != nil {
		if stays {
			p.unclaim(&theirs)
		}
		return nil, fmt.Errorf("sending the handshake: %w", err)
	}
	return &greeted{c, mine, theirs}, nil
}

// stays reports whether questions are to follow the handshake.
func (g *greeted) stays() bool { return g.theirs.lane != meeting }

// claim notes that a process uses a node id, unless another one does.
func (p *Transport) claim(h *hello) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	have := p.claims[h.claimant()]
	if have == nil {
		have = &claim{run: h.run, silence: new(silence)}
		if r := (*p.peers.Load())[h.self]; r != nil && !h.lane.ofGateway() {
			have.silence = r.silence
		}
		p.claims[h.claimant()] = have
	}
	if have.run != h.run {
		return false
	}
	have.conns++
	return true
}

func (p *Transport) unclaim(h *hello) {
	p.mu.Lock()
	defer p.mu.Unlock()
	have := p.claims[h.claimant()]
	if have.conns--; have.conns == 0 {
		delete(p.claims, h.claimant())
	}
}

// listen answers what is asked on a connection until it ends.
func (p *Transport) listen(g *greeted) {
	defer p.unclaim(&g.theirs)
	i := newInbound(p, g.theirs.self, g.theirs.lane)
	i.mine, i.theirs, i.newest = g.mine.cluster, g.theirs.cluster, g.theirs.newest
	i.quiet = i.gateway || i.newest >= quietVersion
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		_ = g.Close()
		return
	}
	if i.gateway && p.gateways >= p.cfg.MaxGateways {
		p.total.RejectedConns++
		p.mu.Unlock()
		_ = g.Close()
		p.turnedAway(g, errGateways)
		return
	}
	p.in[i] = struct{}{}
	p.place(i, 1)
	p.mu.Unlock()
	err := i.run(g.Conn, i.read)
	p.mu.Lock()
	delete(p.in, i)
	p.place(i, -1)
	i.addTo(&p.total)
	p.mu.Unlock()
	select {
	case p.hungUp <- struct{}{}:
	default:
	}
	if p.ctx.Err() == nil {
		level := p.cfg.Log.Debug // of one that is away this node's own connection tells
		if errors.Is(err, errLength) || errors.Is(err, errChecksum) || errors.Is(err, errWhat) {
			level = p.cfg.Log.Warn
		}
		level("incoming peer connection closed", "node", g.theirs.self, "from", g.RemoteAddr(), "err", err)
	}
}
