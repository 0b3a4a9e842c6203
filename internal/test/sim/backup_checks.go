package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"unkai/internal/backup"
	"unkai/internal/core/kv"
	"unkai/internal/node"
	"unkai/internal/tools/migrate/loader"
	"unkai/internal/tools/migrate/records"
)

// keyVersions maps keys to their values, including siblings.
type keyVersions map[string][]kv.Item

// checkBackups updates each backup of the quiet cluster, and compares it with what clients read. It then flushes the
// cluster and restores the backup of all keys.
func (sim *Simulation) checkBackups() {
	ctx, cancel := context.WithTimeout(context.Background(), settleTimeout)
	defer cancel()
	var all keyVersions
	for _, job := range slices.Backward(sim.backups.jobs) {
		job.interrupts = false
		saved, err := job.updateAndRead(ctx)
		if err != nil {
			sim.fail(fmt.Errorf("the last backup of prefix %q: %w", job.prefix, err))
			return
		}
		sim.compareWithCluster("the backup", saved, job.prefix, true /* isExact */)
		all = saved
	}
	_, n := sim.firstRunningHost()
	if err := n.Flush(0); err != nil {
		sim.fail(fmt.Errorf("flush before the restore: %w", err))
		return
	}
	sim.awaitSettled("after the flush")
	sim.compareWithCluster("an empty backup", keyVersions{}, "", true /* isExact */)
	if err := sim.restoreKeys(ctx, all, ""); err != nil {
		sim.fail(fmt.Errorf("the last restore: %w", err))
		return
	}
	sim.awaitConvergence()
	sim.compareWithCluster("the restored backup", all, "", false /* isExact */)
}

func (j *backupJob) updateAndRead(ctx context.Context) (keyVersions, error) {
	if err := j.run(ctx); err != nil {
		return nil, err
	}
	all, err := backup.ListSnapshots(j.path)
	if err != nil {
		return nil, err
	}
	it, err := backup.OpenIterator(all[len(all)-1].Path)
	if err != nil {
		return nil, err
	}
	keys, err := readBackup(it)
	return keys, errors.Join(err, it.Close())
}

// readDirectory returns the keys of a backup that may have gaps.
func readDirectory(dir *backup.Directory) (keyVersions, error) {
	it := dir.NewIterator()
	it.OnGap = func(*backup.Gap) {}
	keys, err := readBackup(it)
	return keys, errors.Join(err, it.Close())
}

func readBackup(it *backup.Iterator) (keyVersions, error) {
	all := keyVersions{}
	for {
		k, err := it.Next()
		if errors.Is(err, io.EOF) {
			return all, nil
		}
		if err != nil {
			return nil, err
		}
		if all[string(k.Key)] != nil {
			return nil, fmt.Errorf("the backup has %s twice", k.Key)
		}
		all[string(k.Key)] = append([]kv.Item{k.Item}, k.Siblings...)
	}
}

func (sim *Simulation) firstRunningHost() (*host, *node.Node) {
	for _, h := range sim.hosts {
		if n, _ := h.runningNode(); n != nil {
			return h, n
		}
	}
	panic("no node is running after the faults")
}

// compareWithCluster reads each key that the backup or any disk has, as a client does. It uses no listing. Unless
// isExact is set, it ignores the exact expiration times, which a restore rounds.
func (sim *Simulation) compareWithCluster(what string, saved keyVersions, prefix string, isExact bool) {
	h, _ := sim.firstRunningHost()
	keys := slices.AppendSeq(sim.listKeysOnDisks(), maps.Keys(saved))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		if !strings.HasPrefix(key, prefix) {
			continue
		}
		var current []kv.Item
		if res := sim.mustExecute(h, kv.Op{Key: []byte(key), Siblings: true, Kept: true}); res.Status == kv.OK {
			current = append([]kv.Item{res.Item}, res.Siblings...)
		}
		got, want := sim.describeItems(saved[key], isExact), sim.describeItems(current, isExact)
		if got != want {
			sim.fail(fmt.Errorf("%s of prefix %q has %s as %s, and the cluster as %s", what, prefix, key, got, want))
		}
	}
}

// describeItems omits the items that expire within an hour, and may therefore expire during the checks.
func (sim *Simulation) describeItems(items []kv.Item, isExact bool) string {
	var out []string
	for _, it := range items {
		if it.Expiry != 0 && it.Expiry < sim.now().Add(time.Hour).UnixMilli() {
			continue
		}
		if !isExact {
			it.Expiry = min(it.Expiry, 1)
		}
		out = append(out, fmt.Sprintf("%q (flags %d, expiry %d)", it.Value, it.Flags, it.Expiry))
	}
	slices.Sort(out)
	return cmp.Or(strings.Join(out, " and "), "absent")
}

// listKeysOnDisks returns the keys of all records of the running nodes, with the members in place of a group.
func (sim *Simulation) listKeysOnDisks() (keys []string) {
	for _, h := range sim.hosts {
		h.mu.Lock()
		n, engine := h.node, h.engine
		h.mu.Unlock()
		for b := kv.Bucket(0); n != nil && b < buckets; b++ {
			all, err := intactRecords(engine, b)
			if err != nil {
				sim.fail(err)
			}
			for key, record := range all {
				if !n.Topology().IsGroupName([]byte(key)) {
					keys = append(keys, key)
				} else if group, err := n.Topology().DecodeGroup(&record.Item); err == nil { // A tombstone has no members
					for _, m := range group.Members {
						keys = append(keys, string(m.Key))
					}
				}
			}
		}
	}
	return keys
}

// restoreKeys stores the keys with a prefix as 'unkai restore' does, through the memcached ports.
func (sim *Simulation) restoreKeys(ctx context.Context, keys keyVersions, prefix string) error {
	cfg := loader.Config{Connections: 2, RetryTimeout: 10 * time.Second}
	for _, h := range sim.hosts {
		if n, _ := h.runningNode(); n != nil {
			cfg.Endpoints = append(cfg.Endpoints, strconv.Itoa(h.number))
		}
	}
	if len(cfg.Endpoints) == 0 {
		return errCrashed
	}
	cfg.Client.Dial = func(_ context.Context, address string) (net.Conn, error) {
		number, _ := strconv.Atoi(address) // It is one of cfg.Endpoints
		if p := sim.hosts[number].ports.Load(); !p.crashed.Load() {
			if conn := p.memcache.dial(); conn != nil {
				return conn, nil
			}
		}
		return nil, errCrashed
	}
	to, err := loader.New(ctx, cfg)
	if err != nil {
		return err
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if items := keys[key]; err == nil && strings.HasPrefix(key, prefix) {
			err = to.Add(&records.Record{Key: []byte(key), Item: items[0], Siblings: items[1:]})
		}
	}
	if err := errors.Join(err, to.Close()); err != nil {
		return err
	}
	if counts := to.Counts(); counts.Rejected+counts.WithoutSiblings > 0 {
		return fmt.Errorf("the restore is incomplete: %+v, %q", counts, to.Rejections())
	}
	return nil
}
