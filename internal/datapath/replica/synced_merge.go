package replica

import (
	"fmt"
	"sync/atomic"

	"unkai/internal/store"
)

// syncedMerge completes a call after both its merge and a forced fsync. The two run together, so that they share one
// commit.
type syncedMerge struct {
	call    *Call
	done    DoneHandler // The call's own
	barrier store.Write
	// pending counts the merge, the barrier and mergeAndSync itself. The last to end completes the call.
	pending atomic.Int32
}

// mergeAndSync is Merge, but fsyncs the record whatever the sync policy, even if the merge changes nothing. Like
// Update, it returns true if the call has already completed. Otherwise c.Done is notified later.
func (r *Local) mergeAndSync(c *Call) bool {
	m := &syncedMerge{call: c, done: c.Done}
	m.pending.Store(3)
	c.Done = m
	if r.Update(c) {
		if c.Status != OK {
			c.Done = m.done
			return true
		}
		m.pending.Add(-1)
	}
	m.barrier = store.Write{ForceSync: true, Callback: m}
	r.engine.Barrier(&m.barrier)
	return m.endPart()
}

// OnCallDone implements DoneHandler for the merge.
func (m *syncedMerge) OnCallDone(*Call) { m.WriteDone(nil) }

// WriteDone implements store.WriteCallback for the barrier.
func (m *syncedMerge) WriteDone(*store.Write) {
	if m.endPart() {
		m.done.OnCallDone(m.call)
	}
}

// endPart reports whether the call has completed, and then sets its response.
func (m *syncedMerge) endPart() bool {
	if m.pending.Add(-1) > 0 {
		return false
	}
	m.call.Done = m.done
	if m.call.Status == OK && m.barrier.Err != nil {
		m.call.completeWith(Unknown, fmt.Errorf("sync the store: %w", m.barrier.Err))
	}
	return true
}
