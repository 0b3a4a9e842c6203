package memcache

import (
	"encoding/base64"
	"strconv"
	"strings"
	"unicode"

	"unkai"
	"unkai/internal/server/frontend"
)

// request is a parsed command: a range of the batch's operations and how to format their replies.
type request struct {
	format  format
	quiet   bool // noreply, the meta flag q, or a quiet opcode
	base64  bool
	opcode  byte // Binary protocol only, like status and opaque
	status  status
	opaque  uint32
	firstOp int // Index in the batch
	numOps  int
	flags   []byte // Unparsed flags of a meta command
	key     []byte // As sent, for replies that echo the key
	text    string // Fixed reply of a request without operations
}

type format uint8

const (
	formatLine format = iota // A line of text; no operations
	formatValues
	formatValuesCAS
	formatPartialValues // No END, because the get continues in the next batch
	formatPartialValuesCAS
	formatStored
	formatDeleted
	formatTouched
	formatNumber
	formatPlainPacket // A binary reply; no operations
	formatItemPacket
	formatTouchedPacket
	formatChangedPacket
	formatNumberPacket
	formatMetaGet
	formatMetaSet
	formatMetaDelete
	formatMetaNumber
	formatMetaDebug
)

func (c *conn) addLineReply(text string) {
	c.requests = append(c.requests, request{format: formatLine, text: text, firstOp: len(c.Batch.Ops)})
}

func (c *conn) finishReply(req *request) {
	switch req.format {
	case formatLine:
		if req.text != "" {
			c.appendLine(req.text)
		}
	case formatValues, formatValuesCAS:
		c.Out = append(c.Out, "END\r\n"...)
	case formatPlainPacket:
		c.appendTextPacket(req, req.status, req.text)
	}
}

func (f format) isRead() bool {
	isTextGet := f >= formatValues && f <= formatPartialValuesCAS
	return isTextGet || f == formatItemPacket || f == formatMetaGet || f == formatMetaDebug
}

// clientIgnoresErrors reports whether client libraries would treat an error reply as a miss or skip
// it. The exception among reads is a binary get that does not return its key.
func (req *request) clientIgnoresErrors() bool {
	isPlainBinaryGet := req.format == formatItemPacket && len(req.key) == 0
	return req.quiet || (req.format.isRead() && !isPlainBinaryGet)
}

func (f format) isBinary() bool { return f >= formatPlainPacket && f <= formatNumberPacket }

func (f format) isMeta() bool { return f >= formatMetaGet }

func (c *conn) appendLine(text string) {
	c.Out = append(c.Out, text...)
	c.Out = append(c.Out, '\r', '\n')
}

// appendReply counts operation i of the batch and appends its reply.
func (c *conn) appendReply(req *request, i int) {
	op, res := &c.Batch.Ops[i], &c.Batch.Results[i]
	if op.Evict { // See removeOldValue.
		return
	}
	c.Counts.RecordResult(op, res)
	if req.format.isMeta() {
		c.Counts[frontend.CmdMeta]++
	}
	if res.Err != nil {
		c.reportFailure(req, op, res)
		return
	}
	switch req.format {
	case formatValues, formatPartialValues:
		c.appendGetReply(op, res, false)
	case formatValuesCAS, formatPartialValuesCAS:
		c.appendGetReply(op, res, true)
	case formatStored:
		c.appendStatusLine(req, res.Status, "STORED")
	case formatDeleted:
		c.appendStatusLine(req, res.Status, "DELETED")
	case formatTouched:
		c.appendStatusLine(req, res.Status, "TOUCHED")
	case formatNumber:
		if res.Status == unkai.OK && !req.quiet {
			c.Out = strconv.AppendUint(c.Out, res.Number, 10)
			c.Out = append(c.Out, '\r', '\n')
			return
		}
		c.appendStatusLine(req, res.Status, "")
	case formatItemPacket, formatTouchedPacket, formatChangedPacket, formatNumberPacket:
		c.appendPacketReply(req, op, res)
	default:
		c.appendMetaReply(req, op, res)
	}
}

func (c *conn) appendGetReply(op *unkai.Op, res *unkai.Result, withCAS bool) {
	if res.Status != unkai.OK {
		return
	}
	c.appendItem(op.Key, &res.Item, withCAS)
	for i := range res.Siblings { // One VALUE per sibling, as in Kai
		c.appendItem(op.Key, &res.Siblings[i], withCAS)
	}
}

func (c *conn) appendItem(key []byte, it *unkai.Item, withCAS bool) {
	out := c.Out
	out = append(out, "VALUE "...)
	out = append(out, key...)
	out = append(out, ' ')
	out = strconv.AppendUint(out, uint64(it.Flags), 10)
	out = append(out, ' ')
	out = strconv.AppendUint(out, uint64(len(it.Value)), 10)
	if withCAS {
		out = append(out, ' ')
		out = strconv.AppendUint(out, it.CAS, 10)
	}
	out = append(out, '\r', '\n')
	c.Out = out
	c.appendDataBlock(it.Value)
}

const (
	notNumber = "CLIENT_ERROR cannot increment or decrement non-numeric value"
	tooLarge  = "SERVER_ERROR object too large for cache"
)

func (c *conn) appendStatusLine(req *request, s unkai.Status, okText string) {
	if req.quiet {
		return
	}
	switch s {
	case unkai.OK:
		c.appendLine(okText)
	case unkai.Miss:
		c.appendLine("NOT_FOUND")
	case unkai.Exists:
		c.appendLine("EXISTS")
	case unkai.NotStored:
		c.appendLine("NOT_STORED")
	case unkai.NotNumber:
		c.appendLine(notNumber)
	default:
		c.appendLine(tooLarge)
	}
}

const maxErrorLen = 200

// reportFailure tells the client that an operation failed. Client libraries treat an error in place
// of an item as a miss. Where they expect no reply, they skip an error or attribute it to another
// request. In those cases reportFailure closes the connection, which every library reports.
func (c *conn) reportFailure(req *request, op *unkai.Op, res *unkai.Result) {
	full := c.s.RecordFailure(&c.Counts, op, res)
	understandsError := c.extended && req.format.isMeta() && !req.quiet // See extensions.go
	if req.clientIgnoresErrors() && !understandsError {
		c.throttleDeniedReads(req, res.Err)
		c.CloseOnFailure(res.Err)
		return
	}
	if full != nil && req.format.isBinary() {
		c.appendTextPacket(req, outOfMemory, "")
		return
	}
	var text string
	switch {
	case res.Status == unkai.InDoubt: // A replica may have the write, even if others are full
		text = "in doubt: " + res.Err.Error()
	case full != nil && c.extended:
		text = full.MemcacheText() + ": " + res.Err.Error()
	case full != nil:
		text = full.MemcacheText()
	default:
		text = "not applied: " + res.Err.Error()
	}
	text = oneLine(text)
	if req.format.isBinary() {
		c.appendTextPacket(req, internalError, text[:min(len(text), maxErrorLen)])
		return
	}
	c.Out = append(c.Out, "SERVER_ERROR "...)
	c.appendLine(text[:min(len(text), maxErrorLen)])
}

// oneLine replaces control characters with spaces, so that text cannot end a reply line.
func oneLine(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
}

// metaStatus returns the two-letter code that starts a meta reply.
func metaStatus(req *request, res *unkai.Result) string {
	switch res.Status {
	case unkai.OK:
		return "HD"
	case unkai.Miss:
		if req.format == formatMetaGet || req.format == formatMetaDebug {
			return "EN"
		}
		return "NF"
	case unkai.Exists:
		return "EX"
	default:
		return "NS"
	}
}

func isSuppressedByQuiet(req *request, res *unkai.Result) bool {
	if !req.quiet {
		return false
	}
	switch req.format {
	case formatMetaGet:
		return res.Status == unkai.Miss
	default:
		return res.Status == unkai.OK
	}
}

// wantsValue reports whether the reply to a successful meta command has a data block.
func wantsValue(req *request, op *unkai.Op, res *unkai.Result) bool {
	switch req.format {
	case formatMetaGet:
		isUnchanged := op.Compare && op.CAS == res.Item.CAS // The client already has this version
		return !op.NoValue && !isUnchanged
	case formatMetaNumber:
		return hasFlag(req.flags, 'v')
	}
	return false
}

func (c *conn) appendMetaReply(req *request, op *unkai.Op, res *unkai.Result) {
	if res.Status == unkai.NotNumber {
		c.appendLine(notNumber)
		return
	}
	if isSuppressedByQuiet(req, res) {
		return
	}
	if req.format == formatMetaDebug {
		c.appendMetaDebugReply(req, op, res)
		return
	}
	ok := res.Status == unkai.OK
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
		if res.WonBefore {
			c.Out = append(c.Out, " Z"...)
		}
		if res.Item.Stale {
			c.Out = append(c.Out, " X"...)
		}
		if res.Won {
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
func (c *conn) appendMetaFlags(req *request, op *unkai.Op, res *unkai.Result, ok bool) {
	expiry := originalExpiry(op, res)
	flags := req.flags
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
				expiry, _ = c.parseExpiry(f[1:], c.s.cfg.Now()) // Validated by parseMetaFlags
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

// applyMaxTTL caps the expiration time of a T or N flag. The cap is known only if it took effect, in
// which case the stored expiration time differs from the one that op requested.
func applyMaxTTL(op *unkai.Op, res *unkai.Result, expiry int64) int64 {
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
func originalExpiry(op *unkai.Op, res *unkai.Result) int64 {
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

func secondsSinceAccess(res *unkai.Result, now int64) int64 {
	if res.Accessed == 0 {
		return 0
	}
	return max(now/1000-int64(res.Accessed), 0)
}

// appendMetaDebugReply appends the reply to me. The TTL is negated, as in memcached 1.6.18. The
// class is always 1, because there are no slab classes.
func (c *conn) appendMetaDebugReply(req *request, op *unkai.Op, res *unkai.Result) {
	if res.Status != unkai.OK {
		c.appendLine("EN")
		return
	}
	now := c.s.cfg.Now()
	c.Out = append(append(c.Out, "ME "...), req.key...)
	exp := remainingTTL(res.Item.Expiry, now)
	if exp > 0 {
		exp = -exp
	}
	c.Out = strconv.AppendInt(append(c.Out, " exp="...), exp, 10)
	c.Out = strconv.AppendInt(append(c.Out, " la="...), secondsSinceAccess(res, now), 10)
	c.Out = strconv.AppendUint(append(c.Out, " cas="...), res.Item.CAS, 10)
	fetch := " fetch=no"
	if res.Fetched {
		fetch = " fetch=yes"
	}
	c.Out = append(c.Out, fetch...)
	c.Out = strconv.AppendInt(append(c.Out, " cls=1 size="...), int64(len(op.Key)+res.Size), 10)
	c.Out = append(c.Out, '\r', '\n')
}

func appendBase64(dst, src []byte) ([]byte, error) { return base64.StdEncoding.AppendDecode(dst, src) }

// appendDataBlock appends a value and CRLF to a text reply.
func (c *conn) appendDataBlock(value []byte) {
	c.AppendValue(value)
	c.Out = append(c.Out, '\r', '\n')
}
