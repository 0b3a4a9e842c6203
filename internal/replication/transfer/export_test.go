package transfer

import (
	"context"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// Pass runs one pass and waits for the transfers that it starts.
func (m *Migrator) Pass(ctx context.Context) {
	m.runPass(ctx)
	m.running.Wait()
}

// Transfer runs one attempt of a transfer that a pass has scheduled in the given migration.
func (m *Migrator) Transfer(ctx context.Context, b kv.Bucket, startEpoch kv.Epoch, onlyBounds bool) (err error) {
	if onlyBounds {
		_, err = m.transferBounds(ctx, b, startEpoch)
	} else {
		_, err = m.transferBucket(ctx, b, startEpoch)
	}
	return err
}

// AppendRecord encodes a record as MsgTransfer carries it.
func AppendRecord(b []byte, e *store.Entry) []byte { return appendRecord(b, e) }

// The constants of messages and retries.
const (
	MaxLevel          = maxLevel
	NoDigests         = noDigests
	MaxRoundBytes     = maxRoundBytes
	MaxRetryInterval  = maxRetryInterval
	SenderGracePeriod = senderGracePeriod
)

// ErrStopped is the result of a transfer whose job is paused or whose migration has ended.
var ErrStopped = errStopped
