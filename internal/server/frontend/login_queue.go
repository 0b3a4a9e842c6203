package frontend

import "container/list"

// loginQueue holds the connections that have not logged in yet, oldest first. A new connection joins it only
// if its client must authenticate. At the connection limit, a new client may take the slot of the oldest one.
// Clients without credentials therefore cannot occupy all slots.
// A client that authenticates by certificate stays in the queue until its first request.
type loginQueue struct {
	order    list.List               // Of *Conn
	elements map[*Conn]*list.Element // The same connections
}

func (q *loginQueue) add(c *Conn) {
	if q.elements == nil {
		q.elements = map[*Conn]*list.Element{}
	}
	q.elements[c] = q.order.PushBack(c)
}

// remove does nothing if c is not in the queue.
func (q *loginQueue) remove(c *Conn) {
	if e := q.elements[c]; e != nil {
		q.order.Remove(e)
		delete(q.elements, c)
	}
}

// trackUnauthenticated adds a new connection to s.unauthenticated if its client must authenticate.
// s.mu must be held.
// Conn.refreshGrant clears awaitingLogin and removes the connection after a login.
func (s *Server) trackUnauthenticated(c *Conn) {
	if s.cfg.Guard == nil || !s.cfg.Guard.RequiresLoginFrom(c.nc.RemoteAddr()) {
		return
	}
	c.awaitingLogin = true
	s.unauthenticated.add(c)
}

// evictUnauthenticated frees a connection slot by closing the oldest connection that has not logged
// in. It returns false if there is none. s.mu must be held.
func (s *Server) evictUnauthenticated() bool {
	first := s.unauthenticated.order.Front()
	if first == nil {
		return false
	}
	c := first.Value.(*Conn)
	s.unauthenticated.remove(c)
	delete(s.conns, c)
	s.total.rejected.Add(1)
	c.forceClose()
	return true
}
