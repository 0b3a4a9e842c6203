package manager_test

import (
	"testing"
	"testing/synctest"

	"unkai"
)

// In a large cluster one node tells a few of a new topology, and these the others. Nobody is left
// out because one of them is dead, or of a release that tells nobody.
func TestManyAreToldByOthers(t *testing.T) {
	for name, c := range map[string]struct {
		nodes          unkai.NodeID
		cut, old, most int // most: how many the first tells itself
	}{
		"few":                   {nodes: 17, most: 16},
		"many":                  {nodes: 60, most: 16},
		"more than two levels":  {nodes: 300, most: 16},
		"some are dead":         {nodes: 60, cut: 7, most: 59},
		"some are of old":       {nodes: 60, old: 5, most: 59},
		"all others are of old": {nodes: 60, old: 1, most: 59},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newNodes(t, c.nodes)
			defer n.close()
			n.old = map[unkai.NodeID]bool{}
			for id := unkai.NodeID(2); id <= c.nodes; id++ {
				n.cut[id] = c.cut > 0 && int(id)%c.cut == 0
				n.old[id] = c.old > 0 && int(id)%c.old == 0
			}
			for range 3 {
				n.passed = nil
				n.change()
				told, first := 0, 0
				for _, m := range n.passed {
					if m.Do == "tell" {
						told++
						if m.from == 1 {
							first++
						}
					}
				}
				if first > c.most || told != n.reached() {
					t.Errorf("%s: the first has told %d, all together %d of %d", name, first, told, n.reached())
				}
				for id, m := range n.all {
					if !n.cut[id] && m.Topology().Epoch != n.all[1].Topology().Epoch {
						t.Errorf("%s: node %d has not heard of it", name, id)
					}
				}
			}
		})
	}
}

// reached is how many others can hear the first.
func (c *trio) reached() (n int) {
	for id := range c.all {
		if id != 1 && !c.cut[id] {
			n++
		}
	}
	return n
}
