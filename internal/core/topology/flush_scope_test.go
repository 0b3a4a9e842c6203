package topology

import (
	"math/rand/v2"
	"strings"
	"testing"

	"unkai"
)

var nestedNames = []string{"", "a", "aa", "aab", "aabb", "ab", "abb", "b", "ba", "c"}

func randomScope(r *rand.Rand) FlushScope {
	prefix := nestedNames[r.IntN(3)]
	scope := FlushScope{Prefix: []byte(prefix)}
	for _, name := range nestedNames {
		if strings.HasPrefix(name, prefix) && r.IntN(3) == 0 {
			scope.Parts = append(scope.Parts, FlushPart{Prefix: []byte(name), IsSpared: scope.Covers([]byte(name))})
		}
	}
	return scope
}

// A key's flush epoch is that of the last flush that covered it, whichever flushes have spared it since.
func TestSparedKeysKeepTheirFlushEpoch(t *testing.T) {
	top, want := newFlushTopology(t, FlushPartsLevel), map[string]unkai.Epoch{}
	r := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		scope, before := randomScope(r), top.Epoch
		at := int64(r.IntN(2))
		top = reload(t)(top.FlushKeys(scope, at))
		if next, isDue := top.RunDueFlushes(at); isDue {
			top = reload(t)(next, nil)
		}
		isAllCovered := true
		for _, name := range nestedNames {
			key := []byte(name + "!")
			if scope.Covers(key) {
				want[name] = top.Epoch
			} else {
				isAllCovered = false
			}
			if e := want[name]; top.IsFlushed(key, e) || e > 0 && !top.IsFlushed(key, e-1) {
				t.Fatalf("after %+v, %s has flush epoch %d, want %d", scope, key, top.FlushEpochOf(key), e)
			}
		}
		if top.IsAllFlushedSince(before) != isAllCovered {
			t.Fatalf("%+v: IsAllFlushedSince is %t", scope, !isAllCovered)
		}
	}
}
