package node

import (
	"unkai"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/repair"
)

// Tree looks at what this node's replica of a bucket sums up to.
func (n *Node) Tree(b unkai.Bucket) replica.TreeInfo { return n.parts.Load().Replica.TreeInfo(b) }

// Repaired is what comparing replicas has come to at this node.
func (n *Node) Repaired() repair.Stats { return n.parts.Load().Repairer.Stats() }

// ExchangedBytes are those of questions about replicas, with their answers.
func (n *Node) ExchangedBytes() int64 {
	c := &n.parts.Load().Repairer.Counters
	return c.BytesSent.Load() + c.BytesReceived.Load()
}

// PeerBytes is all that went over the connections on which this node asks others, with the
// answers.
func (n *Node) PeerBytes() (sum int64) {
	for _, c := range n.port.ConnStats() {
		sum += c.BytesOut + c.BytesIn
	}
	return sum
}
