package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"unkai/internal/backup"
	"unkai/internal/core/kv"
)

// These clients run the backups, and write the keys that an update is most likely to get wrong. Their writes join no
// history, because the final check takes its model from reads of the quiet cluster.

const (
	// purgePause is usually long enough for the purge of a tombstone.
	purgePause = 12 * time.Second
	// burstKeys is many changes for one bucket.
	burstKeys = 100
	// locksPerRequest is the number of keys that clients create while a node serves one request.
	locksPerRequest = 4
)

func (sim *Simulation) startBackupClients(ctx context.Context, clients *sync.WaitGroup) {
	all, carts := sim.backups.jobs[0], sim.addBackupJob(savedCarts)
	stream := uint64(12100)
	repeat := func(pause time.Duration, step func(*rand.Rand)) {
		stream++
		r := rand.New(rand.NewPCG(sim.cfg.Seed, stream))
		clients.Go(func() {
			for waitForTurn(ctx, r, pause) {
				step(r)
			}
		})
	}
	repeat(time.Second, func(r *rand.Rand) { sim.backUpDuringLocks(ctx, all, r) })
	// Only a backup of always-writable keys can use a node that is cut off from the others.
	repeat(3*time.Second, func(r *rand.Rand) {
		if r.IntN(2) == 0 {
			carts = sim.addBackupJob(savedCarts)
		}
		carts.runUnderFaults(ctx)
	})
	repeat(10*time.Second, func(r *rand.Rand) { sim.restoreUnderFaults(ctx, all, r) })
	repeat(100*time.Millisecond, sim.writeSavedKey)
}

// writeSavedKey changes a strong key, a member of a group or an always-writable key. Most always-writable keys are
// written only once, so no later write hides that a backup has missed them.
func (sim *Simulation) writeSavedKey(r *rand.Rand) {
	n := r.IntN(40)
	keys := []string{
		fmt.Sprint(savedData, n),
		fmt.Sprintf("%s{%d}%d", savedGroups, n/4, n),
		fmt.Sprint(savedCarts, n),
		fmt.Sprint(savedCarts, "once", r.Uint32()),
	}
	if sim.backups.pausesGroups.Load() {
		keys = slices.Delete(keys, 1, 2)
	}
	op := kv.Op{Kind: kv.Set, Key: []byte(keys[r.IntN(len(keys))]), Value: fmt.Append(nil, 1000+r.IntN(9000))}
	switch r.IntN(8) {
	case 0:
		op = kv.Op{Kind: kv.Delete, Key: op.Key}
	case 1:
		op = kv.Op{Kind: kv.Touch, Key: op.Key, Expiry: sim.now().Add(24 * time.Hour).UnixMilli()}
	case 2:
		op.NewCAS = 7 // Several values get this unique
	case 3:
		op.Flags = r.Uint32N(4)
	}
	sim.tryOps(sim.hosts[r.IntN(len(sim.hosts))], op)
}

// tryOps runs operations at a host, or at the next one that is running. Their outcome does not matter.
func (sim *Simulation) tryOps(h *host, ops ...kv.Op) {
	for i := range sim.hosts {
		if n, stopped := sim.hosts[(h.number+i)%len(sim.hosts)].runningNode(); n != nil {
			executeOps(n, stopped, ops)
			return
		}
	}
}

// backUpDuringLocks runs a backup while clients take locks in one bucket. The locks are then released and purged, and
// many other keys of the bucket change. Nothing in the cluster then shows that the locks have existed. Some of them
// have also been taken and purged once before the run.
func (sim *Simulation) backUpDuringLocks(ctx context.Context, job *backupJob, r *rand.Rand) {
	h, bucket, round := sim.hosts[r.IntN(len(sim.hosts))], r.IntN(buckets), r.Uint32()
	const requests = 6
	reused := sim.findKeysInBucket(fmt.Sprintf("%sreused%d.", savedLocks, round), bucket, requests*locksPerRequest)
	fresh := sim.findKeysInBucket(fmt.Sprintf("%sfresh%d.", savedLocks, round), bucket, requests*locksPerRequest)
	sim.backups.pausesGroups.Store(r.IntN(2) == 0)
	job.runUnderFaults(ctx)
	sim.applyToKeys(h, kv.Set, reused)
	sim.applyToKeys(h, kv.Delete, reused)
	time.Sleep(purgePause)

	var takers sync.WaitGroup
	var taken [][]byte
	job.onRequest = func(q *backup.Request) { // The requests of one part are sequential
		for i := 0; q.Part == bucket && i < locksPerRequest && len(reused) > 0; i++ {
			keys, delay := [][]byte{reused[0], fresh[0]}, time.Duration(r.Int64N(int64(2*time.Millisecond)))
			reused, fresh, taken = reused[1:], fresh[1:], append(taken, keys...)
			takers.Go(func() {
				time.Sleep(delay)
				sim.applyToKeys(h, kv.Set, keys)
			})
		}
	}
	job.runUnderFaults(ctx)
	job.onRequest = nil
	takers.Wait()
	sim.backups.pausesGroups.Store(false)
	sim.applyToKeys(h, kv.Delete, taken)
	filler := sim.findKeysInBucket(savedFiller, bucket, burstKeys)
	sim.applyToKeys(h, kv.Set, filler)
	sim.applyToKeys(h, kv.Delete, filler)
	time.Sleep(purgePause)
}

func (sim *Simulation) applyToKeys(h *host, kind kv.Kind, keys [][]byte) {
	var ops []kv.Op
	for _, key := range keys {
		ops = append(ops, kv.Op{Kind: kind, Key: key, Value: []byte("1")})
	}
	sim.tryOps(h, ops...)
}

func (sim *Simulation) findKeysInBucket(prefix string, bucket, count int) (keys [][]byte) {
	for i := 0; len(keys) < count; i++ {
		if key := fmt.Append(nil, prefix, i); int(sim.backups.space.Bucket(sim.backups.space.Hash(key))) == bucket {
			keys = append(keys, key)
		}
	}
	return keys
}

// restoreUnderFaults slowly restores some keys of the oldest snapshot, which the next runs would prune. The
// cluster may refuse the keys, but the snapshot must stay readable.
func (sim *Simulation) restoreUnderFaults(ctx context.Context, job *backupJob, r *rand.Rand) {
	all, _ := backup.ListSnapshots(job.path) // It fails only before the first run
	if len(all) == 0 {
		return
	}
	it, err := backup.OpenIterator(all[0].Path)
	if err != nil {
		sim.fail(err)
		return
	}
	time.Sleep(time.Duration(r.Int64N(int64(3 * purgePause))))
	keys, err := readBackup(it)
	if err := errors.Join(err, it.Close()); err != nil {
		sim.fail(fmt.Errorf("read %s during later runs: %w", all[0].Path, err))
		return
	}
	if sim.restoreKeys(ctx, keys, savedData) == nil {
		sim.countAction("restore")
	}
}
