package memcache

import "bytes"

// parse reads one request, if all of it is there. What it returns, if anything,
// has to run when everything before it was answered.
func (c *conn) parse() (special func(), complete bool) {
	if c.list.lineLen > 0 {
		c.moreKeys()
		return nil, true
	}
	data := c.buf[c.r:c.w]
	if c.speaks == unheard || c.afterSASL {
		c.speaks, c.afterSASL = textProtocol, false
		if data[0] == requestMagic {
			c.speaks = binaryProtocol
		}
	}
	if c.speaks == binaryProtocol {
		return c.packet(data)
	}
	if protocol := foreignBytes(data); protocol != "" {
		c.hangUp(protocol)
		return nil, false
	}
	end := bytes.IndexByte(data[c.looked:], '\n')
	long := len(data)
	if end >= 0 {
		end += c.looked
		long = end
	}
	c.looked = 0
	if long > maxLine && (long > maxKeysLine || !isKeysLine(data) || c.door == doorClosed) {
		c.quit = true // as memcached does with a line that has no end
		return nil, false
	}
	if end < 0 {
		c.looked = long
		return nil, false
	}
	line := data[:end]
	if end > 0 && line[end-1] == '\r' {
		line = line[:end-1]
	}
	return c.command(line, end+1)
}

// isKeysLine reports whether a line begins like a command that may name many
// keys.
func isKeysLine(line []byte) bool {
	line = bytes.TrimLeft(line, " ")
	for _, name := range [...]string{"get ", "gets ", "gat ", "gats "} {
		if len(line) >= len(name) && string(line[:len(name)]) == name {
			return true
		}
	}
	return false
}

// body gives the data block of n bytes that follows a line, if all of it is
// there. The bytes behind it must end the line. Refusal is what to say, if
// anything, should there be no memory for it.
func (c *conn) body(lineLen, n int, refusal string) (value []byte, ended, complete bool) {
	data := c.buf[c.r:c.w]
	total := lineLen + n + 2
	if len(data) < total {
		c.need, c.refusal = total, request{text: refusal, quiet: refusal == ""}
		return nil, false, false
	}
	value = data[lineLen : lineLen+n : lineLen+n]
	return value, data[total-2] == '\r' && data[total-1] == '\n', true
}

// refuseValue answers a request whose data block will not be taken, and throws
// the block away.
func (c *conn) refuseValue(lineLen, n int, text string) {
	c.r += lineLen
	c.skip = n + 2
	if text != "" {
		c.say(text)
	}
}
