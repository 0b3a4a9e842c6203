package memcache

import (
	"encoding/binary"

	"unkai/internal/core/kv"
)

// This file appends the replies of memcached's binary protocol. A reply has the 24-byte header of a request
// (see binary.go), with the status in bytes 6 and 7.

// status is a status code of the binary protocol. All defined codes fit in one byte.
type status uint8

const (
	success       status = 0x00
	keyNotFound   status = 0x01
	keyExists     status = 0x02
	valueTooLarge status = 0x03
	badArguments  status = 0x04
	itemNotStored status = 0x05
	notANumber    status = 0x06
	authFailure   status = 0x20
	unknownOpcode status = 0x81
	outOfMemory   status = 0x82
	internalError status = 0x84
)

// statusTexts holds memcached's message for each status.
var statusTexts = [256]string{
	keyNotFound:   "Not found",
	keyExists:     "Data exists for key.",
	valueTooLarge: "Too large.",
	badArguments:  "Invalid arguments",
	itemNotStored: "Not stored.",
	notANumber:    "Non-numeric server-side value for incr or decr",
	authFailure:   "Auth failure.",
	unknownOpcode: "Unknown command",
	outOfMemory:   "Out of memory allocating item",
}

// appendPacketHeader appends a reply header. The body length includes the extras and the key.
func (c *conn) appendPacketHeader(req *request, s status, extras, key, body int, cas uint64) {
	out := c.Out
	out = append(out, responseMagic, req.opcode, byte(key>>8), byte(key), byte(extras), 0, 0, byte(s))
	out = binary.BigEndian.AppendUint32(out, uint32(body))
	out = binary.BigEndian.AppendUint32(out, req.opaque)
	c.Out = binary.BigEndian.AppendUint64(out, cas)
}

// appendTextPacket appends a reply whose body is text, or the status's message if text is empty.
func (c *conn) appendTextPacket(req *request, s status, text string) {
	if text == "" {
		text = statusTexts[s]
	}
	c.appendPacketHeader(req, s, 0, 0, len(text), 0)
	c.Out = append(c.Out, text...)
}

// appendPacketReply appends the reply to an operation that has not failed. req.key is empty unless the opcode
// returns the key. The extras of a reply are the item's 4 bytes of client flags.
func (c *conn) appendPacketReply(req *request, op *kv.Op, res *kv.Result) {
	isGet := req.format == formatItemPacket
	switch {
	case req.quiet && isGet && res.Status != kv.OK: // A quiet get has no reply to a miss
	case req.quiet && !isGet && res.Status == kv.OK: // A quiet write has no reply to a success
	case res.Status != kv.OK && len(req.key) > 0:
		c.appendPacketHeader(req, keyNotFound, 0, len(req.key), len(req.key), 0)
		c.Out = append(c.Out, req.key...)
	case res.Status != kv.OK:
		c.appendTextPacket(req, binaryStatus(op, res.Status), "")
	case isGet:
		c.appendPacketHeader(req, success, 4, len(req.key), 4+len(req.key)+len(res.Item.Value), res.Item.CAS)
		c.Out = binary.BigEndian.AppendUint32(c.Out, res.Item.Flags)
		c.Out = append(c.Out, req.key...)
		c.AppendValue(res.Item.Value)
	case req.format == formatTouchedPacket:
		c.appendPacketHeader(req, success, 4, 0, 4, res.Item.CAS)
		c.Out = binary.BigEndian.AppendUint32(c.Out, res.Item.Flags)
	case req.format == formatNumberPacket:
		c.appendPacketHeader(req, success, 0, 0, 8, res.Item.CAS)
		c.Out = binary.BigEndian.AppendUint64(c.Out, res.Number)
	default:
		c.appendPacketHeader(req, success, 0, 0, 0, res.Item.CAS)
	}
}

// binaryStatus maps an unsuccessful result to memcached's status code for the command.
func binaryStatus(op *kv.Op, s kv.Status) status {
	switch {
	case s == kv.Miss, s == kv.NotStored && op.Kind == kv.Replace:
		return keyNotFound
	case s == kv.Exists, s == kv.NotStored && op.Kind == kv.Add:
		return keyExists
	case s == kv.NotStored:
		return itemNotStored
	case s == kv.NotNumber:
		return notANumber
	}
	return valueTooLarge
}
