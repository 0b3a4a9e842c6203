package peer

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
)

// This file is the listener's side of a connection. It accepts the connection, checks the dialer's hello, and
// serves the connection until it closes. The first process that connects with a node ID claims that ID, and others
// are rejected until its connections have closed.

// idClaim records which process uses a node ID, and on how many inbound connections.
type idClaim struct {
	bootID   uint64           // Identifies the process
	address  string           // Its peer address, or only its host
	conns    int              // The claim is deleted when this reaches 0
	detector *failureDetector // Shared by all connections with the node
}

// claimKey identifies an idClaim. Gateways choose their own IDs, so they have a separate ID space.
type claimKey struct {
	id      kv.NodeID
	gateway bool
}

func (h *hello) claimKey() claimKey { return claimKey{h.self, h.class.isGateway()} }

var errTooManyConns = errors.New("too many connections")

var errTooManyGateways = errors.New("too many gateway connections; raise the open file limit")

var errGatewayKey = errors.New("a gateway key or certificate cannot be used to connect as a node")

// countGatewayConn moves a gateway's connection from the node count to the gateway count (delta 1)
// or back (delta -1), so that a gateway uses a slot for nodes only during its handshake. t.mu must be held.
func (t *Transport) countGatewayConn(i *inbound, delta int) {
	if i.gateway {
		t.gatewayConns += delta
		t.nodeConns -= delta
	}
}

// GatewayAddresses returns the IP address of each gateway that is connected to this node.
func (t *Transport) GatewayAddresses() map[kv.NodeID]string {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := map[kv.NodeID]string{}
	for i := range t.in {
		if i.gateway {
			out[i.from] = i.remoteHost
		}
	}
	return out
}

// remoteHost returns the address of the other side of c, without the port.
func remoteHost(c net.Conn) string {
	host, _, err := net.SplitHostPort(c.RemoteAddr().String())
	if err != nil {
		return c.RemoteAddr().String()
	}
	return host
}

// OldGatewayCount returns the number of connected gateways that use an earlier protocol version.
func (t *Transport) OldGatewayCount() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	old := map[kv.NodeID]bool{}
	for i := range t.in {
		if i.gateway && i.remoteVersion < newestVersion {
			old[i.from] = true
		}
	}
	return len(old)
}

// isGateway reports whether the other side authenticated as a gateway.
func (t *Transport) isGateway(c net.Conn) bool {
	tlsConn, ok := c.(*tls.Conn)
	return ok && t.cfg.IsGateway != nil && t.cfg.IsGateway(tlsConn.ConnectionState())
}

func (t *Transport) acceptLoop() {
	for {
		c, err := t.cfg.Listener.Accept()
		switch {
		case err == nil:
			t.startInbound(c)
		case t.ctx.Err() != nil || errors.Is(err, net.ErrClosed):
			return
		default:
			t.cfg.Log.Warn("failed to accept a peer connection", "err", err, "hint", "check the limit on open files")
			_ = wait.Sleep(t.ctx, 100*time.Millisecond) // Most likely out of file descriptors
		}
	}
}

func (t *Transport) startInbound(c net.Conn) {
	t.mu.Lock()
	atLimit := t.nodeConns >= t.cfg.MaxIncoming
	if !atLimit {
		t.nodeConns++
	}
	t.mu.Unlock()
	if atLimit {
		_ = c.Close()
		t.logRejection(c, errTooManyConns)
		return
	}
	t.wg.Go(func() {
		t.handleConn(c)
		t.mu.Lock()
		t.nodeConns--
		t.mu.Unlock()
	})
}

// rejectLogInterval limits warnings per host and reason. A rejected node retries once or twice per second.
const rejectLogInterval = 10 * time.Minute

// isHangUp reports whether a handshake failed only because the other side closed the connection.
// A port probe does that, and so does a slow node whose dial timed out. Neither has a wrong key,
// and the node reports its own failure.
func isHangUp(err error) bool {
	hangUps := []error{io.EOF, io.ErrUnexpectedEOF, io.ErrClosedPipe, syscall.EPIPE, syscall.ECONNRESET}
	return slices.ContainsFunc(hangUps, func(target error) bool { return errors.Is(err, target) })
}

// logRejection logs a rejected connection. Repeats and hang-ups are logged at debug level.
func (t *Transport) logRejection(c net.Conn, err error) {
	_, isDue := t.rejectionLog.Allow(remoteHost(c)+": "+errorWithoutAddrs(err), rejectLogInterval)
	isExpected := isHangUp(err) || errors.Is(err, errSelfDial) // A bootstrapping node also dials its own address
	logLevel := slog.LevelWarn
	if !isDue || isExpected {
		logLevel = slog.LevelDebug
	}
	t.cfg.Log.Log(t.ctx, logLevel, "rejected a peer connection", "from", c.RemoteAddr(), "err", err,
		"hint", "check that the other process belongs to this cluster, connects to the right port, and has a matching key or certificate")
}

// handleConn runs the handshake on an accepted connection and then serves it until it closes.
func (t *Transport) handleConn(raw net.Conn) {
	ctx, cancel := context.WithTimeout(t.ctx, t.scaleTimeout(handshakeTimeout))
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	c, first, err := t.readFirstByte(ctx, raw)
	var hc *establishedConn
	if err == nil {
		_, usesTLS := c.(*tls.Conn)
		hc, err = t.serverHandshake(&prefixedConn{Conn: c, prefix: []byte{first}}, t.isGateway(c), usesTLS)
	}
	// If stop fails, the timeout or Close has already closed the connection.
	if !stop() {
		if err == nil && hc.isPersistent() {
			t.releaseID(&hc.remoteHello)
		}
		err = errors.Join(err, ctx.Err())
	}
	if err != nil {
		_ = raw.Close()
		if t.ctx.Err() == nil {
			t.logRejection(raw, err)
		}
		return
	}
	if !hc.isPersistent() {
		_ = c.Close()
		return
	}
	hc.Conn = c
	t.serveInbound(hc)
}

// readFirstByte completes the TLS handshake, if any, and reads the first byte of the application
// protocol. It returns the connection to use from then on.
func (t *Transport) readFirstByte(ctx context.Context, c net.Conn) (net.Conn, byte, error) {
	var b [1]byte
	if t.serverTLS != nil {
		if t.cfg.AllowPlaintext {
			if _, err := io.ReadFull(c, b[:]); err != nil {
				return nil, 0, fmt.Errorf("waiting for the first byte: %w", err)
			}
			if b[0] == magicByte {
				return c, b[0], nil
			}
			c = &prefixedConn{Conn: c, prefix: []byte{b[0]}}
		}
		tlsConn := tls.Server(c, t.serverTLS)
		if err := tlsConn.HandshakeContext(ctx); err != nil {
			return nil, 0, fmt.Errorf("setting up TLS: %w", err)
		}
		c = tlsConn
	}
	if _, err := io.ReadFull(c, b[:]); err != nil {
		return nil, 0, fmt.Errorf("waiting for the first byte: %w", err)
	}
	return c, b[0], nil
}

// prefixedConn is a connection that replays bytes that were already read from it.
type prefixedConn struct {
	net.Conn
	prefix []byte
}

func (pc *prefixedConn) Read(b []byte) (int, error) {
	if len(pc.prefix) == 0 {
		return pc.Conn.Read(b)
	}
	n := copy(b, pc.prefix)
	pc.prefix = pc.prefix[n:]
	return n, nil
}

// serverHandshake is the listener's side of the handshake. If it succeeds and the connection is
// persistent, the dialer's ID is claimed and the caller must call releaseID.
func (t *Transport) serverHandshake(c net.Conn, gateway, usesTLS bool) (*establishedConn, error) {
	remote, err := readHello(c)
	if err != nil {
		return nil, err
	}
	if t.hasWithdrawn.Load() { // Another process uses this node's ID; see Duplicate
		return nil, errWithdrawn
	}
	remote.address = cmp.Or(remote.address, remoteHost(c))
	local := t.newHello()
	// A disaster recovery changes the cluster ID. The lineage lists this cluster's other IDs for the dialer.
	if t.cfg.Lineage != nil {
		local.lineage = t.cfg.Lineage(remote.self, remote.class.isGateway())
	}
	// gateway means that the dialer has a gateway's credentials, whereas the class is only what it claims to be.
	if remote.class.isGateway() {
		local.class = remote.class
	} else if gateway && remote.class != classDiscover {
		return nil, errGatewayKey
	}
	local.status = checkHello(&local, &remote)
	persistent := local.status == helloOK && remote.class != classDiscover
	if persistent && !t.claimID(&remote) {
		local.status = helloDuplicateID
		persistent = false
		t.pingNode(remote.self) // The node may have restarted, so check its old connections
	}
	if local.status == helloDuplicateID {
		local.address = t.recordDuplicate(&remote)
	}
	t.reportForeignDial(c, usesTLS, &local, &remote)
	hc := &establishedConn{Conn: c, remoteHello: remote}
	// Each side sends the positions in the other's history that it has seen, which are its evidence. A node whose own
	// history lacks one of them may be running on an old copy of its data. hc.link tracks the positions that this
	// connection carries (positions.go).
	if persistent && sharesHistory(&local, &remote) {
		hc.link = t.newLink(remote.self, remote.class)
	}
	if hc.link != nil {
		hc.link.SetBootID(remote.bootID)
		local.evidence = hc.link.Shown()
		err = t.checkEvidence(hc, usesTLS)
	}
	if err == nil {
		_, err = c.Write(local.appendTo(nil))
	}
	if local.status != helloOK {
		return nil, fmt.Errorf("node %s: %w", remote.self, handshakeError(local.status, &local, &remote))
	}
	if err != nil {
		if persistent {
			t.releaseID(&remote)
		}
		return nil, fmt.Errorf("completing the handshake: %w", err)
	}
	hc.localHello = local
	return hc, nil
}

// isPersistent reports whether the connection carries requests after the handshake.
func (hc *establishedConn) isPersistent() bool { return hc.remoteHello.class != classDiscover }

// claimID registers a connection for the dialer's node ID. It returns false if another process uses
// that ID.
func (t *Transport) claimID(h *hello) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	claim := t.claims[h.claimKey()]
	if claim == nil {
		claim = &idClaim{bootID: h.bootID, address: h.address, detector: new(failureDetector)}
		if r := (*t.peers.Load())[h.self]; r != nil && !h.class.isGateway() {
			claim.detector = r.detector
		}
		t.claims[h.claimKey()] = claim
	}
	if claim.bootID != h.bootID {
		return false
	}
	claim.conns++
	return true
}

// releaseID undoes a successful claimID.
func (t *Transport) releaseID(h *hello) {
	t.mu.Lock()
	defer t.mu.Unlock()
	claim := t.claims[h.claimKey()]
	claim.conns--
	if claim.conns == 0 {
		delete(t.claims, h.claimKey())
	}
}

// serveInbound serves requests until the connection ends, and then releases the dialer's ID.
func (t *Transport) serveInbound(hc *establishedConn) {
	defer t.releaseID(&hc.remoteHello)
	i := newInbound(t, hc.remoteHello.self, hc.remoteHello.class)
	i.recordHandshake(hc)
	i.remoteHost = remoteHost(hc)
	i.remoteIP, _ = netip.ParseAddr(i.remoteHost) // See Config.Admit
	_, usesTLS := hc.Conn.(*tls.Conn)
	i.isPlaintext = !usesTLS
	t.mu.Lock()
	if t.closed { // The dialer may already have sent requests, so it needs the final frame
		i.closeWhenIdle()
		_ = hc.SetDeadline(time.Now().Add(t.drainTimeout)) // After a failure, reads fail too
	}
	if i.gateway && t.gatewayConns >= t.cfg.MaxGateways {
		t.mu.Unlock()
		_ = hc.Close()
		t.logRejection(hc, errTooManyGateways)
		return
	}
	t.in[i] = struct{}{}
	t.countGatewayConn(i, 1)
	t.mu.Unlock()
	if r := (*t.peers.Load())[i.from]; r != nil && hc.remoteHello.class == classSmall {
		r.redialIfDown()
	}
	err := i.run(hc.Conn, i.readRequests)
	t.mu.Lock()
	delete(t.in, i)
	t.countGatewayConn(i, -1)
	t.attributeInboundTraffic(i)
	t.mu.Unlock()
	if t.ctx.Err() == nil {
		logLevel := t.cfg.Log.Debug // The outbound connection already logs an unreachable node
		if errors.Is(err, errLength) || errors.Is(err, errChecksum) || errors.Is(err, errFrameType) {
			logLevel = t.cfg.Log.Warn
		}
		logLevel("incoming peer connection closed", "node", hc.remoteHello.self, "from", hc.RemoteAddr(), "err", err)
	}
}
