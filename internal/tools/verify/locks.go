package verify

import (
	"context"
	"errors"
	"time"

	"unkai/internal/connect/netclient"
	"unkai/internal/core/kv"
	"unkai/internal/tools/lincheck"
)

// LockReport is the result of RunLocks. An update under the lock counts as one operation.
type LockReport struct {
	Counts
	// Violation describes a lost update, or is nil.
	Violation error
	// CleanupErr is set if some test keys could not be deleted.
	CleanupErr error
}

// RunLocks runs a lincheck.LockWorkload until Duration has passed or ctx is done, and deletes its keys.
// In that workload, clients increment a counter while they hold a lock on another key. They pipeline the
// requests for both keys, so an update can be lost if the cluster reorders them.
// A failed client may leave its lock held, so the workload continues with a new lock and counter after an error.
func RunLocks(ctx context.Context, cfg Config) (LockReport, error) {
	if len(cfg.Endpoints) == 0 || cfg.Clients < 1 {
		return LockReport{}, errors.New("verify: no endpoints or no clients")
	}
	if err := cfg.awaitEndpoint(ctx); err != nil {
		return LockReport{}, err
	}
	v, w := &verifier{cfg: cfg}, &lincheck.LockWorkload{Prefix: cfg.Prefix}
	v.runClients(ctx, func(ctx context.Context, i int) {
		for ctx.Err() == nil {
			if res := v.updateUntilFailure(ctx, w, cfg.Endpoints[i%len(cfg.Endpoints)]); res.Err != nil {
				v.recordOutcome(ctx, &res)
			}
		}
	})
	r := LockReport{
		Counts:     v.loadCounts(),
		Violation:  w.Check(),
		CleanupErr: v.deleteAtEndpoints(w.Keys(), nil),
	}
	if r.Completed == 0 {
		return r, v.explainEmptyRun()
	}
	return r, nil
}

// updateUntilFailure runs updates on one connection. It returns the failure, unless ctx ends first. It does
// not send "extensions on", which would let the server reorder pipelined requests for different keys.
func (v *verifier) updateUntilFailure(ctx context.Context, w *lincheck.LockWorkload, endpoint string) kv.Result {
	connectCtx, cancel := context.WithTimeout(context.Background(), v.cfg.Timeout)
	defer cancel()
	conn, err := netclient.Connect(connectCtx, &v.cfg.Client, endpoint)
	if err != nil {
		return kv.Result{Status: kv.Failed, Err: err}
	}
	defer conn.Close()
	for ctx.Err() == nil {
		if err := conn.SetDeadline(time.Now().Add(v.cfg.Timeout)); err != nil {
			return kv.Result{Status: kv.Failed, Err: err}
		}
		switch acquired, err := w.TryUpdate(conn); {
		case err != nil && acquired:
			return kv.Result{Status: kv.InDoubt, Err: err}
		case err != nil:
			return kv.Result{Status: kv.Failed, Err: err}
		case acquired:
			v.counts.completed.Add(1)
		}
	}
	return kv.Result{}
}
