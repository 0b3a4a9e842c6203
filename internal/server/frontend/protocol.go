package frontend

import "io"

// MaxOps limits the operations in a batch, and so the time until replies are written. Further requests wait for the
// next batch. A batch of reads from a distant data center may be longer; see Config.IsDistant.
const MaxOps = 128

// Protocol parses the requests of one connection and formats their replies. It reads Conn.Input, runs operations
// with Conn.Execute, and appends to Conn.Out.
type Protocol interface {
	// AcquireWorkspace is called when input arrives, and ReleaseWorkspace before the connection waits
	// for more. If dropReferences is set, the workspace must not keep requests or values reachable.
	// The connection sets dropReferences so that the pool does not retain large buffers.
	AcquireWorkspace() *Workspace
	ReleaseWorkspace(dropReferences bool)
	// ProcessBatch consumes some complete requests, runs them and appends their replies.
	ProcessBatch() Progress
	// RejectRequest is called if the memory account has no space for the incomplete request. It
	// returns true if it has appended a reply and will discard the request.
	// Otherwise the connection closes with ErrNoBufferMemory.
	RejectRequest() bool
	// NewRejecter is called if the rest of a pipeline must not run. The connection writes the remaining input to the
	// rejecter, reads the error replies for those requests from it, sends them to the client, and closes.
	NewRejecter(cause error) io.ReadWriter
	// Close releases what the protocol has reserved.
	Close()
}

// Progress describes a processed batch. One request can have any number of operations.
type Progress struct {
	Requests   int
	Ops        int
	Limit      int  // The number of operations that the batch could have had
	Quiet      bool // The client expects no reply to the first request
	Finished   bool // The end of a request was consumed
	NeedsInput bool // No complete request is left
}
