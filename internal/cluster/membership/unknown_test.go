package membership

import (
	"slices"
	"testing"

	"unkai"
	"unkai/internal/datadir"
)

// Only members get regular heartbeats. A node that joined after this node's topology was decided
// may be the only one that can report a newer topology.
func TestConnectedNonMemberIsStillCalled(t *testing.T) {
	const member, newcomer unkai.NodeID = 2, 9
	m, p := joined(t, 3)
	m.cfg.Join = []string{"member:1", "newcomer:1"}
	p.run[member], p.run[newcomer] = 1, 1
	if err := m.book.Merge(map[string]datadir.Address{
		member.String(): {Peer: "member:1"}, newcomer.String(): {Peer: "newcomer:1"},
	}); err != nil {
		t.Fatal(err)
	}
	if got := m.unknown(); !slices.Equal(got, []string{"newcomer:1"}) {
		t.Errorf("addresses to call are %q", got)
	}
}
