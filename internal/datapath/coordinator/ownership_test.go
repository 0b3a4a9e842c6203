package coordinator_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai"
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
			go runOps(c.nodes[0], set(key, "new"))
			synctest.Wait()
			c.engines[0].rejectWrites(store.ErrBusy, 0) // No later prepare replaces the promise
			time.Sleep(time.Minute)
			synctest.Wait()
			c.engines[0].rejectWrites(nil, 0)
			c.cut[0][1], c.cut[0][2] = false, false
		}, true},
		"only the other replicas accepted": {func(c *cluster, key string) {
			c.engines[0].rejectWrites(store.ErrBusy, 1)
			runOps(c.nodes[0], set(key, "new"))
		}, true},
		"restart": {func(c *cluster, key string) {
			c.nodes[0] = coordinator.New(coordinator.Config{
				Self:       1,
				Local:      c.locals[0],
				Remote:     func(to unkai.NodeID) coordinator.Replica { return &remote{c, 0, int(to) - 1} },
				Topology:   viewOf(c.tops[0].Load),
				Now:        c.now.Load,
				Timeout:    time.Second,
				MinCounter: c.engines[0].records[key].Ballot.Counter(),
			})
		}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, key := newSessionCluster(t)
			tc.disturb(c, key)
			before := c.nodes[0].Stats()
			c.mustRun(t, 0, touch(key, 1e9))
			after := c.nodes[0].Stats()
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
		c.mustRun(t, 0, touch(key, c.now.Load()+1000))
		c.engines[0].rejectWrites(store.ErrBusy, 1)
		c.mustRun(t, 0, set(key, "new"))
		c.now.Add(2000) // Only the coordinator's stale item expires
		larger := set(key, session+session)
		larger.Limits = fullNamespace{}
		if res := runOps(c.nodes[0], larger)[0]; res.Status != unkai.Failed {
			t.Errorf("got %s, want a refusal", formatResult(res))
		}
		if got := formatResult(c.mustRun(t, 0, get(key))[0]); got != "ok new" {
			t.Errorf("got %.20s, want the acknowledged value", got)
		}
	})
}
