package store

// Checkpointer is an Engine that keeps state derived from its records across a graceful shutdown,
// so that the next start need not scan them.
type Checkpointer interface {
	// SaveCheckpoint stores data. The caller must change no record afterwards, and must close the
	// engine next.
	SaveCheckpoint(data []byte) error

	// TakeCheckpoint returns the data that was saved when the engine was last closed, and durably
	// discards it. Call it before the first write. It returns nil if there is no checkpoint or the
	// records may have changed since. An error means that a checkpoint exists but is unusable.
	TakeCheckpoint() ([]byte, error)
}
