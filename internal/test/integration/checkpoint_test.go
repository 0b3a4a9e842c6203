package integration_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// awaitRebuilds waits until the node has no bucket left to scan, and returns the number of records
// that all its scans have read.
func awaitRebuilds(t *testing.T, n *node.Node) (scanned int64) {
	t.Helper()
	pollUntil(t, "the rebuilds", func() bool { return sumMetric(n, "unkai_rebuild_backlog_buckets") == 0 })
	return sumMetric(n, "unkai_scanned_records_total")
}

// sumMetric adds up the series of a metric. If labels are given, it uses only the series that has them.
func sumMetric(n *node.Node, name string, labels ...string) (sum int64) {
	for _, v := range n.Status().Stats {
		if v.Name == name && (labels == nil || slices.Equal(v.Labels, labels)) {
			sum += int64(v.Number())
		}
	}
	return sum
}

// A start scans nothing after a graceful shutdown, and each record once if the checkpoint is not
// valid.
func TestStartScansAtMostOnce(t *testing.T) {
	t.Parallel()
	const keys = 200
	cfg := testConfig(t, node.StoreDisk)
	cfg.Buckets, cfg.Sync = 16, "off"
	n := start(t, cfg)
	setNamespace(t, n, api.NamespaceRequest{Action: "set", Prefix: "key", R: 2, W: 2})
	if backlog := sumMetric(n, "unkai_rebuild_backlog_buckets"); backlog > 0 {
		t.Errorf("%d buckets of a new store wait for a scan", backlog)
	}
	dial(t, n).fillKeys(0, keys)
	file := filepath.Join(cfg.DataDir, "store", "CHECKPOINT")
	for _, c := range []struct {
		name        string
		change      func()
		wantScanned int64
	}{
		{"graceful shutdown", func() {}, 0},
		{"no checkpoint, as after a crash", func() { removeFile(t, file) }, keys},
		{"corrupt checkpoint", func() { flipBit(t, file) }, keys},
		{"generation differs from the store's", func() { removeFile(t, filepath.Join(cfg.DataDir, "mark")) }, keys},
		{"graceful shutdown after a scan", func() {}, 0},
	} {
		stop(t, n)
		c.change()
		n = start(t, cfg)
		if _, err := os.Stat(file); err == nil {
			t.Errorf("%s: a crash would leave the checkpoint in place", c.name)
		}
		if got := awaitRebuilds(t, n); got != c.wantScanned {
			t.Errorf("%s: scanned %d records, want %d", c.name, got, c.wantScanned)
		}
		counted := int64(0)
		for _, ns := range n.Status().Namespaces {
			counted += ns.Keys
		}
		if counted != keys {
			t.Errorf("%s: counted %d keys, want %d", c.name, counted, keys)
		}
	}
}

// A node that is alone scans for no trees, and still reports its buckets as verified. It builds them
// once when a second node joins.
func TestTreesAreBuiltOnlyWhenNeeded(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dir := t.TempDir()
		a := startMember(t, node.StoreDisk, dir)
		dial(t, a).fillKeys(0, 100)
		stop(t, a)
		a = startMember(t, node.StoreDisk, dir) // The store of this test saves no checkpoint
		pollUntil(t, "a repair pass", func() bool { return a.Status().Repair.Equal >= 64 })
		if got := awaitRebuilds(t, a); got != 0 {
			t.Errorf("a sole node scanned %d records", got)
		}
		b := startMember(t, node.StoreDisk, t.TempDir(), a.PeerAddr())
		awaitSettled(t, 2, a, b)
		awaitRebuilds(t, a)
		if got := sumMetric(a, "unkai_scanned_records_total", "purpose", "rebuild"); got != 100 {
			t.Errorf("rebuilds scanned %d records for the second node, want 100", got)
		}
	})
}
