package listing_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/test/nodetest"
)

func TestSparseListingNeedsFewRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3, 256)
		lister := c.Nodes[0].Lister
		var requests atomic.Int64
		send := lister.Send
		lister.Send = func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
			requests.Add(1)
			return send(ctx, to, request)
		}
		write := func(kind kv.Kind, prefix string, n int) (keys []string) {
			for i := range n {
				keys = append(keys, fmt.Sprintf("%s%04d", prefix, i))
				lister.RunBatch(&kv.Batch{Ops: []kv.Op{{Kind: kind, Key: []byte(keys[i])}}})
			}
			return keys
		}
		check := func(prefix, except string, want []string) {
			t.Helper()
			var got []string
			q := kv.List{Prefixes: [][]byte{[]byte(prefix)}, Except: []byte(except), KeysOnly: true, Limit: 20}
			for page := (kv.Page{}); !page.Done; q.First = page.Next {
				requests.Store(0)
				var err error
				if page, err = lister.ListPage(t.Context(), &q); err != nil || requests.Load() > 10 {
					t.Fatalf("a page of %q took %d requests: %v", prefix, requests.Load(), err)
				}
				for _, listed := range page.Keys {
					got = append(got, string(listed.Key))
				}
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Errorf("%q: got %q, want %q", prefix, got, want)
			}
		}
		write(kv.Set, "@redis:2:", 1000)
		check("@redis:1:", "", nil)
		check("", "@redis:", nil)

		// The buckets have learned that they lack these databases.
		first, tenth, plain := write(kv.Set, "@redis:1:", 50), write(kv.Set, "@redis:10:", 3), write(kv.Set, "k", 3)
		check("@redis:1:", "", first)
		check("@redis:1", "", slices.Concat(tenth, first))
		check("", "@redis:", plain)
		write(kv.Delete, "@redis:1:", 5)
		check("@redis:1:", "", first[5:])
	})
}
