package memcache

import (
	"fmt"
	"strconv"

	"unkai/internal/core/kv"
)

// The reply to a meta command is a two-letter code and the return flags that the request asked for. The code
// VA has a length, and a data block follows its line. meta.go parses the requests.

// metaStatus returns the two-letter code that starts a meta reply.
func metaStatus(req *request, res *kv.Result) string {
	switch res.Status {
	case kv.OK:
		return "HD"
	case kv.Miss:
		if req.format == formatMetaGet || req.format == formatMetaDebug {
			return "EN"
		}
		return "NF"
	case kv.Exists:
		return "EX"
	default:
		return "NS"
	}
}

// isSuppressedByQuiet reports whether the flag q omits the reply: to a miss of mg, or to a success of the others.
func isSuppressedByQuiet(req *request, res *kv.Result) bool {
	if req.format == formatMetaGet {
		return req.quiet && res.Status == kv.Miss
	}
	return req.quiet && res.Status == kv.OK
}

// wantsValue reports whether the reply to a successful meta command has a data block.
func wantsValue(req *request, op *kv.Op, res *kv.Result) bool {
	switch req.format {
	case formatMetaGet:
		isUnchanged := op.Compare && op.CAS == res.Item.CAS // The client already has this version
		return !op.NoValue && !isUnchanged
	case formatMetaNumber:
		return hasFlag(req.flagTokens, 'v')
	}
	return false
}

// appendMetaReply appends the reply to a meta command whose operation has not failed.
func (c *conn) appendMetaReply(req *request, op *kv.Op, res *kv.Result) {
	if res.Status == kv.NotNumber {
		c.appendLine(describeWrongType(op))
		return
	}
	if isSuppressedByQuiet(req, res) {
		return
	}
	if req.format == formatMetaDebug {
		c.appendMetaDebugReply(req, op, res)
		return
	}
	ok := res.Status == kv.OK
	withValue := ok && wantsValue(req, op, res)
	var digits [20]byte
	number := digits[:0]
	switch {
	case withValue && req.format == formatMetaNumber:
		number = strconv.AppendUint(number, res.Number, 10)
		c.Out = append(c.Out, "VA "...)
		c.Out = strconv.AppendUint(c.Out, uint64(len(number)), 10)
	case withValue && op.Siblings:
		c.Out = append(c.Out, "VA "...)
		c.Out = strconv.AppendInt(c.Out, int64(valuesBlockLen(op, res)), 10)
	case withValue:
		c.Out = append(c.Out, "VA "...)
		c.Out = strconv.AppendUint(c.Out, uint64(len(res.Item.Value)), 10)
	default:
		c.Out = append(c.Out, metaStatus(req, res)...)
	}
	c.appendMetaFlags(req, op, res, ok)
	if ok && req.format == formatMetaGet {
		if res.WonBefore { // Another client has the right to recache the item
			c.Out = append(c.Out, " Z"...)
		}
		if res.Item.Stale {
			c.Out = append(c.Out, " X"...)
		}
		if res.Won { // This client has that right
			c.Out = append(c.Out, " W"...)
		}
	}
	c.Out = append(c.Out, '\r', '\n')
	switch {
	case withValue && req.format == formatMetaNumber:
		c.Out = append(append(c.Out, number...), '\r', '\n')
	case withValue && op.Siblings:
		c.appendValuesBlock(op, res)
	case withValue:
		c.appendDataBlock(res.Item.Value)
	}
}

// appendMetaFlags appends the return flags in the order of the request. A t flag before a T flag
// reports the old TTL.
// The flags are O (opaque token), k (key), c (CAS unique), s (size), t (TTL), f (client flags), h (fetched before) and
// l (seconds since the last access). T sets a TTL, and N that of an item which the command creates. They return
// nothing, but change what a later t reports.
func (c *conn) appendMetaFlags(req *request, op *kv.Op, res *kv.Result, ok bool) {
	expiry := originalExpiry(op, res)
	flags := req.flagTokens
	for {
		var f []byte
		f, flags = nextToken(flags)
		if len(f) == 0 {
			return
		}
		switch f[0] {
		case 'O':
			c.Out = append(append(c.Out, ' '), f...)
			continue
		case 'k':
			c.Out = append(append(c.Out, " k"...), req.key...)
			if req.base64 {
				c.Out = append(c.Out, " b"...)
			}
			continue
		case 'T':
			expiry = applyMaxTTL(op, res, op.Expiry)
			continue
		case 'N':
			if res.Created {
				expiry, _ = c.parseExpiry(f[1:], c.s.TTLBase()) // Validated by parseMetaFlags
				expiry = applyMaxTTL(op, res, expiry)
			}
			continue
		}
		if req.format == formatMetaSet {
			cas, size := uint64(0), len(op.Value)
			if ok {
				cas, size = res.Item.CAS, res.Size
			}
			switch f[0] {
			case 'c':
				c.Out = strconv.AppendUint(append(c.Out, " c"...), cas, 10)
			case 's':
				c.Out = strconv.AppendInt(append(c.Out, " s"...), int64(size), 10)
			case 't':
				if ok && c.extended {
					c.appendTTLFlag(res.Item.Expiry)
				}
			case 'V': // Number of values now stored; always 1 for a strong key
				if ok {
					c.Out = strconv.AppendInt(append(c.Out, " V"...), int64(1+len(res.Siblings)), 10)
				}
			}
			continue
		}
		if !ok || req.format == formatMetaDelete {
			continue
		}
		switch f[0] {
		case 'c':
			c.Out = strconv.AppendUint(append(c.Out, " c"...), res.Item.CAS, 10)
		case 't':
			c.appendTTLFlag(expiry)
		}
		if req.format != formatMetaGet {
			continue
		}
		switch f[0] {
		case 's':
			c.Out = strconv.AppendInt(append(c.Out, " s"...), int64(res.Size), 10)
		case 'f':
			c.Out = strconv.AppendUint(append(c.Out, " f"...), uint64(res.Item.Flags), 10)
		case 'h':
			h := byte('0')
			if res.Fetched {
				h = '1'
			}
			c.Out = append(c.Out, ' ', 'h', h)
		case 'l':
			c.Out = strconv.AppendInt(append(c.Out, " l"...), secondsSinceAccess(res, c.s.cfg.Now()), 10)
		}
	}
}

// applyMaxTTL caps the expiration time of a T or N flag at the maximum TTL of the key's namespace, so that a later t
// flag reports the real TTL. The result does not state that maximum. If the stored expiration time differs from the
// one that op requested, however, the maximum took effect and the stored time is the cap.
func applyMaxTTL(op *kv.Op, res *kv.Result, expiry int64) int64 {
	requested, stored := op.Expiry, res.Item.Expiry
	if res.Created {
		requested = op.VivifyExpiry
	}
	if stored != requested && stored != 0 && (expiry == 0 || expiry > stored) {
		return stored
	}
	return expiry
}

// originalExpiry returns the item's expiration time before any flag changed it.
func originalExpiry(op *kv.Op, res *kv.Result) int64 {
	switch {
	case res.Created:
		return 0
	case op.Retouch:
		return res.ExpiryBefore
	}
	return res.Item.Expiry
}

// remainingTTL returns the seconds until expiry, rounded up, or -1 if the item never expires.
func remainingTTL(expiry, now int64) int64 {
	if expiry == 0 {
		return -1
	}
	return max((expiry-now+999)/1000, 0)
}

func secondsSinceAccess(res *kv.Result, now int64) int64 {
	if res.Accessed == 0 {
		return 0
	}
	return max(now/1000-int64(res.Accessed), 0)
}

// appendMetaDebugReply appends the reply to me. The TTL is negated, as in memcached 1.6.18. The
// class is always 1, because there are no slab classes.
func (c *conn) appendMetaDebugReply(req *request, op *kv.Op, res *kv.Result) {
	if res.Status != kv.OK {
		c.appendLine("EN")
		return
	}
	now := c.s.cfg.Now()
	exp := remainingTTL(res.Item.Expiry, now)
	if exp > 0 {
		exp = -exp
	}
	fetched := "no"
	if res.Fetched {
		fetched = "yes"
	}
	c.Out = fmt.Appendf(c.Out, "ME %s exp=%d la=%d cas=%d fetch=%s cls=1 size=%d\r\n",
		req.key, exp, secondsSinceAccess(res, now), res.Item.CAS, fetched, len(op.Key)+res.Size)
}
