package redis

import (
	"errors"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

const (
	// maxArgs limits the arguments of a request, and the keys in a reply to KEYS. A larger request gets an error reply.
	maxArgs = 1 << 20
	// maxRequestLen is how far a request or a transaction may exceed the maximum value size.
	maxRequestLen = 64 << 20
	// minArgLimit leaves space for keys and scripts if the maximum value size is small.
	minArgLimit = 1 << 20
	// argOverhead is the bookkeeping for each argument of a request with resp.ManyArgs.
	argOverhead = 128
)

// loginLimits apply until a client has authenticated, if it must.
// They fit AUTH and HELLO, and keep an unknown client from using much memory.
var loginLimits = resp.Limits{Args: 16, ArgLen: 4 << 10, RequestLen: 8 << 10}

// conn is the protocol state of a connection. It implements frontend.Protocol. Package frontend owns the socket and
// calls ProcessBatch when input has arrived.
type conn struct {
	Handshake
	*workspace // nil while waiting for input

	s      *Server
	parser resp.Parser
	multi  *transaction // nil outside MULTI
	watch  *watch       // nil without WATCH

	fixedRole fixedRole // Master or replica, as reported to StackExchange.Redis (multiplexer.go)
}

// workspace holds the state of a batch. Workspaces are pooled, so an idle connection holds none.
type workspace struct {
	shared      frontend.Workspace
	exchange    exchange       // Determines when and in which form replies are sent
	args        [][]byte       // Of all requests
	request     [][]byte       // The one that is being handled; only its name if the parser has discarded it
	stage       frontend.Stage // Of steps
	heldScripts int            // Of the stage; see maxHeldScripts
	steps       []step         // Not run yet
	procedures  []*procedure   // Of those steps
	merger      *merger        // If set, it receives the replies in place of the client
	mgetBuffer  []byte         // Empty; its memory holds the first part of a reply to MGET
	memory      reservation
	replyMemory replyMemory
	listing     rediscmd.Listing  // Of the reply that is being sent
	sources     map[string][]byte // The scripts that memory covers, by SHA-1

	// countProcedures reuses these, because local variables would escape to the heap.
	countedOp     kv.Op
	countedResult kv.Result
}

func (c *conn) AcquireWorkspace() *frontend.Workspace {
	c.workspace = c.s.workspaces.Get().(*workspace)
	return &c.shared
}

func (c *conn) ReleaseWorkspace(dropReferences bool) {
	if dropReferences {
		c.args, c.request = nil, nil
	}
	c.s.workspaces.Put(c.workspace)
	c.workspace = nil
}

func (c *conn) Close() {
	c.discardTransaction()
	if c.fixedRole != notFixed {
		c.s.Roles.ReleaseRole(c.Conn)
	}
}

func (c *conn) ProcessBatch() frontend.Progress {
	defer c.memory.release(c.Conn)
	defer c.replyMemory.release() // After a panic
	c.UpdateGrant()
	c.updateLimits()
	c.args = c.args[:0]
	c.exchange = exchange{}
	p := frontend.Progress{Limit: frontend.MaxOps}
	for !c.Quit && p.Requests < frontend.MaxOps && len(c.args) < resp.ManyArgs && !c.IsOverdue() {
		if len(c.Input()) == 0 || !c.parseRequest() {
			p.NeedsInput = true
			break
		}
		p.Requests++
		c.InTransaction = c.multi != nil || c.watch != nil
	}
	c.runSteps()
	if c.finishFailedExec() {
		p.NeedsInput = false
	}
	clear(c.sources)
	c.Need, c.Skip = c.parser.RequestLen(), 0
	if c.parser.IsDiscarding() {
		c.Skip = 1 // The bytes left to discard are unknown; 1 tells package frontend that the request is incomplete
	}
	p.Ops, p.Finished = p.Requests, p.Requests > 0
	return p
}

func (c *conn) updateLimits() {
	maxValue := c.s.frontConfig.MaxValueLen
	c.parser.Memory = c
	c.parser.Limits = resp.Limits{
		Args:       maxArgs,
		ArgLen:     max(maxValue, minArgLimit),
		RequestLen: maxValue + maxRequestLen,
	}
	if c.Client.NeedsLogin() {
		c.parser.Limits = loginLimits
	}
}

// parseRequest consumes one request and handles it. It returns false if the request is incomplete.
func (c *conn) parseRequest() bool {
	first := len(c.args)
	all, n, err := c.parser.Parse(c.Input(), c.args)
	c.args = all
	c.Consume(n)
	c.request = all[first:len(all):len(all)]
	c.exchange.isPipelined = c.exchange.isPipelined || len(c.Input()) > 0
	switch args := c.request; {
	case err != nil:
		return c.handleParseError(err)
	case len(args) > 0:
		c.Counts[frontend.RedisCommands]++
		// The parser accepts arguments of up to minArgLimit bytes, even if the limit on values is lower. With a higher
		// limit, an oversized value is a parse error, and handleParseError removes the old value.
		if c.s.frontConfig.MaxValueLen < minArgLimit {
			c.removeIfOversized(args)
		}
		c.dispatch(args)
	}
	return true
}

// ReserveArgs implements resp.Memory.
func (c *conn) ReserveArgs(n int) error {
	if !c.memory.grow(c.Conn, n*argOverhead) {
		return frontend.ErrNoBufferMemory
	}
	return nil
}

func (c *conn) handleParseError(err error) (complete bool) {
	if errors.Is(err, resp.ErrIncomplete) {
		return false
	}
	discarded := c.parser.TakeDiscarded()
	c.request = discarded[:min(len(discarded), 1)]
	reply := rediscmd.Unsupported(err.Error())
	switch _, lostFraming := errors.AsType[resp.ProtocolError](err); {
	case lostFraming:
		reply = resp.Error("ERR " + err.Error())
		c.s.front.LogWarning(c.NetConn(), "rejected a client that does not use the Redis protocol", "err", err,
			"hint", "check the client's port and TLS settings")
		c.CloseAfterBatch()
	case c.Client.NeedsLogin():
		reply = c.requestLogin()
	case errors.Is(err, resp.ErrArgTooLarge):
		c.Counts[frontend.StoreTooLarge]++
		keys, _ := listOverwrites(discarded)
		c.removeOldValues(keys)
	case errors.Is(err, frontend.ErrNoBufferMemory):
		reply = noMemory
	}
	c.rejectValid(reply)
	return true
}

// RejectRequest discards an incomplete request that does not fit in the account. If it returns false, as for
// an inline request, package frontend closes the connection.
//
// After Reject, parseRequest only drops the buffered part of the request, and reports that the request is still
// incomplete. A later call sends the error reply, once the rest has been dropped too.
func (c *conn) RejectRequest() bool {
	c.Skip = 1
	return c.parser.Reject(frontend.ErrNoBufferMemory) && !c.parseRequest()
}

// writeReply appends a reply to the output. It sends a large reply in pieces.
func (c *conn) writeReply(v *resp.Value) {
	switch v.Kind {
	case resp.KindBulk:
		c.Out = resp.AppendHeader(c.Out, '$', int64(len(v.Bytes)))
		c.AppendValue(v.Bytes)
		c.Out = append(c.Out, "\r\n"...)
	case resp.KindArray, resp.KindMap, resp.KindSet, resp.KindPairs:
		c.Out = v.AppendAggregateHeader(c.Out, len(v.Elems), c.version)
		for i := 0; i < len(v.Elems) && c.FlushIfFull(); i++ {
			c.Out = v.AppendElementPrefix(c.Out, i, c.version)
			c.writeReply(&v.Elems[i])
		}
	case resp.KindError:
		c.drainIfCutOff(v) // Makes the client reconnect if the request has failed on a node without a quorum
		c.Out = v.Append(c.Out, c.version)
	default:
		c.Out = v.Append(c.Out, c.version)
	}
}

// writeListing appends an aggregate whose elements are in c.listing, and empties that.
func (c *conn) writeListing(aggregate resp.Value) {
	listing := c.listing
	c.listing = rediscmd.Listing{}
	c.Out = aggregate.AppendAggregateHeader(c.Out, listing.Len, c.version)
	for i := 0; i < listing.Len && c.FlushIfFull(); i++ {
		c.Out = aggregate.AppendElementPrefix(c.Out, i, c.version)
		c.writeReply(new(listing.At(i)))
	}
}
