package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
)

// backUpSentinels describes the sentinel keys as a backup would. They are the test keys of the disaster scenario,
// and have the value "2" at this point (disaster.go).
func (d *disaster) backUpSentinels() (backup []api.BackupKey) {
	for i, res := range d.runOnSentinels(d.sim.hosts[0], kv.Op{}) {
		backup = append(backup, api.NewBackupKey(sentinelKey(i), res.Item))
	}
	for i := range sentinelKeys { // No node has these keys, so the merge adds some even if no bucket is lost
		backup = append(backup, api.BackupKey{Key: sentinelKey(sentinelKeys + i)})
	}
	return backup
}

// mergeDuringDeletes merges each sentinel key as unkai restore --merge does. A client deletes or sets
// some keys before, during or after that. Its change must stay, and the other keys must be restored.
func (d *disaster) mergeDuringDeletes(backup []api.BackupKey) {
	sim := d.sim
	rng := rand.New(rand.NewPCG(sim.cfg.Seed, 7001))
	top := sim.newestTopology()
	for _, saved := range backup {
		// Skip the buckets that the recovery reported as neither suspect nor lost.
		if !top.DataLoss.RecordsDeletes(top.Space().Bucket(top.Space().Hash(saved.Key))) {
			continue
		}
		h := d.survivors[rng.IntN(len(d.survivors))]
		delay := time.Duration(rng.Int64N(int64(3 * mergeDelay)))
		// Value is also the expected final value. A get ignores it, and leaves the backup's "2".
		change := []kv.Op{{Kind: kv.Get, Value: []byte("2")}, {Kind: kv.Set, Value: []byte("3")}, {Kind: kv.Delete}}[rng.IntN(3)]
		change.Key = saved.Key
		var client sync.WaitGroup
		client.Go(func() {
			time.Sleep(delay)
			sim.mustExecute(h, change)
		})
		d.mergeKey(saved)
		client.Wait()
		sim.expectValue(h, saved.Key, string(change.Value))
		sim.countAction("key merged")
	}
}

const mergeDelay = 20 * time.Millisecond

func (d *disaster) mergeKey(saved api.BackupKey) {
	n, _ := d.survivors[0].runningNode()
	if n == nil {
		d.sim.fail(errCrashed)
		return
	}
	time.Sleep(mergeDelay)
	resp, err := n.Recoverer().CompareKeys(context.Background(), api.CompareRequest{Keys: []api.BackupKey{saved}})
	if err != nil {
		d.sim.fail(fmt.Errorf("compare %s: %w", saved.Key, err))
		return
	}
	time.Sleep(mergeDelay)
	switch found := resp.Results[0]; found.State {
	case api.KeyMissing:
		d.sim.mustExecute(d.survivors[0], kv.Op{Kind: kv.Add, Key: saved.Key, Value: []byte("2"), UnlessDeleted: true})
	case api.KeyOutdated:
		d.sim.mustExecute(d.survivors[0], kv.Op{
			Kind: kv.Set, Key: saved.Key, Value: []byte("2"), Compare: true, CAS: found.CAS, UnlessDeleted: true,
		})
	default:
	}
}
