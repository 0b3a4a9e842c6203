package bulkdelete

import (
	"context"
	"fmt"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/topology"
)

// FlushRequest is a client's flush. Package frontend decides which keys it may remove.
type FlushRequest struct {
	// Scope includes Config.KeyPrefix.
	Scope topology.FlushScope
	// At is the time of the flush in Unix milliseconds. 0 means now.
	At int64
}

// emptinessTimeout leaves time for a flush within the one second for which frameworks wait.
const emptinessTimeout = 200 * time.Millisecond

// Flush runs a client's flush. It deletes the keys one by one if the topology cannot record the flush.
func (d *Deleter) Flush(ctx context.Context, req FlushRequest) error {
	scope := req.Scope
	err := d.cfg.Topology().CheckFlush(scope, req.At, topology.MaxPrefixFlushes)
	switch {
	case err != nil && req.At != 0:
		return fmt.Errorf("%w: cannot schedule the flush: %w", ErrNotStarted, err)
	case err != nil:
		return d.runDelete(ctx, scope, func(Progress) {})
	case req.At == 0 && d.isEmptyDatabase(ctx, scope.Prefix):
		return nil
	}
	return d.cfg.Flush(scope, req.At)
}

// isEmptyDatabase reports whether a prefix lies in a Redis database other than 0 and certainly has no keys. Replicas
// track the databases in each bucket and can usually tell without a scan, whereas a flush makes every node scan its
// store. It returns false while any flush of a prefix is scheduled, because the client's flush may have to replace it.
// It also does so after a loss of data (awaitsMerge), because the merge of a backup may restore keys that no listing
// finds. That merge obeys a flush.
func (d *Deleter) isEmptyDatabase(ctx context.Context, prefix []byte) bool {
	top := d.cfg.Topology()
	_, hasEventual := top.ModesOfPrefix(prefix) // A listing can miss such keys
	needsFlush := hasEventual || awaitsMerge(top) || len(top.ScheduledFlushes) > 0
	if needsFlush || rediskey.DatabaseOf(prefix) == rediskey.DefaultDatabase {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, emptinessTimeout)
	defer cancel()
	page, err := d.cfg.Cluster.ListPage(ctx, &kv.List{
		Prefixes: [][]byte{prefix},
		KeysOnly: true,
		Brief:    true,
		Limit:    1,
	})
	return err == nil && page.Done && len(page.Keys) == 0
}
