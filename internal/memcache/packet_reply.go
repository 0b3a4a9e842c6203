package memcache

import (
	"encoding/binary"

	"unkai"
)

// status is how a request of the binary protocol ended. All that there are fit into a byte.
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

// statusTexts are memcached's.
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

// header begins a reply whose body has the given length, extras and key included.
func (c *conn) header(q *request, s status, extras, key, body int, cas uint64) {
	out := c.out
	out = append(out, responseMagic, q.opcode, byte(key>>8), byte(key), byte(extras), 0, 0, byte(s))
	out = binary.BigEndian.AppendUint32(out, uint32(body))
	out = binary.BigEndian.AppendUint32(out, q.opaque)
	c.out = binary.BigEndian.AppendUint64(out, cas)
}

// textPacket is a reply that has only a text, that of its status if it is empty.
func (c *conn) textPacket(q *request, s status, text string) {
	if text == "" {
		text = statusTexts[s]
	}
	c.header(q, s, 0, 0, len(text), 0)
	c.out = append(c.out, text...)
}

// packetReply answers one operation that came by the binary protocol.
func (c *conn) packetReply(q *request, op *unkai.Op, res *unkai.Result) {
	reads := q.format == itemPacket
	switch {
	case res.Status != unkai.OK && reads && q.quiet, res.Status == unkai.OK && !reads && q.quiet:
	case res.Status != unkai.OK && len(q.key) > 0:
		c.header(q, keyNotFound, 0, len(q.key), len(q.key), 0)
		c.out = append(c.out, q.key...)
	case res.Status != unkai.OK:
		c.textPacket(q, statusOf(op, res.Status), "")
	case reads:
		c.header(q, success, 4, len(q.key), 4+len(q.key)+len(res.Item.Value), res.Item.CAS)
		c.out = binary.BigEndian.AppendUint32(c.out, res.Item.Flags)
		c.out = append(c.out, q.key...)
		c.data(res.Item.Value)
	case q.format == touchedPacket:
		c.header(q, success, 4, 0, 4, res.Item.CAS)
		c.out = binary.BigEndian.AppendUint32(c.out, res.Item.Flags)
	case q.format == numberPacket:
		c.header(q, success, 0, 0, 8, res.Item.CAS)
		c.out = binary.BigEndian.AppendUint64(c.out, res.Number)
	default:
		c.header(q, success, 0, 0, 0, res.Item.CAS)
	}
}

// statusOf says how memcached calls an outcome, which depends on the command.
func statusOf(op *unkai.Op, s unkai.Status) status {
	switch {
	case s == unkai.Miss, s == unkai.NotStored && op.Kind == unkai.Replace:
		return keyNotFound
	case s == unkai.Exists, s == unkai.NotStored && op.Kind == unkai.Add:
		return keyExists
	case s == unkai.NotStored:
		return itemNotStored
	case s == unkai.NotNumber:
		return notANumber
	}
	return valueTooLarge
}
