package frontend

import (
	"net"

	"unkai/internal/core/kv"
)

// Workspace holds the buffers that a connection needs while it processes requests. Workspaces are
// pooled, so idle connections use little memory and active ones get cache-warm buffers.
//
// The pending replies consist of Out and of the large values that belong between its bytes.
type Workspace struct {
	Batch       kv.Batch
	Out         []byte       // Pending replies, without their large values
	largeValues []largeValue // In the order of their offsets
	writeBufs   [][]byte     // Out interleaved with largeValues, during a write
	writing     net.Buffers  // The unsent part of writeBufs; a local variable would escape
	peakValues  int          // The largest length of Batch.Values since the workspace was acquired
	stripe      uint32       // Index into Server.durations, which is striped to reduce contention
}

// NewWorkspace returns an empty workspace.
func (s *Server) NewWorkspace() Workspace {
	return Workspace{stripe: s.workspaces.Add(1) % durationStripes}
}

// largeValue is a value that is sent from the batch's buffer without being copied to Out. It must
// be flushed before that buffer is reused.
type largeValue struct {
	offset int // Position in Out where the value belongs
	value  []byte
}

// AppendValue appends a value to the reply. A large value is referenced instead of copied.
func (ws *Workspace) AppendValue(value []byte) {
	if len(value) < SmallBuffer {
		ws.Out = append(ws.Out, value...)
	} else {
		ws.largeValues = append(ws.largeValues, largeValue{len(ws.Out), value})
	}
}

// replyBytes returns the length of the pending replies.
func (ws *Workspace) replyBytes() int {
	size := len(ws.Out)
	for _, large := range ws.largeValues {
		size += len(large.value)
	}
	return size
}

// prepareWrite sets ws.writing to the pending replies, starting at an offset in Out that precedes all
// large values.
func (ws *Workspace) prepareWrite(from int) {
	ws.writeBufs = ws.writeBufs[:0]
	for _, large := range ws.largeValues {
		ws.writeBufs = append(ws.writeBufs, ws.Out[from:large.offset], large.value)
		from = large.offset
	}
	ws.writeBufs = append(ws.writeBufs, ws.Out[from:])
	ws.writing = ws.writeBufs
}

// resetReplies empties the pending replies and keeps their buffers.
func (ws *Workspace) resetReplies() {
	ws.Out = ws.Out[:0]
	ws.largeValues = ws.largeValues[:0]
}
