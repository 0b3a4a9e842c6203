package gatewaylink

import (
	"context"
	"errors"
	"time"

	"unkai/internal/cluster/manager"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// flushTimeout leaves time for the node's result to arrive.
const flushTimeout = manager.FlushTimeout + 2*time.Second

// ErrFlushDisabled is the refusal of a flush of durable keys by a process with --disable-flush-all.
var ErrFlushDisabled = errcode.New(errcode.FlushDisabled, "--disable-flush-all protects all other keys")

// ErrNotSent means that no node accepted the flush.
var ErrNotSent = errors.New("could not send the flush to any node")

// Flusher has the first live one of some nodes commit a flush. A gateway uses it, because only a member can
// change the topology. A slow node uses it too, because a flush writes to the disk of the node that commits it.
type Flusher struct {
	Network peer.Network
	Nodes   []kv.NodeID
}

// Flush flushes a scope at the given time, in milliseconds since 1970; 0 means now. It returns
// ErrNotSent if the flush certainly did not happen. The scope must pass topology.View.CheckFlush.
func (f Flusher) Flush(scope topology.FlushScope, at int64) error {
	if scope.IsEverything() {
		return f.send(request{FlushAt: &at})
	}
	return f.send(request{FlushPrefix: &prefixFlush{FlushScope: scope, At: at}})
}

func (f Flusher) send(req request) error {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	var errs []error
	for _, id := range f.Nodes {
		if !f.Network.IsAlive(id) {
			continue
		}
		resp, err := callNode(ctx, f.Network, id, req)
		if err == nil && resp.InDoubtReason != "" {
			return errors.New(resp.InDoubtReason)
		}
		if err == nil || peer.MayHaveExecuted(err) {
			return err
		}
		errs = append(errs, err)
	}
	return errors.Join(append(errs, ErrNotSent)...)
}
