package memcache

import "bytes"

// Clients may connect to the wrong port, and a web page can make a browser send a request to it (a
// cross-protocol attack). The rest of such a request may look like memcached commands, so the
// connection closes at the first line or bytes that reveal another protocol.

// A TLS connection starts with the handshake record type, followed by the major version.
const tlsHandshake, tlsMajor = 0x16, 0x03

func isTLSHandshake(data []byte) bool {
	return len(data) > 1 && data[0] == tlsHandshake && data[1] == tlsMajor
}

// detectProtocolByLine returns the name of the protocol of a line that is not a command, or "" if
// unknown. It also checks for an HTTP header, because a web page can choose a method that is a
// valid command.
func detectProtocolByLine(name, rest []byte) string {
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

func (c *conn) rejectProtocol(protocol string) {
	c.s.LogWarning(c.NetConn(), "rejected a client that does not use the memcached protocol",
		"protocol", protocol, "hint", "check the client's port and TLS settings")
	c.Quit = true
}
