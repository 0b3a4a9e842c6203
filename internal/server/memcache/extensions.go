package memcache

import (
	"bytes"
	"fmt"
	"math"
	"strconv"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/server/frontend"
)

// A cluster-aware client sends "extensions on" to turn off the workarounds for memcached libraries, such as closing
// the connection after a failed mg. It also gains times in milliseconds, and its mg can read siblings.
// docs/reference/PROTOCOL.md lists what changes.

// extensionsRevision increases when the extensions gain a feature that clients must detect.
const extensionsRevision = 4

// parseExtensions returns a deferred command, so that earlier requests are not affected.
func (c *conn) parseExtensions(rest []byte) func() {
	if string(bytes.Trim(rest, " ")) != "on" {
		c.addLineReply("CLIENT_ERROR usage: extensions on")
		return nil
	}
	return func() {
		clusterID := uint64(0)
		if c.s.cfg.ClusterID != nil {
			clusterID = c.s.cfg.ClusterID()
		}
		c.extended = true
		c.DrainNotice = "CLOSING\r\n"
		c.ResendsUnanswered = true // A drain may close mid-pipeline: the client repeats no answered request
		c.appendLine(fmt.Sprintf("OK @%d %d %d %d",
			c.s.cfg.Now(), clusterID, extensionsRevision, c.clusterFingerprint()))
	}
}

// parseExpiry parses a time of a meta command into Unix milliseconds. The extensions add the forms
// @UNIX_MILLISECONDS and 1500ms. A TTL counts from base. Unlike a plain 0, which means never, @0 and 0ms have already
// passed.
func (c *conn) parseExpiry(b []byte, base int64) (int64, bool) {
	if c.extended {
		if digits, found := bytes.CutPrefix(b, []byte("@")); found {
			at, ok := parseInt(digits)
			return max(at, frontend.AlreadyExpired), ok
		}
		if digits, found := bytes.CutSuffix(b, []byte("ms")); found {
			ttl, ok := parseInt(digits)
			if ttl <= 0 {
				return frontend.AlreadyExpired, ok
			}
			return base + min(ttl, math.MaxInt64-base), ok
		}
	}
	seconds, ok := parseInt(b)
	return textExpiry(seconds, base), ok
}

// appendTime appends an expiration time in the form that parseExpiry accepts.
func appendTime(out []byte, expiry int64) []byte {
	if expiry != 0 {
		out = append(out, '@')
	}
	return strconv.AppendInt(out, expiry, 10)
}

// appendTTLFlag appends the return flag t.
func (c *conn) appendTTLFlag(expiry int64) {
	c.Out = append(c.Out, " t"...)
	if c.extended && expiry != 0 {
		c.Out = appendTime(c.Out, expiry)
	} else {
		c.Out = strconv.AppendInt(c.Out, remainingTTL(expiry, c.s.cfg.Now()), 10)
	}
}

// extendMetaGet applies the extensions to the operation of an mg command.
func (c *conn) extendMetaGet(op *kv.Op, f *metaFlags) {
	// A plain read must not take the right to recache a stale item from a client that would use it.
	// A get needs op.Meta to win that right.
	op.Meta = f.vivify || f.recache != 0
	op.Siblings = f.siblings && f.value
	op.Kept = op.Siblings // Each value then includes the index terms that its client has supplied
	_, numFlags := splitFields(c.requests[len(c.requests)-1].flagTokens)
	if f.base64 { // The flag b only describes the key
		numFlags--
	}
	if f.hasExpiry && numFlags == 1 { // The new TTL is the only flag
		op.Kind = kv.Touch // It returns nothing, so it needs no read permission
		op.Retouch = false
	}
}

// visitValues calls visit with the header line, the client-supplied (explicit) index terms and the value of
// each sibling. siblings.go describes the format.
// With op.Kept, a value starts with its explicit terms, by which a secondary index finds the key.
func visitValues(op *kv.Op, res *kv.Result, visit func(header, explicit, value []byte)) {
	var header []byte
	for i := range 1 + len(res.Siblings) {
		it := &res.Item
		if i > 0 {
			it = &res.Siblings[i-1]
		}
		explicit, value := []byte(nil), it.Value
		if op.Kept {
			explicit, value = terms.SplitRawValue(value)
		}
		header = appendTime(fmt.Appendf(header[:0], "%d %d ", len(explicit)+len(value), it.Flags), it.Expiry)
		header = fmt.Appendf(header, " %d\r\n", len(explicit))
		visit(header, explicit, value)
	}
}

// valuesBlockLen returns the length of the data block of mg with the V flag.
func valuesBlockLen(op *kv.Op, res *kv.Result) (n int) {
	visitValues(op, res, func(header, explicit, value []byte) {
		n += len(header) + len(explicit) + len(value) + len("\r\n")
	})
	return n
}

// appendValuesBlock appends the data block of mg with the V flag, which ms with V accepts.
func (c *conn) appendValuesBlock(op *kv.Op, res *kv.Result) {
	visitValues(op, res, func(header, explicit, value []byte) {
		c.Out = append(append(c.Out, header...), explicit...)
		c.appendDataBlock(value)
	})
	c.appendLine("")
}
