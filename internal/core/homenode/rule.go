// Package homenode decides from counts of operations whether a node should be the home node
// (topology.View.HomeNode). Package homing collects the counts and commits the decisions.
//
// A home node saves a hop for its own clients, and does the work of all other coordinators. It therefore helps only
// while nearly all operations come from its own clients.
package homenode

// Sample counts the operations that the cluster's coordinators have run during some period.
type Sample struct {
	Own    uint64 // From the clients of the node that decides
	Others uint64 // From the clients of other nodes and of gateways
}

// Decision is what a node does about the home node.
type Decision uint8

// The decisions.
const (
	Keep    Decision = iota // Change nothing
	Claim                   // Become the home node
	Release                 // Stop being the home node
)

const (
	// MinSample is the minimum number of operations in a sample. A few requests therefore change nothing.
	MinSample = 1000
	// A node claims if other clients send at most 1/claimDivisor of the operations, and releases if they send more than
	// 1/releaseDivisor. The gap keeps a steady load from causing both in turn.
	claimDivisor   = 16
	releaseDivisor = 8
	// A claim needs minStreak consecutive samples. Each release doubles that number, up to maxDoublings times, because
	// a load that alternates would otherwise keep changing the topology.
	minStreak    = 2
	maxDoublings = 5
)

// Rule holds the history on which one node's decisions depend. The zero value is ready for use.
type Rule struct {
	pending   Sample // Has fewer than MinSample operations
	streak    int    // Consecutive samples that support a claim
	doublings int
}

// Observe adds the operations since the previous call. isHome reports whether the node is the home node.
func (r *Rule) Observe(added Sample, isHome bool) Decision {
	r.pending.Own += added.Own
	r.pending.Others += added.Others
	others := r.pending.Others
	total := r.pending.Own + others
	if total < MinSample {
		return Keep
	}
	r.pending = Sample{}
	if isHome && others*releaseDivisor > total {
		r.streak = 0
		r.doublings = min(r.doublings+1, maxDoublings)
		return Release
	}
	if isHome || others*claimDivisor > total {
		r.streak = 0
		return Keep
	}
	r.streak++
	if r.streak < minStreak<<r.doublings {
		return Keep
	}
	r.streak = 0
	return Claim
}
