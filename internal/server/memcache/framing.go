package memcache

import (
	"bytes"

	"unkai/internal/core/command"
)

// The data block of a rejected command must never run as commands. If its length is certain, the
// server skips it. Otherwise the server replies and closes the connection. The usual causes are a
// key that contains a space, and a length that counts characters instead of bytes.

// rejectValue discards a command line and its n-byte data block, and replies with text, if any.
func (c *conn) rejectValue(lineLen, n int, text string) {
	c.Consume(lineLen)
	c.Skip = n + len("\r\n")
	if text != "" {
		c.addLineReply(text)
	}
}

// rejectAndClose replies with text, if any, and closes the connection without parsing more input.
func (c *conn) rejectAndClose(text string) {
	c.addLineReply(text)
	c.CloseAfterBatch()
}

// skipRejectedData discards the buffered part of a rejected body. A text block that does not end
// with CRLF had the wrong length.
func (c *conn) skipRejectedData() {
	terminator := ""
	if c.protocol == textProtocol {
		terminator = "\r\n"
	}
	n := min(max(c.Skip-len(terminator), 0), len(c.Input()))
	c.Consume(n)
	c.Skip -= n
	for c.Skip > 0 && len(c.Input()) > 0 {
		if c.Input()[0] != terminator[len(terminator)-c.Skip] {
			c.rejectAndClose("")
			return
		}
		c.Consume(1)
		c.Skip--
	}
}

// containsNumber reports whether a token is a number. After a command's last argument, such a token
// suggests that a space in the key has shifted the real length.
func containsNumber(tokens []byte) bool {
	for token := range bytes.FieldsSeq(tokens) {
		if _, ok := parseUint(token); ok {
			return true
		}
	}
	return false
}

// resemblesStorageCommand reports whether an unknown command is a storage command in the wrong case,
// with the wrong white space, or after a byte order mark.
func resemblesStorageCommand(line []byte) bool {
	words := bytes.Fields(bytes.TrimPrefix(line, []byte("\ufeff")))
	if len(words) == 0 {
		return false
	}
	switch string(bytes.ToLower(words[0])) {
	case "set", "add", "replace", "append", "prepend", "cas", "ms":
		return true
	}
	return false
}

// removeOldValue deletes the key of a set that was too large, if the key belongs to a cache. Readers then miss instead
// of getting an outdated value. The delete joins the last request, which is that set and keeps its error reply.
func (c *conn) removeOldValue(key []byte) {
	if c.s.IsEvictable(key) {
		*c.addOp(key) = command.RemoveOldValue(key)
	}
}
