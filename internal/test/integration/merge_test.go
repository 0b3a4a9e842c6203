package integration_test

import (
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/node"
	"unkai/internal/query/bulkdelete"
)

// describeKeys returns what a backup would hold of the keys.
func (c *virtualCluster) describeKeys(at int, keys []string) (out []api.BackupKey) {
	for _, key := range keys {
		item := runOp(c.nodes[at], kv.Get, key, "").Item
		out = append(out, api.NewBackupKey([]byte(key), item))
	}
	return out
}

func (c *virtualCluster) expectState(at int, keys []api.BackupKey, want api.KeyState) {
	c.t.Helper()
	resp, err := c.nodes[at].Recoverer().CompareKeys(c.t.Context(), api.CompareRequest{Keys: keys})
	if err != nil {
		c.t.Fatal(err)
	}
	for i, res := range resp.Results {
		if res.State != want {
			c.t.Errorf("%s is %s, want %s", keys[i].Key, res.State, want)
		}
	}
}

// Clients keep working between a recovery and the merge of a backup, while replacements join.
func TestMergeRespectsRequestsSinceRecovery(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := newVirtualCluster(t, node.StoreDisk, 3)
		older := c.describeKeys(0, []string{"key10"})
		c.write(0, 10, 11, "survivor")
		for _, key := range keysOfBothKinds(20, 22) {
			dial(t, c.nodes[0]).roundTrip("touch " + key + " 20\r\n")
		}
		time.Sleep(time.Second)
		c.stop(2)
		c.write(0, 0, 50, "new")
		newer := c.describeKeys(0, []string{"key10"})
		deleted := c.describeKeys(0, keysOfBothKinds(38, 42)) // The survivor has only half of them
		expired := c.describeKeys(0, keysOfBothKinds(20, 22))
		missing := c.describeKeys(0, keysOfBothKinds(42, 50))
		c.stop(0, 1)
		c.start(2, false)
		c.startRecovery(2, 0, 1)
		c.settle()

		c.write(2, 38, 42, "")
		dial(t, c.nodes[2]).roundTrip("touch key10 3600\r\n")
		for i := range 2 {
			c.nodes[i] = startMember(t, node.StoreDisk, t.TempDir(), virtualPeer(2))
		}
		awaitSettled(t, 3, c.nodes...)
		c.expect(0, 42, 50, "")
		c.settle()
		c.expectState(0, deleted, api.KeyDeleted)
		c.expectState(0, expired, api.KeyMissing)
		c.expectState(0, missing, api.KeyMissing)
		c.expectState(0, older, api.KeyCurrent)
		c.expectState(0, newer, api.KeyOutdated)

		if err := c.nodes[0].Deleter().Flush(t.Context(),
			bulkdelete.FlushRequest{Scope: topology.FlushScope{Prefix: []byte("key42")}}); err != nil {
			t.Fatal(err)
		}
		c.expectState(0, missing[:1], api.KeyDeleted)
		if _, err := c.nodes[0].Recoverer().AcknowledgeLoss(t.Context()); err != nil {
			t.Fatal(err)
		}
		pollUntil(t, "the purge", func() bool { return c.nodes[0].Status().Store.Tombstones == 0 })
	})
}
