package listing_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/testenv"
)

// A listing calls only the nearest other replica, and lists many buckets per round trip.
func TestListingAcrossZones(t *testing.T) {
	testenv.SkipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		const keys, near, far = 4000, 70 * time.Millisecond, 250 * time.Millisecond
		c := nodetest.New(t, 3, 1024)
		c.Fill(t, c.Nodes, keys, 10)
		c.RoundTrip = func(_, to kv.NodeID) time.Duration { return []time.Duration{0, far, near}[to-1] }
		start := time.Now()
		page, err := c.Nodes[0].Lister.ListPage(t.Context(), &kv.List{})
		if err != nil || !page.Done || len(page.Keys) != keys {
			t.Fatalf("got %d keys, done %v, error %v; want all %d on one page", len(page.Keys), page.Done, err, keys)
		}
		if n := time.Since(start) / near; n > 35 {
			t.Errorf("1,024 buckets took %d round trips to the nearest replica, want at most 35", n)
		}
	})
}
