// Package memcache serves memcached's text, meta and binary protocols on the connections of package
// frontend.
//
// A connection parses its buffered input into requests, and each request into operations of one batch.
// The parse and add functions only record a request. Its reply is appended later, in request order.
//
// # Terms
//
//   - A request is quiet if the client expects no reply in the usual case: noreply, the meta flag q, or a
//     quiet opcode.
//   - A deferred command, such as stats, flush_all or a login, ends the batch. It runs after the earlier
//     requests have their replies. A parser returns it as a function.
//   - A data block is the value that follows a command line. A packet is a message of the binary protocol.
//   - Meta flags are the options of a meta command. Client flags are 32 bits that are stored with an item.
//   - A connection is extended once its client has sent "extensions on"; see extensions.go.
//   - long_batch.go defines long batches.
//   - Package command defines stale items, recaching, vivifying and retouching. Package frontend defines the account,
//     the workspace and drains. Package routes defines the routing table.
//
// # Failures
//
// A failed operation never looks like a miss. Where client libraries would treat an error reply as a
// miss or skip it, the server closes the connection instead.
package memcache

import (
	"sync"
	"sync/atomic"

	"unkai/internal/server/frontend"
)

// server is the state that memcached connections share.
type server struct {
	*frontend.Server
	cfg              frontend.Config
	workspaces       sync.Pool    // Of *workspace
	longBatches      atomic.Int64 // Those that are running; see long_batch.go
	deniedBacklogEnd atomic.Int64 // Unix nanoseconds; see throttleDeniedReads
}

// New returns the protocol's constructor for frontend.Server.Serve.
func New(front *frontend.Server) func(*frontend.Conn) frontend.Protocol {
	s := &server{Server: front, cfg: front.Config()}
	s.workspaces.New = func() any { return &workspace{shared: front.NewWorkspace()} }
	return func(fc *frontend.Conn) frontend.Protocol {
		c := &conn{Conn: fc, s: s}
		if s.cfg.Guard != nil {
			c.login = loginOptional
		}
		return c
	}
}
