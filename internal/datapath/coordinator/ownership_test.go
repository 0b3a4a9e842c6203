package coordinator_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/store"
)

func TestKeySkipsPrepareOnlyAfterCompleteWrite(t *testing.T) {
	for name, tc := range map[string]struct {
		disturb  func(c *cluster, key string)
		prepares bool
	}{
		"complete write": {func(*cluster, string) {}, false},
		"only the local replica accepted": {func(c *cluster, key string) {
			c.cut[0][1], c.cut[0][2] = true, true
			go runOps(c.Nodes[0].Coordinator, set(key, "new"))
			synctest.Wait()
			c.engines[0].rejectWrites(store.ErrBusy, 0) // No later prepare replaces the promise
			synctest.Sleep(time.Minute)
			c.engines[0].rejectWrites(nil, 0)
			c.cut[0][1], c.cut[0][2] = false, false
		}, true},
		"only the other replicas accepted": {func(c *cluster, key string) {
			c.engines[0].rejectWrites(store.ErrBusy, 1)
			runOps(c.Nodes[0].Coordinator, set(key, "new"))
		}, true},
		"restart": {func(c *cluster, key string) {
			c.Nodes[0].Coordinator = c.Nodes[0].NewCoordinator(coordinator.Config{
				Remote:     func(to kv.NodeID) coordinator.Replica { return &remote{c, 0, int(to) - 1} },
				MinCounter: c.engines[0].records[key].Ballot.Counter(),
			})
		}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, key := newSessionCluster(t)
			tc.disturb(c, key)
			before := c.Nodes[0].Coordinator.Stats()
			c.mustRun(t, 0, touch(key, 1e9))
			after := c.Nodes[0].Coordinator.Stats()
			if prepared := after.Prepared > before.Prepared; prepared != tc.prepares {
				t.Errorf("%s: prepared: %v, want %v", name, prepared, tc.prepares)
			}
		})
	}
}

// fullNamespace refuses all growth.
type fullNamespace struct{}

func (fullNamespace) MaxExpiry([]byte) int64        { return 0 }
func (fullNamespace) AdmitGrowth([]byte, int) error { return store.ErrFull }
func (fullNamespace) IsEvictable([]byte) bool       { return false }

// A refused set does not overwrite the item, so the round's result depends on the local record.
func TestRefusedSetIsNotBlindWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newSessionCluster(t)
		c.mustRun(t, 0, touch(key, c.Now.Load()+1000))
		c.engines[0].rejectWrites(store.ErrBusy, 1)
		c.mustRun(t, 0, set(key, "new"))
		c.Now.Add(2000) // Only the coordinator's stale item expires
		larger := set(key, session+session)
		larger.Limits = fullNamespace{}
		if res := runOps(c.Nodes[0].Coordinator, larger)[0]; res.Status != kv.Failed {
			t.Errorf("got %s, want a refusal", formatResult(res))
		}
		if got := formatResult(c.mustRun(t, 0, get(key))[0]); got != "ok new" {
			t.Errorf("got %.20s, want the acknowledged value", got)
		}
	})
}
