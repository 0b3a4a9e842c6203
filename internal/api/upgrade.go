package api

import "fmt"

// Upgrade is the JSON of /v1/upgrade: how far the nodes of a cluster have come to a new
// release. A level stands for the formats and messages that a release knows.
type Upgrade struct {
	Level int           `json:"level"` // up to which they are used
	Next  int           `json:"next"`  // to which finishing the upgrade brings it; as level: it is finished
	Nodes []NodeRelease `json:"nodes"`
}

// NodeRelease is what one node runs.
type NodeRelease struct {
	Node    string `json:"node"`
	Peer    string `json:"peer"`              // where it was last
	Version string `json:"version,omitempty"` // "": it does not tell, as the first release, or does not answer
	Level   int    `json:"level"`             // the highest that it knows; 0: it does not answer
	// OldGateways are connected to it, and will not be served once the upgrade is finished.
	OldGateways int `json:"old_gateways,omitempty"`
}

// Finish is the JSON that finishes an upgrade.
type Finish struct {
	Level int `json:"level"` // the next one
}

// Missing says for each node that keeps the upgrade from being finished why it does.
func (u *Upgrade) Missing() (why []string) {
	for _, n := range u.Nodes {
		switch {
		case n.Level == 0:
			why = append(why, fmt.Sprintf("node %s (%s) is unreachable: start it or detach it", n.Node, n.Peer))
		case n.Level < u.Next:
			why = append(why, fmt.Sprintf("node %s (%s) runs an earlier release", n.Node, n.Peer))
		case u.Level < u.Next && n.OldGateways > 0:
			why = append(why, fmt.Sprintf("node %s (%s) has gateways of an earlier release (%d); upgrade them first, or their clients will lose access", n.Node, n.Peer, n.OldGateways))
		}
	}
	return why
}
