package eventual

import (
	"errors"
	"strings"
	"testing"

	"unkai"
	"unkai/internal/datapath/coordinator"
)

func TestReadOverQuotaFetchesNothing(t *testing.T) {
	c := newCluster(t, 3, 2, 1)
	value := strings.Repeat("v", 100_000)
	c.set(t, 0, "cart", value)
	n := c.coordinatorOf("cart", 0)
	read := func(quota int) (res unkai.Result, fetches int64) {
		before := n.Stats().PeerReads
		b := unkai.Batch{Ops: []unkai.Op{{Key: []byte("cart"), Quota: quota}}}
		n.Do(&b)
		return b.Results[0], n.Stats().PeerReads - before
	}
	deferred, fetches := read(1000)
	if !errors.Is(deferred.Err, coordinator.ErrDeferred) || fetches != 0 {
		t.Fatalf("got error %v after %d fetches", deferred.Err, fetches)
	}
	if res, fetches := read(deferred.Size); string(res.Item.Value) != value || fetches != 1 {
		t.Errorf("with a quota of %d: got %d bytes and error %v after %d fetches", deferred.Size, len(res.Item.Value), res.Err, fetches)
	}
}
