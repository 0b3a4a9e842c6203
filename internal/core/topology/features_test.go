package topology

import "testing"

// A stored topology keeps its level, which is part of its digest. Only a change raises it.
func TestEveryChangeRaisesAnOldLevel(t *testing.T) {
	for level := range MaxFeatureLevel + 1 {
		first := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
		first.RaisedLevel = level
		stored := reload(t)(first, nil)
		if stored.RaisedLevel != level {
			t.Errorf("level %d was stored as %d", level, stored.RaisedLevel)
		}
		next := mustSeal(t)(stored.Join(Node{ID: 2, Weight: 1}))
		if want := max(level, MinFeatureLevel); next.FeatureLevel() != want {
			t.Errorf("after level %d: got level %d, want %d", level, next.FeatureLevel(), want)
		}
	}
}
