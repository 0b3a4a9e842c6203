package memcache

import "bytes"

// Some clients come to the wrong port, and web pages can send anybody's browser there.
// What follows in their requests may look like commands, so the connection ends with the
// first line, or byte, that tells.

// tlsHandshake begins a connection by TLS, and the major version comes next.
const tlsHandshake, tlsMajor = 0x16, 0x03

// foreignBytes names the protocol of a request that begins with no line, if it is known.
func foreignBytes(data []byte) string {
	if len(data) > 1 && data[0] == tlsHandshake && data[1] == tlsMajor {
		return "TLS"
	}
	return ""
}

// foreignLine names the protocol of a line that is no command, if it is known. Headers
// count too: a page may choose a method that is a command.
func foreignLine(name, rest []byte) string {
	rest = bytes.TrimRight(rest, " ")
	last := rest[bytes.LastIndexByte(rest, ' ')+1:]
	switch {
	case bytes.HasPrefix(last, []byte("HTTP/")), bytes.EqualFold(name, []byte("host:")):
		return "HTTP"
	case len(name) > 1 && name[0] == '*' && name[1] >= '0' && name[1] <= '9':
		return "Redis"
	}
	return ""
}

// hangUp ends the connection of a client that speaks another protocol.
func (c *conn) hangUp(protocol string) {
	c.s.strangers.warn(c.s, c.nc, "rejected a client that does not use the memcached protocol", "protocol", protocol, "hint", "check the client's port and TLS settings")
	c.quit = true
}
