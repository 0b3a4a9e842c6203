package memcache

import (
	"bytes"

	"unkai/internal/server/frontend"
)

// keyList is the parser's position in a multi-key get, which may span several batches. The line stays in the read
// buffer until all keys are consumed. A batch holds up to frontend.MaxOps operations, unless it is long
// (long_batch.go).
type keyList struct {
	lineLen int    // 0 if no get is in progress
	rest    []byte // Keys not yet added to a batch
	format  format
	retouch bool  // The command is gat or gats
	expiry  int64 // The new expiration time in Unix milliseconds, if retouch is set
}

// parseGet parses the keys of a get, or of a gat if retouch is set.
func (c *conn) parseGet(f format, rest []byte, lineLen int, retouch bool, expiry int64) {
	if errText := c.validateKeys(rest, retouch); errText != "" {
		c.Consume(lineLen)
		c.addLineReply(errText)
		return
	}
	c.pendingGet = keyList{lineLen: lineLen, rest: rest, format: f, retouch: retouch, expiry: expiry}
	c.addListedKeys()
}

// addListedKeys adds keys of the pending get until the batch is full.
func (c *conn) addListedKeys() {
	l := &c.pendingGet
	c.addRequest(l.format, false /* quiet */)
	limit := c.batchLimit()
	if l.retouch { // Only plain reads may form a long batch
		limit = frontend.MaxOps
	}
	for len(c.Batch.Ops) < limit {
		var key []byte
		key, l.rest = nextToken(l.rest)
		if len(key) == 0 {
			c.Consume(l.lineLen)
			l.lineLen, l.rest = 0, nil
			return
		}
		op := c.addOp(key)
		op.Retouch, op.Expiry = l.retouch, l.expiry
	}
	c.requests[len(c.requests)-1].isPartial = true
}

// validateKeys returns the error reply for the keys of a get or gat, or "" if they are valid.
func (c *conn) validateKeys(keys []byte, allowEmpty bool) string {
	keys = bytes.TrimLeft(keys, " ")
	if len(keys) == 0 && !allowEmpty {
		return "ERROR"
	}
	for len(keys) > c.s.cfg.MaxKeyLen { // A shorter remainder cannot contain an overlong key
		var key []byte
		key, keys = nextToken(keys)
		if len(key) > c.s.cfg.MaxKeyLen {
			return badFormat
		}
	}
	return ""
}

// parseGetAndTouch parses "gat EXPTIME KEY..." or gats.
func (c *conn) parseGetAndTouch(withCAS bool, rest []byte, lineLen int) {
	f := formatValues
	if withCAS {
		f = formatValuesCAS
	}
	token, rest := nextToken(rest)
	if len(token) == 0 {
		c.Consume(lineLen)
		c.addLineReply("ERROR")
		return
	}
	seconds, ok := parseInt(token)
	if !ok {
		c.Consume(lineLen)
		c.addLineReply(badExpiry)
		return
	}
	c.parseGet(f, rest, lineLen, true, c.expiryTime(seconds))
}
