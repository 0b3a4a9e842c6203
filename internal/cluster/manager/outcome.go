package manager

import (
	"fmt"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// outcome records which topology was chosen for the epoch of the local proposal. The current topology is not
// enough, because other nodes may commit later epochs before the proposer retries. The Paxos proposer (proposer.go)
// needs the outcome so that it does not apply its change twice.
type outcome struct {
	epoch  kv.Epoch
	chosen version // zero until the topology of that epoch is known
}

// record sets o.chosen if the committed topology t, or the base of one of its deltas, has o.epoch.
func (o *outcome) record(t *topology.Topology, deltas []delta) {
	if t.Epoch == o.epoch {
		o.chosen = versionOf(t)
	}
	for _, s := range deltas {
		if s.from.Epoch == o.epoch {
			o.chosen = s.from
		}
	}
}

// wasChosen reports whether another node committed d, the local proposal. It returns ErrInDoubt if
// this node skipped the epoch of d by installing a snapshot.
func (m *Manager) wasChosen(d *decision) (bool, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.outcome.chosen == (version{}) {
		return false, fmt.Errorf("%w: other changes were committed concurrently", ErrInDoubt)
	}
	return m.outcome.chosen == versionOf(d.next), nil
}
