package homing

import (
	"sync"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// Counter counts the client operations that this node has coordinated, and that a home node would attract.
type Counter struct {
	self     kv.NodeID
	topology func() *topology.Topology

	mu       sync.Mutex // Guards the fields below
	total    uint64
	byOrigin map[kv.NodeID]uint64
}

// counts are a Counter's totals since its node started.
type counts struct {
	Own    uint64 `json:"own"` // With the origin that has requested the counts
	Others uint64 `json:"others"`
}

// forwarder is the kv.BatchSender of a batch that another process has forwarded.
type forwarder interface {
	ForwardedBy() (id kv.NodeID, isGateway bool)
}

// Record counts the operations of a client that this node has completed.
func (c *Counter) Record(sender kv.BatchSender, ops []kv.Op) {
	top := &c.topology().View
	if len(top.Nodes) == 1 {
		return
	}
	var n uint64
	for i := range ops {
		if followsHomeNode(top, &ops[i]) {
			n++
		}
	}
	if n == 0 {
		return
	}
	origin := c.findOrigin(sender)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.total += n
	c.byOrigin[origin] += n
}

// followsHomeNode reports whether routers would send a client's operation to the home node. A read normally runs on
// the node that has received it. If its batch has a write, routers send the read to its coordinator instead, and mark
// it with NoRedirect.
func followsHomeNode(top *topology.View, op *kv.Op) bool {
	isDirectRead := command.IsReadOnly(op) && !op.NoRedirect
	if isDirectRead || op.Background {
		return false
	}
	if !top.HasNamespaces() {
		return true
	}
	place := top.Locate(op)
	return !place.IsEventual && top.HomeZone(place.Namespace) == ""
}

func (c *Counter) findOrigin(sender kv.BatchSender) kv.NodeID {
	f, isForwarded := sender.(forwarder)
	if !isForwarded {
		return c.self
	}
	id, isGateway := f.ForwardedBy()
	if isGateway { // Gateways come and go, so an entry for each would accumulate
		return 0
	}
	return id
}

// countsFor separates the operations with one origin from the others.
func (c *Counter) countsFor(origin kv.NodeID) counts {
	c.mu.Lock()
	defer c.mu.Unlock()
	own := c.byOrigin[origin]
	return counts{Own: own, Others: c.total - own}
}
