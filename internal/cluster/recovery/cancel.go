package recovery

import (
	"context"
	"errors"
	"fmt"

	"unkai/internal/api"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/peer/rpc"
)

// This file implements 'unkai recover --cancel'.

// The response reports whether the node has cancelled the request.
const cancelMethod rpc.Method[*disaster.Request, bool] = "recovery_cancel"

// CancelRecovery implements api.Recoverer. No survivor merges without the inventories of all, so it is
// enough that one survivor withholds its own permanently. The others learn that from their polls.
// A request is not Cancellable in a restore, with a memory store, or if it has replaced an unfinished request,
// which may already have merged records.
func (o *Operator) CancelRecovery(ctx context.Context) error {
	s, err := o.Participant.runSurvey(ctx)
	if err != nil {
		return err
	}
	req := s.latestRequest()
	if req == nil {
		return fmt.Errorf("%w: no recovery is running", api.ErrConflict)
	}
	var errs []error
	for _, id := range req.SurvivorIDs() {
		if s.reports[id] == nil || !req.Cancellable {
			continue
		}
		isCancelled, err := cancelMethod.Call(ctx, o.Participant.cfg.RPC, id, req)
		if isCancelled {
			return nil
		}
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("the recovery may not be cancelled; check 'unkai status': %w", err)
	}
	return fmt.Errorf("%w: the survivors cannot return to their earlier state; 'unkai status' shows what the recovery needs to finish",
		api.ErrConflict)
}

func (p *Participant) handleCancel(_ kv.NodeID, req *disaster.Request) (bool, error) {
	if req == nil || !req.Cancellable {
		return false, errors.New("invalid request")
	}
	return p.dropRequest(req, func(s *state) bool { return s.Inventory == nil })
}

// dropRequest cancels req and restarts the node, if req is pending and isSafe holds. Otherwise it changes nothing,
// because Journal.update discards the edits of a callback that returns false. s.Corrupt lists the buckets that had
// corrupt records before a salvage. A cancellation drops that list, and marks the whole store as damaged instead.
func (p *Participant) dropRequest(req *disaster.Request, isSafe func(*state) bool) (dropped bool, err error) {
	err = p.cfg.Journal.update(func(s *state) bool {
		dropped = s.Request != nil && s.Request.ID == req.ID && isSafe(s)
		s.setRequest(nil)
		s.Cancelled = req
		if len(s.Corrupt) > 0 { // The store no longer shows which records it has lost.
			s.Condition = max(s.Condition, disaster.Damaged)
			s.Corrupt = nil
		}
		return dropped
	})
	if err != nil || !dropped {
		return false, err
	}
	p.cfg.Log.Info("cancelled a recovery", "recovery", req.Number)
	p.interruptAfter(nil, ErrRestart)
	return true, nil
}

// LastCancelled returns the number of the last cancelled recovery, or 0.
func (p *Participant) LastCancelled() int {
	if req := p.cfg.Journal.load().Cancelled; req != nil {
		return req.Number
	}
	return 0
}
