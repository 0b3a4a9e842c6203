package store

// CommitCounter is an Engine that numbers its commits. Other nodes remember that number, and so detect an old copy
// of the store (core/history). The numbers continue across restarts.
type CommitCounter interface {
	// Opened returns the last commit from before the engine was opened, and the last note of each page.
	Opened() (commit uint64, notes [][]byte)
	// ObserveCommits sets the observer, and reports the last fsynced commit to it. Call it at most once.
	ObserveCommits(CommitObserver)
}

// CommitObserver follows the commits of a CommitCounter. Its methods must not block.
//
// It also supplies notes: opaque bytes that the engine stores with its commits, and returns after a restart. The
// engine keeps one note under each of 256 numbers, called pages. Package peer/positions uses them to record how far the
// other nodes' stores had advanced.
type CommitObserver interface {
	// NextNote appends the note that changed first to buf, or returns false if none has changed. A note replaces the
	// earlier one of its page. The engine stores the changed notes with each commit. A note is therefore durable no
	// later than any write that follows its change.
	NextNote(buf []byte) (page byte, note []byte, ok bool)
	// OnSynced reports that a commit survives a power failure. It precedes the completion of the writes that have
	// waited for that fsync. Concurrent calls may arrive out of order.
	OnSynced(commit uint64)
}
