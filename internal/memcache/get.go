package memcache

import (
	"bytes"
)

// keyList is a get with more keys than one batch takes. The line stays where it is.
type keyList struct {
	lineLen int    // 0: there is none
	rest    []byte // the keys that are still to be asked for
	format  format
	retouch bool
	expiry  int64
}

// keys parses the keys of a get, or with retouch those of a gat.
func (c *conn) keys(f format, rest []byte, lineLen int, retouch bool, expiry int64) {
	if wrong := c.wrongKeys(rest, retouch); wrong != "" {
		c.r += lineLen
		c.say(wrong)
		return
	}
	l := &c.list
	l.lineLen, l.rest, l.format, l.retouch, l.expiry = lineLen, rest, f, retouch, expiry
	c.moreKeys()
}

// moreKeys has as many keys of the list asked for as the batch has room for.
func (c *conn) moreKeys() {
	l := &c.list
	c.begin(l.format, false)
	for len(c.batch.Ops) < maxOps {
		var key []byte
		if key, l.rest = nextToken(l.rest); len(key) == 0 {
			c.r += l.lineLen
			l.lineLen, l.rest = 0, nil
			return
		}
		op := c.add(key)
		op.Retouch, op.Expiry = l.retouch, l.expiry
	}
	c.requests[len(c.requests)-1].format = part(l.format)
}

// wrongKeys says what is wrong with the keys of a get or gat, if anything.
func (c *conn) wrongKeys(keys []byte, mayBeNone bool) string {
	keys = bytes.TrimLeft(keys, " ")
	if len(keys) == 0 && !mayBeNone {
		return "ERROR"
	}
	for len(keys) > c.s.cfg.MaxKeyLen { // a shorter rest can have no longer key
		var key []byte
		if key, keys = nextToken(keys); len(key) > c.s.cfg.MaxKeyLen {
			return badFormat
		}
	}
	return ""
}

// part is the format of a list of values that goes on.
func part(f format) format {
	if f == valuesWithCAS {
		return partWithCAS
	}
	return partOfValues
}

func (c *conn) getAndTouch(withCAS bool, rest []byte, lineLen int) {
	f := values
	if withCAS {
		f = valuesWithCAS
	}
	token, rest := nextToken(rest)
	if len(token) == 0 {
		c.r += lineLen
		c.say("ERROR")
		return
	}
	seconds, ok := parseInt(token)
	if !ok {
		c.r += lineLen
		c.say(badExpiry)
		return
	}
	c.keys(f, rest, lineLen, true, c.expiry(seconds))
}
