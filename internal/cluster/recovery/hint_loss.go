package recovery

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/peer/rpc"
	"unkai/internal/store/datadir"
)

const acknowledgeHintLossMethod rpc.Method[rpc.Empty, bool] = "acknowledge-hint-loss"

// HintLoss records that this node has lost hints, until an operator acknowledges that. It is not part of the
// topology, because a partitioned node must record it too.
type HintLoss struct {
	file   datadir.File
	log    *slog.Logger
	mu     sync.Mutex             // Serializes changes
	reason atomic.Pointer[string] // Heartbeats read it, and must not wait for the disk
}

// OpenHintLoss loads the record. An unreadable file counts as a loss.
func OpenHintLoss(file datadir.File, log *slog.Logger) *HintLoss {
	l := &HintLoss{file: file, log: log}
	text, err := file.Load()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		text = []byte(err.Error())
	}
	l.reason.Store(new(string(text)))
	return l
}

// Reason returns the cause of the first unacknowledged loss, or "".
func (l *HintLoss) Reason() string { return *l.reason.Load() }

// Record durably records a loss.
func (l *HintLoss) Record(reason string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.Reason() != "" {
		return nil
	}
	if err := l.file.Save([]byte(reason)); err != nil {
		return fmt.Errorf("record the loss of hints: %w", err)
	}
	l.reason.Store(&reason)
	l.log.Error("this node may have lost writes to always-writable keys", "reason", reason,
		"hint", "check the disk, and then run 'unkai recover --acknowledge'")
	return nil
}

// RegisterHandler lets Operator.AcknowledgeLoss clear the record.
func (l *HintLoss) RegisterHandler(e *rpc.Endpoint) {
	acknowledgeHintLossMethod.HandleBlocking(e, 1 /* concurrent requests */, func(kv.NodeID, rpc.Empty) (bool, error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if err := l.file.Remove(); err != nil {
			return false, err
		}
		l.reason.Store(new(string))
		return true, nil
	})
}

// acknowledgeHintLoss clears the losses that this node's status shows.
func (o *Operator) acknowledgeHintLoss(ctx context.Context) ([]api.HintLoss, error) {
	cfg := &o.Participant.cfg
	faults := cfg.Members.StoreFaults()
	for _, id := range slices.Sorted(maps.Keys(faults)) {
		if faults[id].HintLoss == "" {
			continue
		}
		if _, err := acknowledgeHintLossMethod.Call(ctx, cfg.RPC, id, rpc.Empty{}); err != nil {
			return nil, fmt.Errorf("acknowledge the lost hints of node %v: %w", id, err)
		}
	}
	return faults.ListHintLosses(), nil
}
