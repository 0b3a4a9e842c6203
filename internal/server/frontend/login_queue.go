package frontend

// The login queue, Server.unauthenticated, holds the connections that have not logged in yet, oldest first. A new
// connection joins it only if its client must authenticate. At the connection limit, a new client may take the slot of
// the oldest one. Clients without credentials therefore cannot occupy all slots.
// A client that authenticates by certificate stays in the queue until its first request.

// leaveLoginQueue does nothing if c is not in the queue. s.mu must be held.
func (c *Conn) leaveLoginQueue() {
	if c.loginEntry != nil {
		c.s.unauthenticated.Remove(c.loginEntry)
	}
}

// trackUnauthenticated adds a new connection to s.unauthenticated if its client must authenticate.
// s.mu must be held.
// Conn.refreshGrant removes the connection after a login.
func (s *Server) trackUnauthenticated(c *Conn) {
	if s.cfg.Guard == nil || !s.cfg.Guard.RequiresLoginFrom(c.nc.RemoteAddr()) {
		return
	}
	c.loginEntry = s.unauthenticated.PushBack(c)
}

// evictUnauthenticated frees a connection slot by closing the oldest connection that has not logged
// in. It returns false if there is none. s.mu must be held.
func (s *Server) evictUnauthenticated() bool {
	first := s.unauthenticated.Front()
	if first == nil {
		return false
	}
	c := first.Value.(*Conn)
	c.leaveLoginQueue()
	delete(s.conns, c)
	s.total.rejected.Add(1)
	c.forceClose()
	return true
}
