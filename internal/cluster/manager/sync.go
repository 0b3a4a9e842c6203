package manager

import (
	"context"
	"errors"
	"fmt"

	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/core/topology"
)

// SyncTopology is a linearizable read of the topology. After it succeeds, this node has every change that was
// committed before the call. It needs a majority of the managers. Their disks may be full, because they write only
// to complete a change whose proposer has failed.
func (m *Manager) SyncTopology(ctx context.Context) error {
	for try := 0; ; {
		base := m.current.Load()
		err := m.confirmNewest(ctx, base)
		switch {
		case err == nil:
			return nil
		case m.current.Load() != base: // The newer topology may have other managers
			continue
		case !errors.Is(err, errChangePending):
			return err
		}
		try++
		if try <= pendingChangeTries {
			err = m.backOff(ctx, try)
		} else {
			err = m.FinishProposal(ctx)
		}
		if err != nil {
			return fmt.Errorf("%w: %w", errChangePending, err)
		}
	}
}

// pendingChangeTries is how often SyncTopology waits for a proposer, before it completes the change itself.
const pendingChangeTries = 4

var (
	errChangePending = errors.New("a change of the topology is in progress")
	errOutdated      = errors.New("a newer topology exists")
)

// confirmNewest succeeds if a majority of base's managers has neither a later topology nor a vote for one. No later
// topology can then have been chosen. It installs the updates that the managers return.
func (m *Manager) confirmNewest(ctx context.Context, base *topology.Topology) error {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Timeout)
	defer cancel()
	results := make(chan error, len(base.Managers))
	for _, id := range base.Managers {
		if !m.startTask(func() { results <- m.confirmWith(ctx, id, base) }) {
			return errClosed
		}
	}
	missing := paxos.Majority(len(base.Managers))
	var errs []error
	for range base.Managers {
		var err error
		select {
		case err = <-results:
		case <-ctx.Done():
			err = ctx.Err()
		}
		switch {
		case err == nil && missing == 1:
			return nil
		case err == nil:
			missing--
		case errors.Is(err, errOutdated):
			return err
		default:
			errs = append(errs, err)
		}
	}
	return fmt.Errorf("no majority of the managers has confirmed the topology: %w", errors.Join(errs...))
}

func (m *Manager) confirmWith(ctx context.Context, id kv.NodeID, base *topology.Topology) (err error) {
	req := request{Action: actionFetch, KnownVersion: versionOf(base)}
	var resp response
	if id == m.cfg.Self {
		resp = m.handleRequest(req)
	} else {
		resp, err = m.callManager(ctx, id, req)
	}
	switch {
	case err != nil:
		return fmt.Errorf("%v: %w", id, err)
	case resp.Error != "":
		return fmt.Errorf("%v: %s", id, resp.Error)
	case resp.Update != nil:
		return errors.Join(errOutdated, m.installUpdate(resp.Update))
	case resp.HasVoted:
		return errChangePending
	}
	return nil
}
