package replica

import "unkai/internal/store"

// The limits of a HintBatch. Its records are in memory and in flight together.
const (
	maxBatchHints     = 128
	maxBatchHintBytes = 256 << 10
)

// HintBatch is a list of one bucket's records that share their fsyncs on the way into or out of a hint store. The
// zero value is empty.
type HintBatch struct {
	Entries []store.Entry
	bytes   int
}

// Add appends e, which must not alias a buffer of the store.
func (b *HintBatch) Add(e store.Entry) {
	b.Entries = append(b.Entries, e)
	b.bytes += len(e.Key) + e.Record.Len()
}

// IsFull reports whether the hint batch has reached a limit.
func (b *HintBatch) IsFull() bool {
	return len(b.Entries) >= maxBatchHints || b.bytes >= maxBatchHintBytes
}

// Reset empties the hint batch.
func (b *HintBatch) Reset() {
	clear(b.Entries)
	*b = HintBatch{Entries: b.Entries[:0]}
}
