package node

import (
	"unkai"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/repair"
)

// Tree returns the state of the local Merkle tree of a bucket.
func (n *Node) Tree(b unkai.Bucket) replica.TreeInfo {
	return n.current.Load().keys.components.Load().Replica.Trees.TreeInfo(b)
}

// RepairStats returns this node's anti-entropy statistics.
func (n *Node) RepairStats() repair.Stats {
	return n.current.Load().keys.components.Load().Repairer.Stats()
}

// ExchangedBytes returns the total size of repair requests and responses.
func (n *Node) ExchangedBytes() int64 {
	c := &n.current.Load().keys.components.Load().Repairer.Counters
	return c.BytesSent.Load() + c.BytesReceived.Load()
}

// PeerBytes returns the bytes sent and received on this node's outgoing peer connections.
func (n *Node) PeerBytes() (sum int64) {
	for _, c := range n.current.Load().port.ConnStats() {
		sum += c.BytesOut + c.BytesIn
	}
	return sum
}
