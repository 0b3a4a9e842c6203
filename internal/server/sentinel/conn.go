package sentinel

import (
	"errors"
	"io"
	"sync"

	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
	"unkai/internal/server/redis"
)

// requestLimits keep a request within a connection's small buffer.
var requestLimits = resp.Limits{Args: 64, ArgLen: 4 << 10, RequestLen: 8 << 10}

// conn is the protocol state of a connection to the Sentinel port. It implements frontend.Protocol. Its
// commands read the Directory and run no operation on a key.
type conn struct {
	front     *frontend.Server
	directory *Directory
	workspace frontend.Workspace
	parser    resp.Parser
	closed    chan struct{} // Closed with the connection, which stops the publisher
	publisher sync.Once     // Starts the goroutine that sends events, at the first subscription

	mu sync.Mutex // Guards the fields below, and orders replies and messages
	redis.Handshake
	subscriptions []subscription
	reported      view // As of the latest reply with the master's address
	hasWaited     bool // A request of the current batch has waited for an agreement
}

// New returns the function that front.Serve needs for a Sentinel port.
func New(front *frontend.Server, directory *Directory) func(*frontend.Conn) frontend.Protocol {
	return func(fc *frontend.Conn) frontend.Protocol {
		return &conn{
			front:     front,
			directory: directory,
			parser:    resp.Parser{Limits: requestLimits},
			closed:    make(chan struct{}),
			Handshake: redis.NewSentinelHandshake(fc, front.Config().Guard),
		}
	}
}

func (c *conn) AcquireWorkspace() *frontend.Workspace { return &c.workspace }

func (c *conn) ReleaseWorkspace(bool) { c.workspace.Out = nil }

// RejectRequest returns false, so the connection closes if there is no memory for an incomplete request.
func (c *conn) RejectRequest() bool { return false }

func (c *conn) NewRejecter(cause error) io.ReadWriter { return redis.NewRejecter(c.parser, cause) }

func (c *conn) Close() { close(c.closed) }

func (c *conn) ProcessBatch() frontend.Progress {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.UpdateGrant()
	c.hasWaited = false
	p := frontend.Progress{Limit: frontend.MaxOps}
	for !c.Quit && p.Requests < frontend.MaxOps && len(c.Out) < frontend.SmallBuffer {
		if len(c.Input()) == 0 || !c.parseRequest() {
			p.NeedsInput = true
			break
		}
		p.Requests++
	}
	c.Flush() // Under c.mu, so that no event overtakes the confirmation of its subscription
	p.Finished = p.Requests > 0
	return p
}

// parseRequest consumes one request and handles it. It returns false if the request is incomplete.
func (c *conn) parseRequest() bool {
	args, n, err := c.parser.Parse(c.Input(), nil)
	c.Consume(n)
	switch {
	case c.parser.IsDiscarding():
		c.closeWithError("ERR the request is too large for the Sentinel port")
	case errors.Is(err, resp.ErrIncomplete):
		return false
	case err != nil:
		c.closeWithError("ERR " + err.Error())
	case len(args) > 0:
		c.dispatch(args)
	}
	return true
}

func (c *conn) addReply(v resp.Value) { c.Out = v.Append(c.Out, c.Version()) }

func (c *conn) closeWithError(text string) {
	c.addReply(resp.Error(text))
	c.CloseAfterBatch()
}
