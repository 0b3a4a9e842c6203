// Package memcache serves memcached's text, meta and binary protocols on the connections of package
// frontend.
//
// Commands such as stats, flush_all and logins are deferred: they end the batch and run after the
// earlier requests have their replies.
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
	longBatches      atomic.Int64 // See long_batch.go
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
