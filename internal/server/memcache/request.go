package memcache

import "bytes"

// parseRequest parses the next request in the buffer. complete is false if more input is needed. If
// deferred is not nil, the caller must run it after all earlier requests have their replies.
func (c *conn) parseRequest() (deferred func(), complete bool) {
	// A get stays pending if its keys filled the previous batch.
	if c.pendingGet.lineLen > 0 {
		c.addListedKeys()
		return nil, true
	}
	data := c.Input()
	// The protocol is detected again after a SASL login, so that text clients can use that binary login.
	if c.protocol == unknownProtocol || c.afterSASL {
		c.afterSASL = false
		c.protocol = textProtocol
		if data[0] == requestMagic {
			c.protocol = binaryProtocol
		}
	}
	if c.protocol == binaryProtocol {
		return c.parsePacket(data)
	}
	if isTLSHandshake(data) {
		c.rejectProtocol("TLS")
		return nil, false
	}
	// A long line arrives in many reads, so the search for its end continues where it stopped.
	end := bytes.IndexByte(data[c.scanned:], '\n')
	lineLen := len(data)
	if end >= 0 {
		end += c.scanned
		lineLen = end
	}
	c.scanned = 0
	if lineLen > maxLine && !c.allowsLongLine(data, lineLen) {
		c.Quit = true // memcached also closes on an overlong line
		return nil, false
	}
	if end < 0 {
		c.scanned = lineLen
		return nil, false
	}
	line := data[:end]
	if end > 0 && line[end-1] == '\r' {
		line = line[:end-1]
	}
	return c.parseCommand(line, end+1)
}

// allowsLongLine reports whether the line at the start of data may exceed maxLine.
func (c *conn) allowsLongLine(data []byte, lineLen int) bool {
	return lineLen <= maxKeysLine && isKeysLine(data) && c.login != loginRequired
}

// isKeysLine reports whether line starts with a command that takes many keys.
func isKeysLine(line []byte) bool {
	line = bytes.TrimLeft(line, " ")
	for _, name := range [...]string{"get ", "gets ", "gat ", "gats "} {
		if len(line) >= len(name) && string(line[:len(name)]) == name {
			return true
		}
	}
	return false
}

// peekDataBlock returns the n-byte data block after a command line without consuming it. terminated
// reports whether CRLF follows the block. If the block is incomplete, noMemoryText is saved as the
// reply for when the buffer cannot grow; "" closes the connection instead.
func (c *conn) peekDataBlock(lineLen, n int, noMemoryText string) (value []byte, terminated, complete bool) {
	data := c.Input()
	total := lineLen + n + 2
	if len(data) < total {
		c.Need = total
		c.noMemoryReply = request{text: noMemoryText, quiet: noMemoryText == ""}
		return nil, false, false
	}
	value = data[lineLen : lineLen+n : lineLen+n]
	return value, data[total-2] == '\r' && data[total-1] == '\n', true
}
