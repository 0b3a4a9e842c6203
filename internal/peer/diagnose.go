package peer

import (
	"context"
	"errors"
	"maps"
	"slices"

	"unkai"
)

// ProbeHandshake opens a new connection to a node and closes it. An open connection does not show that a new
// one would succeed, because it outlives certificates, firewall rules and limits on open files.
// laneDiscover tells the listener that no calls will follow the handshake.
func (t *Transport) ProbeHandshake(ctx context.Context, id unkai.NodeID) error {
	r := (*t.peers.Load())[id]
	if r == nil {
		return ErrUnreachable
	}
	c, err := t.dial(ctx, r.currentAddr(), laneDiscover, id)
	if err != nil {
		return err
	}
	_ = c.Close() // The handshake is complete
	return nil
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
