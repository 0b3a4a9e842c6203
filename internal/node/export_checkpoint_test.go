package node

import "unkai/internal/api"

// LocalStatus returns this node's status, including the fields that only metrics expose.
func (n *Node) LocalStatus() api.Status { return n.current.Load().status.Status() }
