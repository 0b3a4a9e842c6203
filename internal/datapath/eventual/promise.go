package eventual

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
	"unkai/internal/datapath/sweep"
	"unkai/internal/peer"
)

// This file executes a node's part of the rule in package purge.

// promiseTimeout limits how long a promise waits for batches and fsyncs. It is below peer.DefaultCallTimeout, so that
// the caller still gets the error.
const promiseTimeout = 2 * time.Second

const _ = uint64(peer.DefaultCallTimeout - promiseTimeout - 1)

// PromiseResponse reports, for each requested bucket, whether the node promised the watermark.
type PromiseResponse struct {
	Granted []bool `json:"yes"`
	// Process changes when the node restarts.
	Process uint64 `json:"process,omitempty"`
}

var errInvalidWatermark = errors.New("the watermark request is invalid")

// HandlePromise runs purge.PromiseSteps for each requested bucket whose epoch matches. It rejects a counter above
// sweep.MaxPurgedCounter, which keeps counters free for new writes.
func (c *Coordinator) HandlePromise(ctx context.Context, req *WatermarkRequest) (PromiseResponse, error) {
	if len(req.Buckets) != len(req.Epochs) || req.Counter > sweep.MaxPurgedCounter {
		return PromiseResponse{}, errInvalidWatermark
	}
	if c.hints.Load() == nil {
		return PromiseResponse{}, errNoHints
	}
	top := c.cfg.Topology()
	granted := make([]bool, len(req.Buckets))
	for i, b := range req.Buckets {
		granted[i] = int(b) < top.Buckets && top.Route(b).Epoch == req.Epochs[i]
	}
	ctx, cancel := context.WithTimeout(ctx, promiseTimeout)
	defer cancel()
	for _, step := range purge.PromiseSteps() {
		if !slices.Contains(granted, true) {
			break
		}
		if err := c.runPromiseStep(ctx, step, req, granted); err != nil {
			return PromiseResponse{}, fmt.Errorf("promise a watermark: %w", err)
		}
	}
	return PromiseResponse{Granted: granted, Process: c.processID}, nil
}

// runPromiseStep runs a step for the granted buckets. It clears the flags of those that fail a check.
func (c *Coordinator) runPromiseStep(
	ctx context.Context, step purge.Step, req *WatermarkRequest, granted []bool,
) error {
	local, hints := c.cfg.Local, c.hints.Load()
	switch step {
	case purge.ReserveDots:
		return c.cfg.ReserveBallot(kv.MakeBallot(req.Counter+1, req.Seat))
	case purge.RejectOldWrites:
		for i, b := range req.Buckets {
			if granted[i] {
				local.PromiseWatermark(b, req.watermark())
				hints.PromiseWatermark(b, req.watermark())
			}
		}
		local.WaitForInFlight()
		hints.WaitForInFlight()
	case purge.AwaitBatches:
		return c.running.waitForRunning(ctx)
	case purge.SyncStore:
		return local.SyncContext(ctx)
	case purge.SyncHints:
		return hints.SyncContext(ctx)
	default:
		for i, b := range req.Buckets {
			granted[i] = granted[i] && c.passesCheck(step, b)
		}
	}
	return nil
}

// passesCheck reports whether the place that a check examines certainly holds no write of a bucket.
func (c *Coordinator) passesCheck(check purge.Step, b kv.Bucket) bool {
	switch check {
	case purge.CheckFormerCopy:
		return !c.cfg.Local.HasFormerCopy(b)
	case purge.CheckHints:
		hints := c.hints.Load()
		return hints != nil && !hints.HasHints(b) // A closed store may hold hints from before a restart
	default:
		return false
	}
}

// HasUnsentWrites reports whether this node may hold writes that their replicas lack.
func (c *Coordinator) HasUnsentWrites() bool {
	for b := range c.buckets {
		passes := func(check purge.Step) bool { return c.passesCheck(check, kv.Bucket(b)) }
		if purge.HasUnsentWrites(passes) {
			return true
		}
	}
	return false
}
