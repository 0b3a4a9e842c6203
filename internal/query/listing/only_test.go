package listing_test

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"unkai"
	"unkai/internal/nodetest"
)

// A list of some ranges has what a list of everything has there.
func TestOnlySomeRanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(1, 3)), now: map[string]held{}}
		for range 400 {
			w.change()
		}
		all := w.list(unkai.List{}, func() {})
		var only [][2]uint64
		for i := 0; i+3 < len(all); i += 10 { // three keys each, some over the end of a bucket
			only = append(only, [2]uint64{all[i].Hash, all[i+2].Hash})
		}
		got := w.list(unkai.List{First: only[1][0], Last: only[len(only)-2][1], Only: only, Limit: 7}, func() {})
		var want []unkai.Listed
		for i := 10; i+13 < len(all); i += 10 {
			want = append(want, all[i:i+3]...)
		}
		if len(got) != len(want) {
			t.Fatalf("%d keys, want %d", len(got), len(want))
		}
		for i := range want {
			if string(got[i].Key) != string(want[i].Key) {
				t.Errorf("%q, want %q", got[i].Key, want[i].Key)
			}
		}
	})
}
