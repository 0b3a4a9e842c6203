package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"unkai/internal/core/kv"
)

const (
	// maxEchoBytes fills several packets even with jumbo frames, so a probe fails on a path that drops large packets.
	maxEchoBytes = 32 << 10
	// echoTimeout is how long a probe waits for its response. TCP retransmits a lost packet several times within it.
	echoTimeout = 2 * time.Second
	// MaxProbedNodes bounds the cost of [Transport.ProbeNodes].
	MaxProbedNodes = 8
)

var errLargeMessageLost = fmt.Errorf("small messages arrive, but a message of %d KiB gets no response",
	maxEchoBytes>>10)

// ProbeHandshake opens a new connection to a node and closes it. An open connection does not show that a new
// one would succeed, because it outlives certificates, firewall rules and limits on open files.
func (t *Transport) ProbeHandshake(ctx context.Context, id kv.NodeID) error {
	c, err := t.dialProbe(ctx, id, classDiscover)
	if err != nil {
		return err
	}
	_ = c.Close() // The handshake is complete
	return nil
}

// dialProbe opens a connection as a new process would.
//
// A node may announce an address that belongs to another node. It reports that mistake itself, and its peers find it
// through --join. dialProbe then tries the address of the last connection.
func (t *Transport) dialProbe(ctx context.Context, id kv.NodeID, class connClass) (*establishedConn, error) {
	r := (*t.peers.Load())[id]
	if r == nil {
		return nil, ErrUnreachable
	}
	addr := r.currentAddr()
	c, err := t.dial(ctx, addr, class, id)
	isOtherNode := errors.Is(err, errWrongNode) || errors.Is(err, errSelfDial)
	if last := r.connectedAddr.Load(); isOtherNode && last != nil && *last != addr {
		c, err = t.dial(ctx, *last, class, id)
	}
	if err != nil {
		return nil, err
	}
	if err := t.resolver.lastError(addr); err != nil { // A new process would have no earlier result to use
		_ = c.Close()
		return nil, err
	}
	return c, nil
}

// probeLargeMessage is like ProbeHandshake, but also exchanges a large message.
func (t *Transport) probeLargeMessage(ctx context.Context, id kv.NodeID) error {
	c, err := t.dialProbe(ctx, id, classBulk)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, echoTimeout+dialRoundTrips*c.roundTrip)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	var r frameReader
	if err := exchangeEcho(c, &r, 0); err != nil { // The size is not the cause of this failure
		return err
	}
	// The failure is a timeout, or the peer closes a connection that it finds silent.
	if err := exchangeEcho(c, &r, maxEchoBytes); err != nil {
		return fmt.Errorf("%w (%w); check the MTU", errLargeMessageLost, err)
	}
	return nil
}

// exchangeEcho sends one request, and skips heartbeats until the response arrives.
func exchangeEcho(c net.Conn, r *frameReader, size int) error {
	request := &frame{typ: frameRequest, kind: msgEcho, body: make([]byte, size)}
	if _, err := c.Write(appendFrame(nil, request)); err != nil {
		return err
	}
	for {
		f, err := r.next()
		switch {
		case err != nil:
			return err
		case f != nil && f.typ != frameHeartbeat: // Even a rejection shows that the request has arrived
			return nil
		case f != nil:
			continue
		}
		n, err := c.Read(r.freeSpace())
		if n == 0 && err != nil {
			return err
		}
		r.recordRead(n)
	}
}

// ProbeNodes exchanges a large message with up to MaxProbedNodes of nodes on new connections, and returns the first
// failure. It selects those whose IDs follow its own, so all processes together probe each node about equally often.
//
// restarting is the node that is about to restart, or 0. A failed probe of that node is ignored, because the restart
// may cure it. The exception is a link that loses large messages: it would remain, and the peers would use it again.
func (t *Transport) ProbeNodes(
	ctx context.Context, nodes []kv.NodeID, restarting kv.NodeID, timeout time.Duration,
) error {
	targets := selectSuccessors(t.cfg.Self, nodes)
	results := FanOut(ctx, targets, timeout, func(ctx context.Context, id kv.NodeID) error {
		err := t.probeLargeMessage(ctx, id)
		mayBeCured := id == restarting && !errors.Is(err, errLargeMessageLost)
		if err == nil || mayBeCured {
			return nil
		}
		return fmt.Errorf("a new connection to node %v fails: %w", id, err)
	})
	return cmp.Or(results...)
}

func selectSuccessors(self kv.NodeID, nodes []kv.NodeID) []kv.NodeID {
	ring := slices.DeleteFunc(slices.Sorted(slices.Values(nodes)), func(id kv.NodeID) bool { return id == self })
	next, _ := slices.BinarySearch(ring, self)
	ring = slices.Concat(ring[next:], ring[:next])
	return ring[:min(len(ring), MaxProbedNodes)]
}

// FindOtherNode returns the node that listens at addr, or 0 if that is this process or cannot be determined.
func (t *Transport) FindOtherNode(ctx context.Context, addr string) kv.NodeID {
	c, err := t.dial(ctx, addr, classDiscover, 0)
	if err != nil {
		return 0
	}
	_ = c.Close() // The handshake is complete
	return c.remoteHello.self
}

// DialError returns why the last dial of an unreachable node has failed, or nil if there is no such node.
// It prefers a failed handshake, which can show a wrong setting and not only a stopped node.
func (t *Transport) DialError() (err error) {
	peers := *t.peers.Load()
	for _, id := range slices.Sorted(maps.Keys(peers)) {
		last := peers[id].lastDialError.Load()
		if last == nil || t.IsAlive(id) {
			continue
		}
		if _, isHandshake := errors.AsType[*HandshakeError](*last); isHandshake {
			return *last
		}
		err = *last
	}
	return err
}

// HasWrongVersion reports whether the last dial of a node has failed with ErrWrongVersion. Calls report only that such
// a node is unreachable.
func (t *Transport) HasWrongVersion(id kv.NodeID) bool {
	r := (*t.peers.Load())[id]
	if r == nil {
		return false
	}
	last := r.lastDialError.Load()
	return last != nil && errors.Is(*last, ErrWrongVersion)
}
