package api

import (
	"cmp"
	"fmt"
	"slices"
)

// UpgradeStatus is the JSON of /v1/upgrade: the progress of a rolling upgrade. The cluster keeps its old level, so
// that nodes can roll back, until an operator finishes the upgrade.
type UpgradeStatus struct {
	FeatureLevel int           `json:"level"` // The level in use
	NextLevel    int           `json:"next"`  // The level after finishing; equals FeatureLevel once finished
	Nodes        []NodeRelease `json:"nodes"`
	// OldGateways lists the connected gateways that run an earlier release, or are not known to support NextLevel.
	OldGateways []Gateway `json:"old_gateway_list,omitempty"`
}

// NodeRelease describes the release that a node runs.
type NodeRelease struct {
	Node         string `json:"node"`
	Peer         string `json:"peer"`              // Last known peer address
	Name         string `json:"name,omitempty"`    // As in Node
	Version      string `json:"version,omitempty"` // Empty if the node is unreachable
	FeatureLevel int    `json:"level"`             // The highest that it supports; 0 if it is unreachable
	// OldGateways counts the connected gateways that will be rejected once the upgrade is finished.
	OldGateways int `json:"old_gateways,omitempty"`
}

// FinishUpgradeRequest is the JSON that finishes an upgrade.
type FinishUpgradeRequest struct {
	FeatureLevel int `json:"level"` // UpgradeStatus.NextLevel
}

// IsEarlier reports whether a version precedes that of some node. Two releases can have the same feature level.
func (u *UpgradeStatus) IsEarlier(version string) bool {
	own := parseVersion(version)
	return own != nil && slices.ContainsFunc(u.Nodes, func(n NodeRelease) bool {
		return slices.Compare(own, parseVersion(n.Version)) < 0
	})
}

// parseVersion returns the three numbers at the start of a version, or nil.
func parseVersion(version string) []int {
	numbers := make([]int, 3)
	if _, err := fmt.Sscanf(version, "%d.%d.%d", &numbers[0], &numbers[1], &numbers[2]); err != nil {
		return nil
	}
	return numbers
}

// Blockers returns a reason for each process that prevents finishing the upgrade.
func (u *UpgradeStatus) Blockers() (reasons []string) {
	for _, n := range u.Nodes {
		switch {
		case n.FeatureLevel == 0:
			reasons = append(reasons, fmt.Sprintf("node %s (%s) is unreachable: start it or detach it",
				n.Node, cmp.Or(n.Name, n.Peer)))
		case n.FeatureLevel < u.NextLevel:
			reasons = append(reasons, fmt.Sprintf("node %s (%s) runs an earlier release",
				n.Node, cmp.Or(n.Name, n.Peer)))
		case u.FeatureLevel < u.NextLevel && n.OldGateways > 0:
			reasons = append(reasons, fmt.Sprintf("node %s (%s) has gateways of an earlier release (%d); upgrade them first, or their clients will lose access",
				n.Node, cmp.Or(n.Name, n.Peer), n.OldGateways))
		}
	}
	return reasons
}
