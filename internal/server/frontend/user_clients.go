package frontend

import (
	"maps"
	"time"
)

// recentLogin is how long a login shows that a user has clients. Some applications connect for each request.
const recentLogin = 5 * time.Minute

// recordUser publishes the connection's user, if that has changed.
func (c *Conn) recordUser() {
	name := c.Client.Username()
	if name == c.user {
		return
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.user = name
	if c.s.lastLogins == nil {
		c.s.lastLogins = map[string]time.Time{}
	}
	c.s.lastLogins[name] = time.Now()
}

// CountUserConnections returns the open connections of each user that has any, or has logged in recently.
func (s *Server) CountUserConnections() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.lastLogins, func(_ string, at time.Time) bool { return time.Since(at) > recentLogin })
	out := map[string]int{}
	for name := range s.lastLogins {
		out[name] = 0
	}
	for c := range s.conns {
		out[c.user]++
	}
	delete(out, "")
	return out
}
