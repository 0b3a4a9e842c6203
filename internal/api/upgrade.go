package api

import "fmt"

// UpgradeStatus is the JSON of /v1/upgrade: how far the nodes of a cluster have come to a new
// release. A level stands for the formats and messages that a release knows.
type UpgradeStatus struct {
	FeatureLevel int           `json:"level"` // up to which they are used
	NextLevel    int           `json:"next"`  // to which finishing the upgrade brings it; as level: it is finished
	Nodes        []NodeRelease `json:"nodes"`
}

// NodeRelease is what one node runs.
type NodeRelease struct {
	Node         string `json:"node"`
	Peer         string `json:"peer"`              // where it was last
	Version      string `json:"version,omitempty"` // "": it does not tell, as the first release, or does not answer
	FeatureLevel int    `json:"level"`             // the highest that it knows; 0: it does not answer
	// OldGateways are connected to it, and will not be served once the upgrade is finished.
	OldGateways int `json:"old_gateways,omitempty"`
}

// FinishUpgradeRequest is the JSON that finishes an upgrade.
type FinishUpgradeRequest struct {
	FeatureLevel int `json:"level"` // the next one
}

// Blockers says for each node that keeps the upgrade from being finished why it does.
func (u *UpgradeStatus) Blockers() (why []string) {
	for _, n := range u.Nodes {
		switch {
		case n.FeatureLevel == 0:
			why = append(why, fmt.Sprintf("node %s (%s) is unreachable: start it or detach it", n.Node, n.Peer))
		case n.FeatureLevel < u.NextLevel:
			why = append(why, fmt.Sprintf("node %s (%s) runs an earlier release", n.Node, n.Peer))
		case u.FeatureLevel < u.NextLevel && n.OldGateways > 0:
			why = append(why, fmt.Sprintf("node %s (%s) has gateways of an earlier release (%d); upgrade them first, or their clients will lose access", n.Node, n.Peer, n.OldGateways))
		}
	}
	return why
}
