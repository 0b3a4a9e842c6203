package memcache

import (
	"io"
	"strings"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

const (
	// maxLine is the maximum length of a request line. maxKeysLine applies to multi-key gets:
	// memcached has no limit for those, and web frameworks request all their keys in one line.
	// Both bound the input that is buffered without a newline. A longer line closes the connection.
	maxLine     = 2048
	maxKeysLine = 16 << 20
)

// protocol is the client's wire protocol. As in memcached, the first byte determines it.
type protocol uint8

const (
	unknownProtocol protocol = iota
	textProtocol
	binaryProtocol
)

// conn is the protocol state of a connection. It implements frontend.Protocol.
//
// Unless extended is set, a batch runs in stages (frontend.Stage).
type conn struct {
	*frontend.Conn
	*workspace    // nil while waiting for input
	s             *server
	protocol      protocol
	extended      bool       // The client has sent "extensions on"
	login         loginState // See auth.go
	afterSASL     bool       // The next request chooses the protocol, so that text clients can log in with SASL
	isLongBatch   bool       // The current batch counts in server.longBatches
	scanned       int        // Length of the prefix of the input known to have no newline
	noMemoryReply request    // Sent if the buffer cannot grow to Need; if quiet, the connection closes
	pendingGet    keyList    // A multi-key get that continues in the next batch
}

// workspace holds the state of a batch. It is pooled, so that an idle connection has none.
type workspace struct {
	shared      frontend.Workspace
	requests    []request // In the order of their replies
	decodedKeys []byte    // Keys decoded from base64
}

func (c *conn) AcquireWorkspace() *frontend.Workspace {
	c.workspace = c.s.workspaces.Get().(*workspace)
	return &c.shared
}

func (c *conn) ReleaseWorkspace(dropReferences bool) {
	if dropReferences {
		clear(c.requests[:cap(c.requests)])
	}
	c.s.workspaces.Put(c.workspace)
	c.workspace = nil
}

func (*conn) Close() {}

// ProcessBatch parses requests until the input ends, the batch is full or a command is deferred. It then runs
// the batch, and finally the deferred command.
func (c *conn) ProcessBatch() (p frontend.Progress) {
	defer c.endLongBatch()
	c.requests = c.requests[:0]
	c.decodedKeys = c.decodedKeys[:0]
	if c.UpdateGrant() {
		c.updateLoginState()
	}
	var deferred func() // A command that must run after the earlier requests have their replies
	for !c.Quit && !p.NeedsInput && deferred == nil && c.canExtendBatch() {
		complete := false
		if c.Skip > 0 {
			c.skipRejectedData()
			complete = c.Skip == 0
		} else if len(c.Input()) > 0 {
			deferred, complete = c.parseRequest()
		}
		p.NeedsInput = !complete
		if complete && c.Skip == 0 {
			p.Finished = true
		}
	}
	isOpen := c.executeBatch()
	if isOpen && deferred != nil {
		c.RunCommand(deferred)
	}
	p.Requests = len(c.requests)
	p.Ops = len(c.Batch.Ops)
	p.Limit = c.batchLimit()
	p.Quiet = p.Requests > 0 && c.requests[0].quiet
	return p
}

// executeBatch runs the batch and appends its replies. It returns false if the connection must close.
func (c *conn) executeBatch() bool {
	pending := c.requests // The requests whose replies are incomplete
	finishReplies := func(doneOps int) {
		for len(pending) > 0 && pending[0].firstOp+pending[0].numOps <= doneOps {
			c.finishReply(&pending[0])
			pending = pending[1:]
		}
	}
	finishReplies(0)
	c.HasQuietWrites = false
	for i := range pending {
		if req := &pending[i]; req.quiet && req.numOps > 0 && c.Batch.Ops[req.firstOp].Kind != kv.Get {
			c.HasQuietWrites = true
			break
		}
	}
	// The callback runs for each operation in order, so operation i belongs to pending[0].
	return c.executeStages(func(i int) {
		c.appendReply(&pending[0], i)
		if !c.IsAborted() {
			finishReplies(i + 1)
		}
	})
}

// executeStages is frontend.Conn.Execute, one frontend.Stage at a time. It skips the remaining stages if a graceful
// close has run out of time (IsOverdue).
func (c *conn) executeStages(reply func(i int)) bool {
	// A cluster-aware client shares a connection among callers that each wait for their replies.
	c.IsUnordered = c.extended
	var stage frontend.Stage
	var delay time.Duration
	for i := 0; i < len(c.Batch.Ops) && !c.extended; {
		if op := &c.Batch.Ops[i]; stage.Join(op.Key, frontend.ClassOf(op)) {
			i++
			continue
		}
		ok := false
		c.RunStage(&delay, func() { // Execute skips the operations that already have results
			c.Batch.WithPrefix(i, func(*kv.Batch) { ok = c.Execute(reply) })
		})
		if !ok {
			return false
		}
		if c.IsOverdue() {
			c.CloseAfterBatch()
			return false
		}
		stage = frontend.Stage{}
	}
	return c.Execute(reply)
}

// noMemory is memcached's reply when it cannot allocate memory for a value.
const noMemory = "SERVER_ERROR out of memory storing object"

// RejectRequest replies that memory is exhausted, and skips the rest of the request as it arrives.
// Need is the input length that the request requires, or 0 if unknown. A false result closes the connection.
func (c *conn) RejectRequest() bool {
	if c.Need == 0 || c.noMemoryReply.quiet { // A long key list, or a client that expects no reply
		return false
	}
	c.finishReply(&c.noMemoryReply)
	c.Skip = c.Need - len(c.Input())
	c.Consume(len(c.Input()))
	return true
}

// NewRejecter discards the input and produces one error line, at which libraries end a pipeline. A binary
// client sees only the close.
func (c *conn) NewRejecter(cause error) io.ReadWriter {
	line := "SERVER_ERROR not applied: " + cause.Error() + "\r\n"
	if c.protocol == binaryProtocol {
		line = ""
	}
	return struct {
		io.Reader
		io.Writer
	}{strings.NewReader(line), io.Discard}
}
