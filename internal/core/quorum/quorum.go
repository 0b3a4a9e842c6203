// Package quorum decides whether a set of responses forms a quorum or can no longer form one. It
// supports joint quorums while one replica set replaces another.
package quorum

import "math/bits"

// Mask is a set of replicas. Bit i represents member i of a list of at most 64 members.
type Mask uint64

// FirstN returns the mask of the first n members.
func FirstN(n int) Mask { return 1<<n - 1 }

// Has reports whether the i-th member is in m.
func (m Mask) Has(i int) bool { return m&(1<<i) != 0 }

// With returns m with member i added.
func (m Mask) With(i int) Mask { return m | 1<<i }

// Count returns the number of members in m.
func (m Mask) Count() int { return bits.OnesCount64(uint64(m)) }

// Group is a quorum group: a replica set and the number of its members that must agree. The zero Group is always
// satisfied.
type Group struct {
	Members  Mask
	Required int
}

func (g Group) isMet(yes Mask) bool { return (yes & g.Members).Count() >= g.Required }

func (g Group) isImpossible(no Mask) bool { return (g.Members &^ no).Count() < g.Required }

// Rule requires a quorum of the current replica set and, during a migration, also of the joining
// set.
// After the migration switches to the new set, Joining holds the leaving set in the rule for writes.
type Rule struct{ Current, Joining Group }

// IsMet reports whether the members in yes satisfy the rule.
func (r Rule) IsMet(yes Mask) bool { return r.Current.isMet(yes) && r.Joining.isMet(yes) }

// IsImpossible reports whether the rule cannot be satisfied without the members in no.
func (r Rule) IsImpossible(no Mask) bool {
	return r.Current.isImpossible(no) || r.Joining.isImpossible(no)
}

// Members returns the members of both sets.
func (r Rule) Members() Mask { return r.Current.Members | r.Joining.Members }
