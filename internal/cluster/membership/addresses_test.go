package membership

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store/datadir"
	"unkai/internal/test/peertest"
)

// Only members get regular heartbeats. A node that joined after this node's topology was decided
// may be the only one that can report a newer topology.
func TestConnectedNonMemberIsStillCalled(t *testing.T) {
	const member, nonMember kv.NodeID = 2, 9
	m, p := newTestMember(t, 3)
	m.cfg.Join = []string{"member:1", "nonmember:1"}
	p.Nodes[member], p.Nodes[nonMember] = &peertest.Node{BootID: 1}, &peertest.Node{BootID: 1}
	if err := m.book.Merge(map[string]datadir.Address{
		member.String(): {Peer: "member:1"}, nonMember.String(): {Peer: "nonmember:1"},
	}); err != nil {
		t.Fatal(err)
	}
	if got := m.addressesToSearch(); !slices.Equal(got, []string{"nonmember:1"}) {
		t.Errorf("addresses to call are %q", got)
	}
}
