package memcache

import "unkai/internal/api"

// audit records an event with this connection's user and address.
func (c *conn) audit(e api.Event, outcome string) {
	if c.s.cfg.Audit == nil {
		return
	}
	addr := c.nc.RemoteAddr()
	e.Outcome = outcome
	e.User = c.client.Username()
	e.Client = addr.String()
	if addr.Network() == "unix" { // The client end has no name.
		e.Client = "unix:" + c.nc.LocalAddr().String()
	}
	c.s.cfg.Audit(e)
}

// authorizeListing returns the prefixes under prefix that the client may read, and audits the decision.
func (c *conn) authorizeListing(prefix []byte, withValues bool) (prefixes [][]byte, ok bool) {
	outcome := api.OutcomeOK
	if prefixes, ok = c.grant.ReadablePrefixes(prefix); !ok {
		outcome = api.OutcomeDenied
	}
	c.audit(api.NewListEvent(prefix, withValues), outcome)
	return prefixes, ok
}
