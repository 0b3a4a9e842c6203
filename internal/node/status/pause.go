package status

import (
	"fmt"
	"slices"
	"time"

	"unkai"
)

// The peers close their connections to a process that is paused, as by SIGSTOP or the migration of a virtual machine.
// When it continues, it knows nothing about them until it has connected again.

// reconnectTime is how long after a pause a node attributes missing peers and reports to itself.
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
	if !hasLostPeer(top.NodeIDs(), s.Members.IsReachable, s.outages.durations(), time.Since(start)) {
		return ""
	}
	return fmt.Sprintf("reconnecting to its peers after a pause of %v", length.Round(time.Second))
}

// hasLostPeer reports whether a member has become unreachable within a period. A pause cannot explain a member that is
// connected but does not serve.
func hasLostPeer(
	members []unkai.NodeID, isReachable func(unkai.NodeID) bool, outages map[string]time.Duration, period time.Duration,
) bool {
	return slices.ContainsFunc(members, func(id unkai.NodeID) bool {
		return !isReachable(id) && outages[id.String()] < period
	})
}
