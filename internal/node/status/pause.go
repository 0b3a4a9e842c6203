package status

import (
	"fmt"
	"slices"
	"time"

	"unkai/internal/core/kv"
)

// The peers close their connections to a process that is paused, as by SIGSTOP or the migration of a virtual machine.
// When it continues, it knows nothing about them until it has connected again.

// reconnectTime is how long after a pause a node assumes that the pause, and not a failure elsewhere, explains
// unreachable peers and missing reports of gateways.
const reconnectTime = 10 * time.Second

// findRecentPause returns when a pause of this process began and how long it was, or 0 if none has ended within
// reconnectTime.
func (s *Reporter) findRecentPause() (start time.Time, length time.Duration) {
	if s.Port == nil {
		return start, 0
	}
	end, length := s.Port.LastPause()
	if time.Since(end) >= reconnectTime {
		return start, 0
	}
	return end.Add(-length), length
}

// describeReconnection returns why this node cannot judge its peers yet, or "". A peer that was already down before
// the pause does not count.
func (s *Reporter) describeReconnection() string {
	start, length := s.findRecentPause()
	top := s.Members.Topology()
	if length == 0 || top == nil || s.Phase() != "" {
		return ""
	}
	// A pause can hide a peer's restart or a new topology, but it cannot explain that peer's own report.
	isServing := s.Members.ServingFunc(top)
	isKnown := func(id kv.NodeID) bool { return isServing(id) || s.Members.HasReportedNotServing(id) }
	if !hasLostPeer(top.NodeIDs(), isKnown, s.outages.durations(), time.Since(start)) {
		return ""
	}
	return fmt.Sprintf("reconnecting to its peers after a pause of %v", length.Round(time.Second))
}

// hasLostPeer reports whether a member whose state is unknown was reachable within a period.
func hasLostPeer(
	members []kv.NodeID, isKnown func(kv.NodeID) bool, outages map[string]time.Duration, period time.Duration,
) bool {
	return slices.ContainsFunc(members, func(id kv.NodeID) bool {
		return !isKnown(id) && outages[id.String()] < period
	})
}
