package frontend

// Logout gives the client the permissions of a new connection.
func (c *Conn) Logout() {
	c.identified = false
	c.UpdateGrant()
}
