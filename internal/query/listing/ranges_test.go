package listing_test

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/test/nodetest"
)

// A listing of some hash ranges equals those ranges of a full listing.
func TestListOnlyRequestedRanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &modelCluster{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(1, 3)), model: map[string]modelValue{}}
		for range 400 {
			w.writeRandomKey()
		}
		all := w.listAll(kv.List{}, func() {})
		var only [][2]uint64
		for i := 0; i+3 < len(all); i += 10 { // Three keys per range; some ranges cross a bucket boundary
			only = append(only, [2]uint64{all[i].Hash, all[i+2].Hash})
		}
		got := w.listAll(kv.List{First: only[1][0], Last: only[len(only)-2][1], Only: only, Limit: 7}, func() {})
		var want []kv.Listed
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
