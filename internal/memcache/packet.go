package memcache

import (
	"encoding/binary"
	"math"

	"unkai"
)

// The binary protocol: a request is a header of 24 bytes that says how long extras, key and
// value are, which follow in this order.

const (
	requestMagic  = 0x80
	responseMagic = 0x81
	headerLen     = 24
)

// The opcodes that are more than an operation on one key.
const (
	opQuit      = 0x07
	opFlush     = 0x08
	opNoop      = 0x0a
	opVersion   = 0x0b
	opStat      = 0x10
	opQuitQ     = 0x17
	opFlushQ    = 0x18
	opSASLList  = 0x20
	opSASLStart = 0x21
	opSASLStep  = 0x22
)

// opcode is what a request with that opcode has, and how it is answered.
type opcode struct {
	format   format // 0: it is not known
	kind     unkai.Kind
	extras   int  // their length
	key      bool // whether there is one
	value    bool // whether there may be one
	quiet    bool // no reply when all went well, or to a get that finds nothing
	tellsKey bool
}

var opcodes = [256]opcode{
	0x00: {format: itemPacket, key: true},
	0x09: {format: itemPacket, key: true, quiet: true},
	0x0c: {format: itemPacket, key: true, tellsKey: true},
	0x0d: {format: itemPacket, key: true, tellsKey: true, quiet: true},
	0x1d: {format: itemPacket, key: true, extras: 4},
	0x1e: {format: itemPacket, key: true, extras: 4, quiet: true},
	0x23: {format: itemPacket, key: true, extras: 4, tellsKey: true},
	0x24: {format: itemPacket, key: true, extras: 4, tellsKey: true, quiet: true},
	0x1c: {format: touchedPacket, kind: unkai.Touch, key: true, extras: 4},

	0x01: {format: changedPacket, kind: unkai.Set, key: true, value: true, extras: 8},
	0x11: {format: changedPacket, kind: unkai.Set, key: true, value: true, extras: 8, quiet: true},
	0x02: {format: changedPacket, kind: unkai.Add, key: true, value: true, extras: 8},
	0x12: {format: changedPacket, kind: unkai.Add, key: true, value: true, extras: 8, quiet: true},
	0x03: {format: changedPacket, kind: unkai.Replace, key: true, value: true, extras: 8},
	0x13: {format: changedPacket, kind: unkai.Replace, key: true, value: true, extras: 8, quiet: true},
	0x0e: {format: changedPacket, kind: unkai.Append, key: true, value: true},
	0x19: {format: changedPacket, kind: unkai.Append, key: true, value: true, quiet: true},
	0x0f: {format: changedPacket, kind: unkai.Prepend, key: true, value: true},
	0x1a: {format: changedPacket, kind: unkai.Prepend, key: true, value: true, quiet: true},
	0x04: {format: changedPacket, kind: unkai.Delete, key: true},
	0x14: {format: changedPacket, kind: unkai.Delete, key: true, quiet: true},

	0x05: {format: numberPacket, kind: unkai.Increment, key: true, extras: 20},
	0x15: {format: numberPacket, kind: unkai.Increment, key: true, extras: 20, quiet: true},
	0x06: {format: numberPacket, kind: unkai.Decrement, key: true, extras: 20},
	0x16: {format: numberPacket, kind: unkai.Decrement, key: true, extras: 20, quiet: true},

	opQuit:      {format: plainPacket},
	opQuitQ:     {format: plainPacket, quiet: true},
	opFlush:     {format: plainPacket, extras: 4},
	opFlushQ:    {format: plainPacket, extras: 4, quiet: true},
	opNoop:      {format: plainPacket},
	opVersion:   {format: plainPacket},
	opStat:      {format: plainPacket, key: true},
	opSASLList:  {format: plainPacket},
	opSASLStart: {format: plainPacket, key: true, value: true},
	opSASLStep:  {format: plainPacket, key: true, value: true},
}

// fits reports whether a request with that opcode may have parts of such lengths.
func (o *opcode) fits(code byte, extras, key, value int) bool {
	switch {
	case o.format == plain: // it will be refused, and skipped
		return true
	case extras == 0 && (code == opFlush || code == opFlushQ), key == 0 && code == opStat:
		return extras == 0 && key == 0 && value == 0 // what it may have is left out
	}
	return extras == o.extras && (key > 0) == o.key && (value == 0 || o.value)
}

// packet parses a request of the binary protocol, like command.
func (c *conn) packet(data []byte) (special func(), complete bool) {
	if data[0] != requestMagic {
		c.quit = true // as memcached does: where the next request begins is not known
		return nil, false
	}
	if len(data) < headerLen {
		return nil, false
	}
	code := data[1]
	key, extras, body := int(binary.BigEndian.Uint16(data[2:])), int(data[4]), binary.BigEndian.Uint32(data[8:])
	o := &opcodes[code]
	q := request{format: plainPacket, quiet: o.quiet, opcode: code, opaque: binary.BigEndian.Uint32(data[12:])}
	switch {
	case uint64(key+extras) > uint64(body):
		c.hangUpOn(q, unknownOpcode)
		return nil, true
	case key > c.s.cfg.MaxKeyLen, body > math.MaxInt32, !o.fits(code, extras, key, int(body)-key-extras):
		c.hangUpOn(q, badArguments)
		return nil, true
	}
	value := int(body) - key - extras
	asksName := code == opSASLList || code == opSASLStart || code == opSASLStep
	strange := c.door == doorClosed && !asksName && code != opVersion && code != opQuit
	switch {
	case strange && (o.quiet || o.tellsKey):
		return c.turnPacketAway(o), true
	case strange, asksName && body > maxLogin:
		c.refusePacket(q, authFailure, int(body))
		return nil, true
	case o.format == plain, asksName && !c.hasUsers():
		c.refusePacket(q, unknownOpcode, int(body))
		return nil, true
	case value > c.s.cfg.MaxValueLen:
		c.count[storeTooLarge]++
		c.refusePacket(q, valueTooLarge, int(body))
		return nil, true
	}
	total := headerLen + int(body)
	if len(data) < total {
		c.need, c.refusal = total, q
		c.refusal.status = outOfMemory
		return nil, false
	}
	c.r += total
	parts := data[headerLen:total:total]
	if o.format == plainPacket {
		return c.plainRequest(q, parts), true
	}
	r := c.begin(o.format, o.quiet)
	r.opcode, r.opaque = q.opcode, q.opaque
	op := c.add(parts[extras : extras+key : extras+key])
	if o.tellsKey {
		r.key = op.Key
	}
	op.Kind, op.Value = o.kind, parts[extras+key:]
	op.CAS = binary.BigEndian.Uint64(data[16:])
	c.extras(op, parts[:extras])
	return nil, true
}

// extras reads what an operation has beside key, value and cas unique.
func (c *conn) extras(op *unkai.Op, extras []byte) {
	seconds := func(at int) int64 { return moment(int64(binary.BigEndian.Uint32(extras[at:])), c.s.cfg.Now()) }
	op.Compare = op.CAS != 0
	switch op.Kind {
	case unkai.Get:
		op.Compare = false
		if op.Retouch = len(extras) > 0; op.Retouch {
			op.Expiry = seconds(0)
		}
	case unkai.Touch:
		op.Compare, op.Expiry = false, seconds(0)
	case unkai.Set, unkai.Add, unkai.Replace:
		op.Flags, op.Expiry = binary.BigEndian.Uint32(extras), seconds(4)
		if op.Compare {
			op.Kind = unkai.Set // memcached heeds the unique only
		}
	case unkai.Increment, unkai.Decrement:
		op.Delta, op.Initial = binary.BigEndian.Uint64(extras), binary.BigEndian.Uint64(extras[8:])
		if binary.BigEndian.Uint32(extras[16:]) != math.MaxUint32 { // with that, only what is there counts
			op.Vivify, op.VivifyExpiry = true, seconds(16)
		}
	}
}

// plainRequest parses what is no operation on a key.
func (c *conn) plainRequest(q request, parts []byte) (special func()) {
	switch q.opcode {
	case opStat:
		section, q := string(parts), q // the copy is what outlives this call
		return func() { c.packetStats(&q, section) }
	case opFlush, opFlushQ:
		at, q := int64(0), q
		if len(parts) > 0 {
			if seconds := binary.BigEndian.Uint32(parts); seconds > 0 {
				at = moment(int64(seconds), c.s.cfg.Now())
			}
		}
		return func() { c.flushItems(&q, at) }
	case opSASLList:
		q.text = "PLAIN"
	case opSASLStart, opSASLStep:
		q, parts := q, parts
		return func() { c.sasl(&q, parts) }
	case opQuit, opQuitQ:
		c.quit = true
	case opVersion:
		q.text = c.s.cfg.Version
	}
	if !q.quiet {
		c.tell(q)
	}
	return nil
}

// tell answers without an operation, when its turn comes.
func (c *conn) tell(q request) {
	q.first = len(c.batch.Ops)
	c.requests = append(c.requests, q)
}

// refusePacket answers a request that is not carried out, and skips its body.
func (c *conn) refusePacket(q request, status status, body int) {
	q.status = status
	c.r += headerLen
	c.skip = body
	c.tell(q)
}

// hangUpOn answers a request whose lengths are wrong, and ends the connection: where the
// next one begins is not known.
func (c *conn) hangUpOn(q request, status status) {
	q.status = status
	c.tell(q)
	c.quit = true
}
