package peer

import (
	"encoding/binary"
	"math"
	"slices"

	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
)

// Lineage relates a node's cluster ID to other IDs of the same cluster. A recovery replaces the ID,
// which disconnects the nodes that did not take part.
//
// A listener sends its lineage in the handshake. A dialer that is rejected can then tell a recovery that
// has fenced it from an unrelated cluster; see Config.OnMismatch.
type Lineage struct {
	// Fenced lists the IDs that the current one has replaced, starting with the latest recovery.
	Fenced []uint64
	// Alias, if not 0, is another ID that the listener accepts from this dialer.
	// A restored cluster sets it for a member whose snapshot it still awaits.
	Alias uint64
}

// Mismatch describes a listener that has rejected this process because of its cluster ID.
type Mismatch struct {
	Node    kv.NodeID
	Address string
	Cluster uint64
	Lineage
	// IsMember means that the listener is a known node at its known address. Otherwise it may belong
	// to a copy of the cluster.
	IsMember bool
}

func (t *Transport) reportMismatch(addr string, h *hello) {
	if t.cfg.OnMismatch != nil {
		r := (*t.peers.Load())[h.self]
		t.cfg.OnMismatch(Mismatch{
			Node: h.self, Address: addr, Cluster: h.cluster, Lineage: h.lineage,
			IsMember: r != nil && r.currentAddr() == addr,
		})
	}
}

// Fences reports whether the listener's cluster has replaced the given ID.
func (m *Mismatch) Fences(cluster uint64) bool { return slices.Contains(m.Fenced, cluster) }

// Admits reports whether a listener with this lineage accepts a dialer's cluster ID.
// An ID of 0 means that the process has not joined a cluster yet.
func (l *Lineage) Admits(listener, dialer uint64) bool {
	return listener == 0 || dialer == 0 || dialer == listener || dialer == l.Alias
}

// maxFenced keeps a hello below maxHelloLen. It carries only the first maxFenced IDs of a longer list.
const maxFenced = 40

const (
	_ = uint64(maxHelloLen - helloBodyLen - (8 + 1 + 8*maxFenced) - (1 + math.MaxUint8) - maxHistoryLen)
	_ = uint64(maxFenced - disaster.MaxFenced)
)

// appendTo appends the alias (8), the number of fenced IDs (1) and those IDs (8 each).
func (l *Lineage) appendTo(b []byte) []byte {
	fenced := l.Fenced[:min(len(l.Fenced), maxFenced)]
	b = append(binary.LittleEndian.AppendUint64(b, l.Alias), byte(len(fenced)))
	for _, id := range fenced {
		b = binary.LittleEndian.AppendUint64(b, id)
	}
	return b
}

// lineageHeaderLen is the encoded length of the alias and the number of fenced IDs.
const lineageHeaderLen = 9

// parseLineage also returns the bytes that follow the lineage.
func parseLineage(b []byte) (l Lineage, rest []byte) {
	if len(b) < lineageHeaderLen || len(b) < lineageHeaderLen+8*int(b[8]) {
		return l, nil
	}
	l.Alias = binary.LittleEndian.Uint64(b)
	for i := range min(int(b[8]), maxFenced) {
		l.Fenced = append(l.Fenced, binary.LittleEndian.Uint64(b[lineageHeaderLen+8*i:]))
	}
	return l, b[lineageHeaderLen+8*int(b[8]):]
}
