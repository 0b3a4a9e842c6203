package round

import "unkai/internal/core/kv"

// Memory is what a proposer remembers of its rounds on a set of keys. It is two counters however many keys the
// set has, because a counter that is too high costs only a prepare.
//
// The driver passes it from each round to the next. It keeps a new round from using a ballot again, and
// tells Round.ownsKey whether the round may skip phase 1.
type Memory struct {
	used uint64 // No ballot above this counter has been sent
	// unsettled covers the proposals that a write quorum or the local replica may lack. It is at most used.
	unsettled uint64
}

// NewMemory returns the Memory of a new process. Its predecessors have sent no ballot above the reserved counter.
func NewMemory(reserved uint64) Memory { return Memory{used: reserved, unsettled: reserved} }

// Merge adds what another Memory knows.
func (m *Memory) Merge(other Memory) {
	m.used = max(m.used, other.used)
	m.unsettled = max(m.unsettled, other.unsettled)
}

func (m *Memory) recordSent(b kv.Ballot) { m.used = max(m.used, b.Counter()) }

func (m *Memory) recordUnsettled(b kv.Ballot) { m.unsettled = max(m.unsettled, b.Counter()) }

// isSettled reports whether the proposer's own ballot b was chosen, and all its later proposals have reached the
// local replica.
func (m *Memory) isSettled(b kv.Ballot) bool { return b.Counter() > m.unsettled }
