package limits

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/api"
)

// storeNumbered stores the keys PREFIX0 to PREFIX(n-1), whose values have their number in the field "id".
func storeNumbered(t *testing.T, m *harness.Member, prefix string, n int) {
	t.Helper()
	var request []byte
	for i := range n {
		value := fmt.Sprintf(`{"id":%d}`, i)
		request = fmt.Appendf(request, "set %s%d 0 0 %d\r\n%s\r\n", prefix, i, len(value), value)
	}
	replies := harness.Connect(t, m.Process).MustRequest(t, string(request))
	if stored := strings.Count(replies, "STORED"); stored != n {
		t.Fatalf("stored %d of %d keys: %.300s", stored, n, replies)
	}
}

// Twelve clients list keys, and the throttle makes each page take its whole time limit. Neither they nor the index
// lookups of another client fail, and the slow log names the listings.
func TestListingsDoNotStarveLookups(t *testing.T) {
	const listers, lookups = 12, 10
	c := &harness.Cluster{T: t}
	c.GrowTo(1)
	node := c.Members[0]
	gateway := c.StartGateway(node.Peer)
	c.MustRunCLI(node, "index", "add", "user:", "id", "--wait")
	storeNumbered(t, node, "user:", 10)
	storeNumbered(t, node, "log:", 5000)
	c.MustRunCLI(node, "job", "throttle", "1KB")
	entries := []*harness.Member{node, gateway}

	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	var pages atomic.Int64
	for i := range listers {
		running.Go(func() {
			for ctx.Err() == nil {
				if err := entries[i%2].GetJSON("/v1/keys?prefix=log:", nil); err != nil {
					t.Errorf("a listing failed: %v", err)
				}
				pages.Add(1)
			}
		})
	}
	for i := range lookups {
		harness.Eventually(t, "another page is listed", func() error {
			if pages.Load() <= int64(i) {
				return harness.ErrNotYet
			}
			return nil
		})
		var page api.KeyPage
		err := entries[i%2].GetJSON("/v1/keys?prefix=user:&id=7", &page)
		if err != nil || len(page.Keys) != 1 || page.Cursor != "" {
			t.Fatalf("lookup %d returned %+v, with error %v", i, page, err)
		}
	}
	if out := c.MustRunCLI(node, "slow"); !strings.Contains(out, "list log:*") {
		t.Errorf("the slow log lacks the listings:\n%s", out)
	}
}

// Every operation on a key of a hash tag rewrites all its keys, so the number of operations must not grow with them.
func TestPrefixOfHashTagIsDeletedInOneWrite(t *testing.T) {
	const keys = 1000
	c := &harness.Cluster{T: t, Flags: []string{"--buckets", "16"}}
	c.GrowTo(1)
	node := c.Members[0]
	c.MustRunCLI(node, "namespace", "set", "t:", "--hash-tags")
	gateway := c.StartGateway(node.Peer)
	countOperations := func() int64 {
		var list api.NamespaceList
		if err := node.GetJSON("/v1/namespaces", &list); err != nil {
			t.Fatal(err)
		}
		return list.Namespaces[1].Operations
	}
	for _, entry := range []*harness.Member{node, gateway} {
		storeNumbered(t, node, "t:{joe}old:", keys)
		c.StoreKeys(node, "t:{joe}new")
		before := countOperations()
		out := c.MustRunCLI(entry, "delete", "--prefix", "t:{joe}old:", "--yes")
		operations := countOperations() - before
		if operations > 10 || !strings.Contains(out, fmt.Sprint(keys, " keys")) {
			t.Errorf("%s: %d operations, and the output %q", entry.Name, operations, out)
		}
		c.ExpectListing(node, "t:{joe}new")
	}
}
