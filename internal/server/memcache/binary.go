package memcache

import (
	"encoding/binary"
	"math"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// A binary request is a 24-byte header with the lengths of the extras, key and value, which follow
// in that order. The extras are the fixed-size arguments, such as the TTL. The header is big-endian:
//
//	0 magic, 1 opcode, 2-3 key length, 4 extras length, 8-11 body length, 12-15 opaque, 16-23 CAS unique

const (
	requestMagic  = 0x80
	responseMagic = 0x81
	headerLen     = 24
)

// Opcodes that are not an operation on one key.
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
	opGetConfig = 0x60 // An extension of Amazon ElastiCache
)

// opcodeSpec describes the request and the reply of an opcode.
type opcodeSpec struct {
	format      format  // 0 (formatLine) for an unknown opcode
	kind        kv.Kind // The zero value is kv.Get
	extrasLen   int
	hasKey      bool
	allowsValue bool
	quiet       bool // No reply on success or, for a get, on a miss
	quietCode   byte // The opcode of the quiet variant, or 0
	returnsKey  bool
}

// opcodes is indexed by opcode. The entries with a format of formatItemPacket are the variants of get, and
// those of gat if they have extras.
var opcodes = addQuietVariants([256]opcodeSpec{
	0x00: {format: formatItemPacket, hasKey: true, quietCode: 0x09},
	0x0c: {format: formatItemPacket, hasKey: true, returnsKey: true, quietCode: 0x0d},
	0x1d: {format: formatItemPacket, hasKey: true, extrasLen: 4, quietCode: 0x1e},
	0x23: {format: formatItemPacket, hasKey: true, extrasLen: 4, returnsKey: true, quietCode: 0x24},
	0x1c: {format: formatTouchedPacket, kind: kv.Touch, hasKey: true, extrasLen: 4},

	0x01: {format: formatChangedPacket, kind: kv.Set, hasKey: true, allowsValue: true, extrasLen: 8, quietCode: 0x11},
	0x02: {format: formatChangedPacket, kind: kv.Add, hasKey: true, allowsValue: true, extrasLen: 8, quietCode: 0x12},
	0x03: {
		format: formatChangedPacket, kind: kv.Replace, hasKey: true, allowsValue: true, extrasLen: 8, quietCode: 0x13,
	},
	0x0e: {format: formatChangedPacket, kind: kv.Append, hasKey: true, allowsValue: true, quietCode: 0x19},
	0x0f: {format: formatChangedPacket, kind: kv.Prepend, hasKey: true, allowsValue: true, quietCode: 0x1a},
	0x04: {format: formatChangedPacket, kind: kv.Delete, hasKey: true, quietCode: 0x14},

	0x05: {format: formatNumberPacket, kind: kv.Increment, hasKey: true, extrasLen: 20, quietCode: 0x15},
	0x06: {format: formatNumberPacket, kind: kv.Decrement, hasKey: true, extrasLen: 20, quietCode: 0x16},

	opQuit:      {format: formatPlainPacket, quietCode: opQuitQ},
	opFlush:     {format: formatPlainPacket, extrasLen: 4, quietCode: opFlushQ},
	opNoop:      {format: formatPlainPacket},
	opVersion:   {format: formatPlainPacket},
	opStat:      {format: formatPlainPacket, hasKey: true},
	opGetConfig: {format: formatPlainPacket, hasKey: true},
	opSASLList:  {format: formatPlainPacket},
	opSASLStart: {format: formatPlainPacket, hasKey: true, allowsValue: true},
	opSASLStep:  {format: formatPlainPacket, hasKey: true, allowsValue: true},
})

func addQuietVariants(specs [256]opcodeSpec) [256]opcodeSpec {
	for _, spec := range specs {
		if code := spec.quietCode; code != 0 {
			spec.quiet, spec.quietCode = true, 0
			specs[code] = spec
		}
	}
	return specs
}

// allowsLengths reports whether the parts of a request's body have valid lengths for the opcode.
func (o *opcodeSpec) allowsLengths(code byte, extras, key, value int) bool {
	switch {
	case o.format == formatLine: // Unknown opcode: the request is rejected and its body skipped
		return true
	case extras == 0 && (code == opFlush || code == opFlushQ), key == 0 && code == opStat:
		return extras == 0 && key == 0 && value == 0 // The optional argument is omitted
	}
	return extras == o.extrasLen && (key > 0) == o.hasKey && (value == 0 || o.allowsValue)
}

// parsePacket parses one binary request. complete is false if more input is needed. deferred, if not nil, must run
// after the earlier requests have their replies.
func (c *conn) parsePacket(data []byte) (deferred func(), complete bool) {
	if data[0] != requestMagic {
		c.Quit = true // The next request cannot be located; memcached closes too
		return nil, false
	}
	if len(data) < headerLen {
		return nil, false
	}
	code := data[1]
	keyLen := int(binary.BigEndian.Uint16(data[2:]))
	extrasLen := int(data[4])
	bodyLen := binary.BigEndian.Uint32(data[8:])
	valueLen := int(bodyLen) - keyLen - extrasLen // Valid after the checks below
	o := &opcodes[code]
	req := request{format: formatPlainPacket, quiet: o.quiet, opcode: code, opaque: binary.BigEndian.Uint32(data[12:])}
	switch {
	case uint64(keyLen+extrasLen) > uint64(bodyLen):
		c.rejectMalformedPacket(req, unknownOpcode)
		return nil, true
	case keyLen > c.s.cfg.MaxKeyLen, bodyLen > math.MaxInt32, !o.allowsLengths(code, extrasLen, keyLen, valueLen):
		c.rejectMalformedPacket(req, badArguments)
		return nil, true
	}
	isSASL := code == opSASLList || code == opSASLStart || code == opSASLStep
	needsLogin := c.login == loginRequired && !isSASL && code != opVersion && code != opQuit
	if needsLogin && (code == opFlush || code == opFlushQ) {
		c.auditUnauthenticatedFlush()
	}
	switch {
	case needsLogin && (o.quiet || o.returnsKey):
		// This closes the connection, because client libraries would ignore an error reply or treat it as a miss.
		return c.rejectUnauthenticatedPacket(o), true
	case needsLogin, isSASL && bodyLen > maxLoginLen:
		c.ExplainLogin("") // Only logs the reason, because the reply has a fixed text
		c.rejectPacket(req, authFailure, int(bodyLen))
		return nil, true
	case o.format == formatLine, isSASL && !c.hasUsers():
		c.rejectPacket(req, unknownOpcode, int(bodyLen))
		return nil, true
	case valueLen > c.s.cfg.MaxValueLen:
		// In a cache namespace, a rejected set without a CAS unique deletes the old value, so that readers miss instead
		// of getting it. The rejection of such a set therefore waits until its key has arrived.
		keyEnd := headerLen + extrasLen + keyLen
		isSet := o.kind == kv.Set && binary.BigEndian.Uint64(data[16:]) == 0
		if isSet && len(data) < keyEnd {
			return nil, false
		}
		c.Counts[frontend.StoreTooLarge]++
		c.rejectPacket(req, valueTooLarge, int(bodyLen))
		if isSet {
			c.removeOldValue(data[keyEnd-keyLen : keyEnd : keyEnd])
		}
		return nil, true
	}
	total := headerLen + int(bodyLen)
	if len(data) < total {
		c.Need = total
		c.noMemoryReply = req
		c.noMemoryReply.status = outOfMemory
		return nil, false
	}
	c.Consume(total)
	payload := data[headerLen:total:total]
	if o.format == formatPlainPacket {
		return c.parseControlPacket(req, payload), true
	}
	added := c.addRequest(o.format, o.quiet)
	added.opcode, added.opaque = req.opcode, req.opaque
	op := c.addOp(payload[extrasLen : extrasLen+keyLen : extrasLen+keyLen])
	if o.returnsKey {
		added.key = op.Key
	}
	op.Kind, op.Value = o.kind, payload[extrasLen+keyLen:]
	op.CAS = binary.BigEndian.Uint64(data[16:])
	c.parseExtras(op, payload[:extrasLen])
	return nil, true
}

// parseExtras fills in op from the extras of a binary request. op.Kind and op.CAS must be set.
func (c *conn) parseExtras(op *kv.Op, extras []byte) {
	expiryAt := func(offset int) int64 {
		return absoluteExpiry(int64(binary.BigEndian.Uint32(extras[offset:])), c.s.TTLBase())
	}
	op.Compare = op.CAS != 0
	switch op.Kind {
	case kv.Get:
		op.Compare = false
		op.Retouch = len(extras) > 0
		if op.Retouch {
			op.Expiry = expiryAt(0)
		}
	case kv.Touch:
		op.Compare = false
		op.Expiry = expiryAt(0)
	case kv.Set, kv.Add, kv.Replace:
		op.Flags = binary.BigEndian.Uint32(extras)
		op.Expiry = expiryAt(4)
		if op.Compare {
			op.Kind = kv.Set // Given a CAS unique, memcached treats add and replace as cas
		}
	case kv.Increment, kv.Decrement:
		op.Delta = binary.BigEndian.Uint64(extras)
		op.Initial = binary.BigEndian.Uint64(extras[8:])
		if binary.BigEndian.Uint32(extras[16:]) != math.MaxUint32 { // The maximum means: do not create a missing item
			op.Vivify = true
			op.VivifyExpiry = expiryAt(16)
		}
	}
}

// parseControlPacket parses a request that is not an operation on one key.
func (c *conn) parseControlPacket(req request, payload []byte) (deferred func()) {
	switch req.opcode {
	case opStat:
		section, req := string(payload), req // Copy req, so that only this branch allocates it
		return func() { c.handleBinaryStats(&req, section) }
	case opGetConfig:
		name, req := string(payload), req
		return func() { c.handleBinaryConfig(&req, name) }
	case opFlush, opFlushQ:
		at, req := int64(0), req
		if len(payload) > 0 {
			if seconds := binary.BigEndian.Uint32(payload); seconds > 0 {
				at = absoluteExpiry(int64(seconds), c.s.cfg.Now())
			}
		}
		return func() { c.handleFlushAll(&req, at) }
	case opSASLList:
		req := req
		return func() { c.handleSASLList(&req) }
	case opSASLStart, opSASLStep:
		req, payload := req, payload
		return func() { c.handleSASL(&req, payload) }
	case opQuit, opQuitQ:
		c.Quit = true
	case opVersion:
		req.text = protocolVersion
	}
	if !req.quiet {
		c.addPacketReply(req)
	}
	return nil
}

// addPacketReply adds a request whose reply needs no operation.
func (c *conn) addPacketReply(req request) {
	req.firstOp = len(c.Batch.Ops)
	c.requests = append(c.requests, req)
}

// rejectPacket replies with an error, and skips the request's body as it arrives.
func (c *conn) rejectPacket(req request, status status, body int) {
	req.status = status
	c.Consume(headerLen)
	c.Skip = body
	c.addPacketReply(req)
}

// rejectMalformedPacket replies to a request with invalid lengths and closes the connection,
// because the next request cannot be located.
func (c *conn) rejectMalformedPacket(req request, status status) {
	req.status = status
	c.addPacketReply(req)
	c.Quit = true
}
