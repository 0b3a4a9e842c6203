package status

import (
	"context"
	"time"

	"unkai/internal/base/atomicutil"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/kv"
)

// The time of the last backup is kept in memory on every node. Nodes exchange it and keep the later
// time, so it is lost only if all nodes that know it stop before they pass it on.

// lastBackupSyncInterval is how often a node exchanges the time with the managers. The exchange can be rare,
// because RecordBackup notifies the reachable nodes at once.
const lastBackupSyncInterval = 30 * time.Second

// RecordBackup records on all reachable nodes that a backup of all keys has just completed.
func (s *Reporter) RecordBackup(ctx context.Context) error {
	top := s.Members.Topology()
	if top == nil {
		return jobs.ErrNoTopology
	}
	atomicutil.StoreMax(&s.lastBackupAt, s.Clock.Now())
	s.exchangeLastBackup(ctx, top.NodeIDs())
	return nil
}

// SyncLastBackup catches up on backups that completed while this node was down or unreachable. It
// runs until ctx ends.
func (s *Reporter) SyncLastBackup(ctx context.Context) {
	backoff := wait.Backoff{Min: time.Second, Max: lastBackupSyncInterval}
	for ctx.Err() == nil {
		s.exchangeLastBackup(ctx, s.Members.Topology().Managers)
		_ = wait.Sleep(ctx, backoff.Next()) // It fails only when ctx ends
	}
}

// exchangeLastBackup ignores nodes that are down.
func (s *Reporter) exchangeLastBackup(ctx context.Context, nodes []kv.NodeID) {
	times := lastBackupMethod.CallAll(ctx, s.RPC, nodes, s.Members.IsReachable, callTimeout, s.lastBackupAt.Load())
	for _, at := range times {
		atomicutil.StoreMax(&s.lastBackupAt, at)
	}
}

func (s *Reporter) handleLastBackup(_ kv.NodeID, at int64) (int64, error) {
	return atomicutil.StoreMax(&s.lastBackupAt, at), nil
}
