package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/api"
	"unkai/internal/backup"
)

// ReadDataLoss returns the target's suspect and lost buckets, and the number of all its buckets. It
// fails unless a backup of backupCluster can fill them safely. After a recovery, a suspect bucket may lack
// writes, and a lost one has restarted empty.
//
// The target is the cluster that receives the backup. A recovery is a run of 'unkai recover' after nodes were
// permanently lost. A bucket is a range of key hashes, and the unit of replication.
//
// A detach or rebalance with --give-up-lost can also leave suspect and lost buckets. The cluster lists them
// until an operator runs 'unkai recover --acknowledge'.
func (t *Target) ReadDataLoss(ctx context.Context, backupCluster string) (loss *api.DataLoss, buckets int, err error) {
	cluster, err := t.connect(ctx)
	if err != nil {
		return nil, 0, err
	}
	if cluster != backupCluster {
		return nil, 0, fmt.Errorf("the backup is of another cluster (%q, not %q), whose buckets hold other keys", backupCluster, cluster)
	}
	status, _, err := t.admin.Status(ctx)
	switch {
	case err != nil:
		return nil, 0, err
	case status.Buckets == 0:
		return nil, 0, fmt.Errorf("the node at %s is not serving: %s", t.admin.Address, status.State)
	case status.DataLoss == nil:
		return nil, 0, errors.New("the cluster reports no lost or suspect buckets: it lists them only between 'unkai recover' and 'unkai recover --acknowledge'; " +
			"without this flag, the command adds all keys that the cluster lacks")
	}
	namespaces, _, err := t.admin.Namespaces(ctx)
	if err != nil {
		return nil, 0, err
	}
	settings := &backup.Settings{Namespaces: convertNamespaces(&namespaces)}
	settings = selectSettings(settings, "", t.Prefix)
	t.reportMaxTTLs(settings)
	if slices.ContainsFunc(settings.Namespaces, func(ns backup.Namespace) bool { return ns.AlwaysWritable }) {
		err = t.checkReplicasAreUp(ctx)
	}
	return status.DataLoss, status.Buckets, err
}

// checkReplicasAreUp returns an error if a node with replicas is down. It may have the only copy of an
// always-writable key's new value, which a restored value would hide.
func (t *Target) checkReplicasAreUp(ctx context.Context) error {
	all, _, err := t.admin.Nodes(ctx)
	if i := slices.IndexFunc(all.Nodes, func(n api.Node) bool { return !n.Alive && n.Present > 0 }); i >= 0 {
		return fmt.Errorf("node %s is down and may have newer values of always-writable keys: start or replace it first, or select strong keys with --prefix", all.Nodes[i].ID)
	}
	return err
}
