package peer

import (
	"maps"

	"unkai/internal/core/kv"
)

// Traffic counts the bytes of frames. It excludes handshakes and the overhead of TCP and TLS.
type Traffic struct{ BytesIn, BytesOut int64 }

// ZoneTraffic returns the traffic with the nodes of each zone, on inbound and outbound connections.
// Gateways and nodes without a zone are not included. The counters never decrease, even if a node
// leaves or changes its zone.
func (t *Transport) ZoneTraffic() map[string]Traffic {
	t.mu.Lock()
	defer t.mu.Unlock()
	for o := range t.out {
		t.attributeTraffic(&o.framedConn, o.remote.id)
	}
	for i := range t.in {
		t.attributeInboundTraffic(i)
	}
	return maps.Clone(t.zoneTraffic)
}

func (t *Transport) attributeInboundTraffic(i *inbound) {
	if !i.gateway {
		t.attributeTraffic(&i.framedConn, i.from)
	}
}

// attributeTraffic adds the connection's new traffic to the current zone of a node. t.mu must be
// held.
func (t *Transport) attributeTraffic(fc *framedConn, id kv.NodeID) {
	if t.cfg.ZoneOf == nil {
		return
	}
	zone := t.cfg.ZoneOf(id)
	if zone == "" {
		return
	}
	fc.mu.Lock()
	defer fc.mu.Unlock()
	// BytesOut decreases when flushQueue requeues the rest of a partial write.
	current := Traffic{fc.stats.BytesIn, max(fc.stats.BytesOut, fc.attributed.BytesOut)}
	sum := t.zoneTraffic[zone]
	sum.BytesIn += current.BytesIn - fc.attributed.BytesIn
	sum.BytesOut += current.BytesOut - fc.attributed.BytesOut
	t.zoneTraffic[zone] = sum
	fc.attributed = current
}
