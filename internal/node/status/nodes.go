package status

import (
	"time"

	"unkai"
	"unkai/internal/activity"
	"unkai/internal/cluster/membership"
	"unkai/internal/peer/rpc"
)

// LocalNode is this node as it tells others.
type LocalNode struct {
	ID           unkai.NodeID
	Listen, HTTP string // "off": nowhere
	Store, Sync  string
	// Phase is why the node does not serve, as it starts or stops; else "".
	Phase func() string
	// Components are nil until all are open.
	Components func() *Components
}

// serving are the parts of a node that neither starts nor stops; else nil.
func (s *LocalNode) serving() *Components {
	if s.Phase() != "" {
		return nil
	}
	return s.Components()
}

// Members are the members of the cluster, this node too. They can be asked how they are.
type Members struct {
	*membership.Membership
	rpc  *rpc.Endpoint
	self LocalNode
}

const (
	statsMethod   rpc.Method[rpc.Empty, *StoreStats]       = "stats"
	hotKeysMethod rpc.Method[rpc.Empty, []activity.HotKey] = "hot"
	slowLogMethod rpc.Method[slow, *slow]                  = "slow"
	historyMethod rpc.Method[rpc.Empty, *activity.Samples] = "hour"
)

// NewMembers answers the questions that the others ask of this node. It is used before the
// network starts.
func NewMembers(m *membership.Membership, e *rpc.Endpoint, self LocalNode) *Members {
	n := &Members{m, e, self}
	statsMethod.Handle(e, n.handleStats)
	hotKeysMethod.Handle(e, n.handleHotKeys)
	slowLogMethod.Handle(e, n.handleSlowLog)
	historyMethod.Handle(e, n.handleHistory)
	return n
}

// askLimit is how long other nodes are waited for.
const askLimit = time.Second
