package integration_test

import (
	"fmt"
	"testing"
	"time"

	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// Each sequential write costs each replica one record and at most one fsync.
func TestWriteCostsOneFsyncPerReplica(t *testing.T) {
	testenv.SkipIfShort(t)
	// A stall can cause a failover, which writes more records. Only a stall allows another attempt.
	const maxAttempts, maxHarmlessStall = 10, 300 * time.Millisecond
	stalls := watchStalls()
	for attempt := 1; ; attempt++ {
		startedAt := time.Now()
		err := checkWriteCost(t)
		if err == nil {
			return
		}
		if stalled := stalls.Between(startedAt, time.Now()); stalled <= maxHarmlessStall || attempt == maxAttempts {
			t.Fatalf("attempt %d, with stalls of %v: %v", attempt, stalled, err)
		}
	}
}

// checkWriteCost counts the records and fsyncs of sequential writes in a new cluster.
func checkWriteCost(t *testing.T) error {
	const writes = 100
	all := startCluster(t, 3, func(c *node.Config) { c.Store = node.StoreDisk })
	until := time.Now().Add(testTimeout)
	await := func(what string, done func(i int, n *node.Node) bool) {
		t.Helper()
		for i, n := range all {
			for !done(i, n) {
				if time.Now().After(until) {
					t.Fatalf("node %d: %s", i, what)
				}
				time.Sleep(10 * time.Millisecond)
			}
		}
	}
	await("some keys are missing", func(_ int, n *node.Node) bool { return fetchMetric(t, n, "unkai_store_items") == 300 })
	startedAt := time.Now()
	var records, syncs []int
	for _, n := range all {
		records = append(records, fetchMetric(t, n, "unkai_store_writes_total"))
		syncs = append(syncs, fetchMetric(t, n, "unkai_store_syncs_total"))
	}
	dial(t, all[0]).fillKeys(0, writes)
	await("some writes are missing", func(i int, n *node.Node) bool {
		return fetchMetric(t, n, "unkai_store_writes_total")-records[i] >= writes
	})
	sum, generationSyncs := 0, 1+int(time.Since(startedAt)/(5*time.Second)) // The generation is persisted periodically
	for i, n := range all {
		stored, synced := fetchMetric(t, n, "unkai_store_writes_total")-records[i], fetchMetric(t, n, "unkai_store_syncs_total")-syncs[i]
		sum += synced
		if stored != writes || synced > writes+1+generationSyncs { // One fsync of the setup may complete late
			return fmt.Errorf("node %d stored %d records with %d syncs for %d writes", i, stored, synced, writes)
		}
	}
	if sum < 2*writes {
		return fmt.Errorf("%d syncs for %d writes, each of which two replicas had to sync", sum, writes)
	}
	return nil
}
