package frontend

import "unkai/internal/api"

// The client protocols use these helpers to record key listings in the audit log.

// Audit records an event with this connection's user and address.
func (c *Conn) Audit(e api.Event, outcome string) {
	addr := c.nc.RemoteAddr()
	e.Outcome = outcome
	e.User = c.Client.Username()
	e.Client = addr.String()
	if e.HasKeyPrefix() {
		e.DeclaredPrefix = c.s.cfg.Guard.DeclaredPrefix(e.Target)
	}
	if addr.Network() == "unix" { // The client end has no name.
		e.Client = "unix:" + c.nc.LocalAddr().String()
	}
	c.s.cfg.Audit(e)
}

// AuthorizeListing returns the prefixes under prefix that the client may read, and audits the decision.
// ok is false if the client may read none.
func (c *Conn) AuthorizeListing(prefix []byte, withValues bool) (prefixes [][]byte, ok bool) {
	outcome := api.OutcomeOK
	prefixes, ok = c.Grant.ReadablePrefixes(prefix)
	if !ok {
		outcome = api.OutcomeDenied
	}
	c.Audit(api.NewListEvent(prefix, withValues), outcome)
	return prefixes, ok
}
