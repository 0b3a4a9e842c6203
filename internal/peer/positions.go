package peer

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"unkai/internal/core/history"
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
	"unkai/internal/peer/positions"
)

// This file detects a node that runs on an old copy of its data (package positions). A node's position is its current
// run and its progress in that run, such as the number of commits. Its peers remember the positions as evidence. In a
// handshake, each side checks that its own history contains the other's evidence.
//
// Each frame then carries an advance: the number of commits that its sender has made since its previous frame. A
// position frame carries the whole position. It is sent at the start of a connection, and whenever the advance is too
// large or more than the commit has changed.

// tracker returns nil unless this node tracks positions.
func (t *Transport) tracker() *positions.Tracker {
	if t.cfg.Positions == nil {
		return nil
	}
	return t.cfg.Positions()
}

// newLink returns nil unless a connection of the class carries positions.
func (t *Transport) newLink(other kv.NodeID, class connClass) *positions.Link {
	if class != classSmall && class != classBulk {
		return nil
	}
	if tracker := t.tracker(); tracker != nil {
		return tracker.NewLink(other)
	}
	return nil
}

// sharesHistory reports whether the positions of two processes can refer to the same cluster. A joining node has no
// cluster yet, but keeps its connections once it has one.
func sharesHistory(a, b *hello) bool {
	return a.cluster == b.cluster || a.cluster == 0 || b.cluster == 0
}

// checkTrust returns an error unless this node may act on a dialer's hello. Config.Admit otherwise applies only to
// requests. id is 0 for a dialer of another cluster, whose ID proves nothing.
func (t *Transport) checkTrust(c net.Conn, usesTLS bool, id kv.NodeID) error {
	if usesTLS || t.cfg.Admit == nil {
		return nil
	}
	host, _ := netip.ParseAddr(remoteHost(c))
	return t.cfg.Admit(id, false /* isGateway */, host)
}

// checkEvidence checks a dialer's evidence. This node must not act on the evidence of a dialer that it cannot trust,
// but cannot just ignore it either: the dialer would take this node's next position as proof that the check has
// passed. Such a dialer is therefore rejected.
func (t *Transport) checkEvidence(hc *establishedConn, usesTLS bool) error {
	evidence := hc.remoteHello.evidence
	if len(evidence) > 0 {
		if err := t.checkTrust(hc.Conn, usesTLS, hc.remoteHello.self); err != nil {
			return fmt.Errorf("node %v knows a state of this node, which may be an old copy: %w", hc.remoteHello.self,
				err)
		}
	}
	return hc.link.Check(evidence)
}

// queuePosition returns the advance of the frame that is queued next, after it has queued a position frame if
// necessary. A large frame is sent out of order, so it cannot carry an advance. A control message always gets a
// position frame: such messages are rare, and only a whole position updates history.Position.Received at the other
// node. fc.mu must be held.
func (fc *framedConn) queuePosition(next Kind, isLarge bool) (advance uint8) {
	if !isLarge && next != MsgControl {
		if commits, ok := fc.link.Advance(maxAdvance); ok {
			return uint8(commits)
		}
	}
	if p := fc.link.Position(); p != (history.Position{}) {
		var buf [history.MaxPositionLen]byte
		f := &frame{typ: framePosition, body: history.AppendPosition(buf[:0], p)}
		fc.sendBuf = appendFrame(fc.sendBuf, f)
		fc.queuedBytes += frameOverhead + len(f.body)
	}
	return 0
}

// receivePosition records the position that a frame carries. It must precede any other use of the frame.
func (fc *framedConn) receivePosition(f *frame) error {
	if f.typ != framePosition {
		return fc.link.ReceiveAdvance(uint64(f.advance))
	}
	in := wire.NewReader(f.body)
	p := history.ReadPosition(in)
	if in.Failed() {
		return errLength
	}
	return fc.link.Receive(p)
}

// Reconnect closes the connections with the given nodes, so that they check this node's evidence again.
func (t *Transport) Reconnect(ids []kv.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range t.in {
		if !i.gateway && slices.Contains(ids, i.from) {
			i.closeWithError(positions.ErrUnchecked)
		}
	}
	for o := range t.out {
		if slices.Contains(ids, o.remote.id) {
			o.closeWithError(positions.ErrUnchecked)
		}
	}
}

// maxHistoryLen is the maximum length that appendHistory adds.
const maxHistoryLen = 1 + 2*4 + history.MaxEvidence*history.MaxPositionLen + 8*maxManagers

// appendHistory appends the evidence, and then the dialer's [Expectation]. That is the number of managers that form a
// majority (1 byte), and the managers that the dialer can reach. Each list starts with its length (4 bytes).
func (h *hello) appendHistory(b []byte) []byte {
	b = wire.AppendList(b, h.evidence, history.AppendPosition)
	b = append(b, byte(h.expectation.Majority))
	managers := h.expectation.Managers
	return wire.AppendList(b, managers[:min(len(managers), maxManagers)], func(b []byte, id kv.NodeID) []byte {
		return wire.AppendU64(b, uint64(id))
	})
}

// parseHistory leaves the fields empty if the hello lacks them.
func (h *hello) parseHistory(b []byte) {
	in := wire.NewReader(b)
	evidence := wire.ReadList(in, 1, history.MaxEvidence, func() history.Position { return history.ReadPosition(in) })
	majority := int(in.U8())
	managers := wire.ReadList(in, 8, maxManagers, func() kv.NodeID { return kv.NodeID(in.U64()) })
	if in.Failed() {
		return
	}
	h.evidence = append(h.evidence, evidence...)
	h.expectation.Managers = append(h.expectation.Managers, managers...)
	h.expectation.Majority = majority
}
