package membership

import "context"

// SyncTopology gives this node every change that was committed before the call; see manager.Manager.SyncTopology.
func (s *topologySource) SyncTopology(ctx context.Context) error {
	if s.IsQuarantined() {
		return ErrQuarantined
	}
	mgr := s.votingManager.Load()
	if mgr == nil {
		return errNotMember
	}
	return mgr.SyncTopology(ctx)
}
