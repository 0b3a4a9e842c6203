package memcache

import (
	"strconv"
	"strings"
	"unicode"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// This file appends the replies of the text protocol, and the replies to failed operations of all three
// protocols. See binary_reply.go and meta_reply.go for the others.

// request is a parsed command: a range of the batch's operations and how to format their replies.
type request struct {
	format     format
	quiet      bool   // noreply, the meta flag q, or a quiet opcode
	base64     bool   // key is in base64, because of the meta flag b
	isPartial  bool   // The get continues in the next batch, so its reply has no END
	opcode     byte   // Binary protocol only, like status and opaque
	status     status // Of a reply that is known without an operation
	opaque     uint32 // The reply echoes it
	firstOp    int    // Index in the batch
	numOps     int
	flagTokens []byte // Unparsed flags of a meta command
	key        []byte // As sent, for replies that echo the key
	text       string // Fixed reply of a request without operations
}

// format is the form of a request's reply. isBinary and isMeta depend on the order of the values.
type format uint8

const (
	formatLine      format = iota // A line of text; no operations
	formatValues                  // get and gat
	formatValuesCAS               // gets and gats
	formatStored
	formatDeleted
	formatTouched
	formatNumber      // incr and decr
	formatPlainPacket // A binary reply; no operations
	formatItemPacket  // Binary get and gat
	formatTouchedPacket
	formatChangedPacket // Binary storage commands and delete
	formatNumberPacket
	formatMetaGet
	formatMetaSet
	formatMetaDelete
	formatMetaNumber
	formatMetaDebug
)

// addLineReply adds a request with a fixed reply, which follows the replies to the earlier requests.
func (c *conn) addLineReply(text string) {
	c.requests = append(c.requests, request{format: formatLine, text: text, firstOp: len(c.Batch.Ops)})
}

// finishReply appends what follows the replies to a request's operations. For a request without operations,
// that is its whole reply.
func (c *conn) finishReply(req *request) {
	switch req.format {
	case formatLine:
		if req.text != "" {
			c.appendLine(req.text)
		}
	case formatValues, formatValuesCAS:
		if !req.isPartial {
			c.Out = append(c.Out, "END\r\n"...)
		}
	case formatPlainPacket:
		c.appendTextPacket(req, req.status, req.text)
	}
}

func (f format) isRead() bool {
	isTextGet := f == formatValues || f == formatValuesCAS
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
	if op.Evict { // A delete that the server added to a rejected set; see removeOldValue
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
	case formatValues:
		c.appendGetReply(op, res, false)
	case formatValuesCAS:
		c.appendGetReply(op, res, true)
	case formatStored:
		c.appendStatusLine(req, op, res.Status, "STORED")
	case formatDeleted:
		c.appendStatusLine(req, op, res.Status, "DELETED")
	case formatTouched:
		c.appendStatusLine(req, op, res.Status, "TOUCHED")
	case formatNumber:
		if res.Status == kv.OK && !req.quiet {
			c.Out = strconv.AppendUint(c.Out, res.Number, 10)
			c.Out = append(c.Out, '\r', '\n')
			return
		}
		c.appendStatusLine(req, op, res.Status, "")
	case formatItemPacket, formatTouchedPacket, formatChangedPacket, formatNumberPacket:
		c.appendPacketReply(req, op, res)
	default:
		c.appendMetaReply(req, op, res)
	}
}

func (c *conn) appendGetReply(op *kv.Op, res *kv.Result, withCAS bool) {
	if res.Status != kv.OK {
		return
	}
	c.appendItem(op.Key, &res.Item, withCAS)
	for i := range res.Siblings { // One VALUE per sibling, as in Unkai's predecessor Kai
		c.appendItem(op.Key, &res.Siblings[i], withCAS)
	}
}

func (c *conn) appendItem(key []byte, it *kv.Item, withCAS bool) {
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
	notString = "CLIENT_ERROR cannot append or prepend to a Redis hash, list, set or sorted set"
	tooLarge  = "SERVER_ERROR object too large for cache"
)

// describeWrongType returns the reply to an operation whose status is kv.NotNumber.
func describeWrongType(op *kv.Op) string {
	if op.Kind == kv.Append || op.Kind == kv.Prepend {
		return notString
	}
	return notNumber
}

func (c *conn) appendStatusLine(req *request, op *kv.Op, s kv.Status, okText string) {
	if req.quiet {
		return
	}
	switch s {
	case kv.OK:
		c.appendLine(okText)
	case kv.Miss:
		c.appendLine("NOT_FOUND")
	case kv.Exists:
		c.appendLine("EXISTS")
	case kv.NotStored:
		c.appendLine("NOT_STORED")
	case kv.NotNumber:
		c.appendLine(describeWrongType(op))
	default:
		c.appendLine(tooLarge)
	}
}

// maxErrorLen is the maximum length in bytes of an error message that is sent to a client.
// reportFailure truncates a longer one, so that a chain of errors from replicas stays one short line.
const maxErrorLen = 200

// reportFailure tells the client that an operation failed. Client libraries treat an error in place
// of an item as a miss. Where they expect no reply, they skip an error or attribute it to another
// request. In those cases reportFailure closes the connection, which every library reports.
func (c *conn) reportFailure(req *request, op *kv.Op, res *kv.Result) {
	full := c.s.RecordFailure(&c.Counts, op, res)                       // Always nil for an operation that is in doubt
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
	case res.Status == kv.InDoubt: // A replica may have the write, even if others are full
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

// appendDataBlock appends a value and CRLF to a text reply.
func (c *conn) appendDataBlock(value []byte) {
	c.AppendValue(value)
	c.Out = append(c.Out, '\r', '\n')
}
