package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/connect/adminclient"
)

// DataLoss has the target's suspect and lost buckets, and what is needed to select their keys.
type DataLoss struct {
	*api.DataLoss
	Buckets   int // The number of all buckets
	Placement *Placement
}

// ReadDataLoss returns the target's suspect and lost buckets. It fails unless the backup can fill them safely.
//
// A detach or rebalance with --give-up-lost can also leave suspect and lost buckets. The cluster lists them
// until an operator runs 'unkai recover --acknowledge'.
func (t *Target) ReadDataLoss(ctx context.Context, from *backup.Iterator) (*DataLoss, error) {
	cluster, err := t.connect(ctx)
	if err != nil {
		return nil, err
	}
	if cluster != from.Cluster {
		return nil, fmt.Errorf("the backup is of another cluster (%q, not %q), whose buckets hold other keys",
			from.Cluster, cluster)
	}
	status, _, err := t.admin.Status(ctx)
	switch {
	case err != nil:
		return nil, err
	case status.Buckets == 0:
		return nil, fmt.Errorf("the node at %s is not serving: %s", t.admin.Address, status.State)
	case status.DataLoss == nil:
		return nil, errors.New("the cluster reports no lost or suspect buckets: it lists them only between 'unkai recover' and 'unkai recover --acknowledge'; " +
			"without this flag, the command adds all keys that the cluster lacks, and --overwrite replaces the others")
	}
	namespaces, _, err := adminclient.Namespaces.Get(ctx, t.admin)
	if err != nil {
		return nil, err
	}
	settings := &backup.Settings{Namespaces: convertNamespaces(&namespaces)}
	placement, err := t.newPlacement(ctx, from, settings.Namespaces)
	if err != nil {
		return nil, err
	}
	settings = t.selectSettings(settings, "")
	t.reportMaxTTLs(settings)
	if slices.ContainsFunc(settings.Namespaces, func(ns backup.Namespace) bool { return ns.AlwaysWritable }) {
		err = t.checkReplicasAreUp(ctx)
	}
	return &DataLoss{status.DataLoss, status.Buckets, placement}, err
}

// checkReplicasAreUp returns an error if a node with replicas is down. It may have the only copy of an
// always-writable key's new value, which a restored value would hide.
func (t *Target) checkReplicasAreUp(ctx context.Context) error {
	all, _, err := t.admin.Nodes(ctx)
	// Present counts the buckets of which a node is a current replica.
	if i := slices.IndexFunc(all.Nodes, func(n api.Node) bool { return !n.Alive && n.Present > 0 }); i >= 0 {
		return fmt.Errorf("node %s is down and may have newer values of always-writable keys: start or replace it first, or select strong keys with --prefix",
			all.Nodes[i].ID)
	}
	return err
}
