package manager_test

import (
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// In a large cluster, announcements are forwarded along a tree. Every node receives them even if a
// forwarder is down or runs a release that does not forward.
func TestAnnouncementsAreForwarded(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, c := range map[string]struct {
		nodes               kv.NodeID
		cut, old, maxDirect int // maxDirect: announcements that node 1 may send itself
	}{
		"few":                           {nodes: 17, maxDirect: 16},
		"many":                          {nodes: 60, maxDirect: 16},
		"more than two levels":          {nodes: 300, maxDirect: 16},
		"some are dead":                 {nodes: 60, cut: 7, maxDirect: 59},
		"some run an old release":       {nodes: 60, old: 5, maxDirect: 59},
		"all others run an old release": {nodes: 60, old: 1, maxDirect: 59},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newRecordingCluster(t, c.nodes)
			defer n.close()
			n.old = map[kv.NodeID]bool{}
			for id := kv.NodeID(2); id <= c.nodes; id++ {
				n.cut[id] = c.cut > 0 && int(id)%c.cut == 0
				n.old[id] = c.old > 0 && int(id)%c.old == 0
			}
			for range 3 {
				n.messages = nil
				n.commitChange()
				total, direct := 0, 0
				for _, m := range n.messages {
					if m.Do == "tell" {
						total++
						if m.from == 1 {
							direct++
						}
					}
				}
				if direct > c.maxDirect || total != n.countReachable() {
					t.Errorf("%s: node 1 sent %d announcements and all nodes sent %d, for %d reachable nodes", name, direct, total, n.countReachable())
				}
				for id, m := range n.all {
					if !n.cut[id] && m.Topology().Epoch != n.all[1].Topology().Epoch {
						t.Errorf("%s: node %d missed the announcement", name, id)
					}
				}
			}
		})
	}
}

func (c *recordingCluster) countReachable() (n int) {
	for id := range c.all {
		if id != 1 && !c.cut[id] {
			n++
		}
	}
	return n
}
