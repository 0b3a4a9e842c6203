package memcache

import (
	"encoding/base64"
	"math"

	"unkai"
	"unkai/internal/server/frontend"
)

const (
	maxMetaFlags = 17
	maxOpaque    = 32

	badFlag      = "CLIENT_ERROR invalid flag"
	badMetaFlags = "CLIENT_ERROR invalid or duplicate flag"
	badMetaToken = "CLIENT_ERROR bad token in command line format"
	badMetaKey   = "CLIENT_ERROR error decoding key"
	badOpaque    = "CLIENT_ERROR opaque token too long"
	tooManyFlags = "CLIENT_ERROR options flags are too long"
)

// metaFlags holds the flags of a meta command that affect the operation. appendMetaFlags parses the
// flags again for those that select fields of the reply.
type metaFlags struct {
	value, quiet, noBump, base64, invalidate, drop bool
	size                                           bool
	siblings                                       bool
	mode                                           byte
	hasMode, hasCAS, hasExpiry, vivify             bool
	lastVivify, lastRecache                        bool // Whether N or R came after T
	cas, newCAS, delta, initial, clientFlags       uint64
	expiry, vivifyExpiry, recache                  int64
	unlessDeleted                                  bool
	hasReadExpiry                                  bool
	readExpiry                                     int64
}

// parseMetaFlags parses the flags of a meta command. errText is the reply to invalid flags.
func (c *conn) parseMetaFlags(flags []byte) (f metaFlags, errText string) {
	f.delta = 1
	var seen [4]uint32
	now := c.s.cfg.Now()
	if len(flags) > 2*maxMetaFlags && splitFields(flags, &[maxFields][]byte{}) > maxMetaFlags {
		return f, tooManyFlags
	}
	for {
		var token []byte
		token, flags = nextToken(flags)
		if len(token) == 0 {
			return f, ""
		}
		b, arg := token[0], token[1:]
		if b >= 127 {
			return f, badFlag
		}
		if seen[b/32]&(1<<(b%32)) != 0 {
			return f, "CLIENT_ERROR duplicate flag"
		}
		seen[b/32] |= 1 << (b % 32)
		ok := true
		switch b {
		case 'O':
			if len(token) > maxOpaque {
				return f, badOpaque
			}
		case 'k', 't', 'c', 'f', 'l', 'h', 'P', 'L':
		case 's':
			f.size = true
		case 'v':
			f.value = true
		case 'q':
			f.quiet = true
		case 'u':
			f.noBump = true
		case 'b':
			f.base64 = true
		case 'I':
			f.invalidate = true
		case 'x':
			f.drop = true
		case 'V':
			f.siblings = true
		case 'N':
			f.vivify = true
			f.lastVivify = true
			f.vivifyExpiry, ok = c.parseExpiry(arg, now)
		case 'T':
			f.hasExpiry = true
			f.lastVivify = false
			f.lastRecache = false
			f.expiry, ok = c.parseExpiry(arg, now)
		case 'R':
			f.lastRecache = true
			f.recache, ok = c.parseExpiry(arg, now)
		case 'U':
			if !c.extended {
				return f, badFlag
			}
			f.unlessDeleted = true
		case 'X':
			if !c.extended {
				return f, badFlag
			}
			f.hasReadExpiry = true
			f.readExpiry, ok = c.parseExpiry(arg, now)
		case 'C':
			f.hasCAS = true
			f.cas, ok = parseUint(arg)
		case 'E':
			f.newCAS, ok = parseUint(arg)
		case 'F':
			f.clientFlags, ok = parseUint(arg)
			if !ok || f.clientFlags > math.MaxUint32 {
				return f, badFormat
			}
		case 'D':
			f.delta, ok = parseUint(arg)
			if !ok {
				return f, "CLIENT_ERROR invalid numeric delta value"
			}
		case 'J':
			f.initial, ok = parseUint(arg)
			if !ok {
				return f, "CLIENT_ERROR invalid numeric initial value"
			}
		case 'M':
			if len(arg) != 1 {
				return f, "CLIENT_ERROR incorrect length for M token"
			}
			f.mode, f.hasMode = arg[0], true
		default:
			return f, badFlag
		}
		if !ok {
			return f, badMetaToken
		}
	}
}

// createdExpiry returns the expiration time for an item that the command creates: that of the N
// flag, unless a T flag follows it.
func (f *metaFlags) createdExpiry() int64 {
	if f.hasExpiry && !f.lastVivify {
		return f.expiry
	}
	return f.vivifyExpiry
}

// isKeyTooLong reports whether a key token exceeds the limit. A base64 token may be longer, so that
// meta commands can address every key that the binary protocol can store.
func (c *conn) isKeyTooLong(token, flags []byte) bool {
	limit := c.s.cfg.MaxKeyLen
	return len(token) > limit && (!hasFlag(flags, 'b') || len(token) > base64.StdEncoding.EncodedLen(limit))
}

// decodeMetaKey returns the key of a meta command, or nil and an error reply.
func (c *conn) decodeMetaKey(token []byte, f *metaFlags) ([]byte, string) {
	if !f.base64 {
		return token, ""
	}
	start := len(c.scratch)
	var err error
	c.scratch, err = appendBase64(c.scratch, token)
	if err != nil || len(c.scratch) == start || len(c.scratch)-start > c.s.cfg.MaxKeyLen {
		c.scratch = c.scratch[:start]
		return nil, badMetaKey
	}
	return c.scratch[start:len(c.scratch):len(c.scratch)], ""
}

// parseMetaCommon parses the key and flags of a meta command and adds its operation to the batch.
// On invalid input it adds an error reply and returns nil. If flagsErrText is set, it replaces most
// of the specific error replies.
func (c *conn) parseMetaCommon(fm format, rest []byte, flagsErrText string) (*unkai.Op, metaFlags) {
	token, flags := nextToken(rest)
	if len(token) == 0 {
		c.addLineReply("ERROR")
		return nil, metaFlags{}
	}
	if c.isKeyTooLong(token, flags) {
		c.addLineReply(badFormat)
		return nil, metaFlags{}
	}
	f, errText := c.parseMetaFlags(flags)
	if f.siblings && errText == "" && (!c.extended || fm != formatMetaGet) {
		errText = badFlag
	}
	var key []byte
	if errText == "" {
		key, errText = c.decodeMetaKey(token, &f)
	}
	if errText != "" {
		if flagsErrText != "" && errText != badOpaque && errText != tooManyFlags {
			errText = flagsErrText
		}
		c.addLineReply(errText)
		return nil, f
	}
	c.addMetaRequest(fm, token, flags, &f)
	return c.addOp(key), f
}

// addMetaRequest starts a request, and keeps the parts of its line that the reply needs.
func (c *conn) addMetaRequest(fm format, keyToken, flags []byte, f *metaFlags) {
	req := c.addRequest(fm, f.quiet)
	req.flags = flags
	req.key = keyToken
	req.base64 = f.base64
}

func (c *conn) parseMetaGet(rest []byte) {
	op, f := c.parseMetaCommon(formatMetaGet, rest, "")
	if op == nil {
		return
	}
	op.Meta = true
	op.NoValue = !f.value
	op.NoSize = op.NoValue && !f.size
	op.NoBump = f.noBump
	op.NewCAS = f.newCAS
	op.Recache, op.RecacheLast = f.recache, f.lastRecache
	op.Retouch, op.Expiry = f.hasExpiry, f.expiry
	op.Compare, op.CAS = f.hasCAS, f.cas
	op.Vivify, op.VivifyExpiry = f.vivify, f.createdExpiry()
	if c.extended {
		c.extendMetaGet(op, &f)
	}
}

func (c *conn) parseMetaDelete(rest []byte) {
	op, f := c.parseMetaCommon(formatMetaDelete, rest, badMetaFlags)
	if op == nil {
		return
	}
	op.Kind = unkai.Delete
	op.NewCAS = f.newCAS
	op.Invalidate = f.invalidate
	op.DropValue = f.drop
	op.Compare, op.CAS = f.hasCAS, f.cas
	op.Retouch, op.Expiry = f.hasExpiry, f.expiry
}

func (c *conn) parseMetaArithmetic(rest []byte) {
	op, f := c.parseMetaCommon(formatMetaNumber, rest, badMetaFlags)
	if op == nil {
		return
	}
	op.Kind = unkai.Increment
	switch {
	case !f.hasMode, f.mode == 'I', f.mode == 'i', f.mode == '+':
	case f.mode == 'D', f.mode == 'd', f.mode == '-':
		op.Kind = unkai.Decrement
	default:
		c.rejectLastRequest("CLIENT_ERROR invalid mode for ma M token")
		return
	}
	op.Delta = f.delta
	op.Initial = f.initial
	op.NewCAS = f.newCAS
	op.Compare, op.CAS = f.hasCAS, f.cas
	op.Retouch, op.Expiry = f.hasExpiry, f.expiry
	op.Vivify, op.VivifyExpiry = f.vivify, f.createdExpiry()
}

func (c *conn) rejectLastRequest(text string) {
	c.requests = c.requests[:len(c.requests)-1]
	c.Batch.Ops = c.Batch.Ops[:len(c.Batch.Ops)-1]
	c.addLineReply(text)
}

func (c *conn) parseMetaDebug(rest []byte) {
	key, rest := nextToken(rest)
	// Like memcached, honor the b flag and ignore all others.
	name, errText := key, ""
	if len(key) > 0 && !c.isKeyTooLong(key, rest) {
		key, errText = c.decodeMetaKey(key, &metaFlags{base64: hasFlag(rest, 'b')})
	}
	if errText != "" || len(key) == 0 || len(key) > c.s.cfg.MaxKeyLen {
		c.addLineReply(badFormat)
		return
	}
	c.addRequest(formatMetaDebug, false).key = name
	op := c.addOp(key)
	op.NoValue, op.NoBump = true, true
}

// parseMetaSet parses ms and its data block. It returns false if the block is incomplete.
func (c *conn) parseMetaSet(rest []byte, lineLen int) bool {
	token, rest := nextToken(rest)
	size, flags := nextToken(rest)
	if len(token) == 0 {
		c.rejectAndClose("ERROR")
		return true
	}
	length, ok := parseUint(size)
	if !ok || length > maxDeclaredLen {
		c.rejectAndClose(badFormat)
		return true
	}
	f, errText := c.parseMetaFlags(flags)
	if c.isKeyTooLong(token, flags) {
		errText = badFormat
	}
	if errText != "" && containsNumber(flags) {
		c.rejectAndClose(errText)
		return true
	}
	scratchLen := len(c.scratch)
	var key []byte
	if errText == "" {
		key, errText = c.decodeMetaKey(token, &f)
	}
	kind, isValidMode := metaSetKind(&f)
	if errText == "" && !isValidMode {
		errText = "CLIENT_ERROR invalid mode for ms M token"
	}
	if errText != "" {
		c.rejectValue(lineLen, int(length), errText)
		return true
	}
	if length > uint64(c.maxMetaSetLen(&f)) {
		c.Counts[frontend.StoreTooLarge]++
		c.rejectValue(lineLen, int(length), tooLarge)
		if kind == unkai.Set && !f.hasCAS {
			c.removeOldValue(key)
		}
		return true
	}
	noMemoryText := noMemory
	if f.quiet {
		noMemoryText = ""
	}
	value, terminated, complete := c.peekDataBlock(lineLen, int(length), noMemoryText)
	if !complete {
		c.scratch = c.scratch[:scratchLen] // The next attempt decodes the key again
		return false
	}
	c.Consume(lineLen + int(length) + 2)
	if !terminated {
		c.rejectAndClose(badChunk)
		return true
	}
	var items []unkai.Item
	if f.siblings {
		items, errText = c.parseSiblings(value)
		if errText != "" {
			c.addLineReply(errText)
			return true
		}
	}
	c.addMetaRequest(formatMetaSet, token, flags, &f)
	op := c.addOp(key)
	op.Kind = kind
	op.Value = value
	f.applyToSet(op)
	if len(items) > 0 {
		setSiblings(op, items)
	}
	return true
}

// maxMetaSetLen returns the maximum length of the data block of ms.
func (c *conn) maxMetaSetLen(f *metaFlags) int {
	if f.siblings {
		return max(c.s.cfg.MaxValueLen, maxSiblingsBlockLen)
	}
	return c.s.cfg.MaxValueLen
}

// applyToSet copies the flags of ms to its operation, whose Kind must be set.
func (f *metaFlags) applyToSet(op *unkai.Op) {
	op.Flags = uint32(f.clientFlags)
	op.Expiry = f.expiry
	op.Compare = f.hasCAS && op.Kind != unkai.Add
	op.CAS = f.cas
	op.NewCAS = f.newCAS
	op.Invalidate = f.invalidate
	op.DetectTouch = f.hasReadExpiry && f.hasCAS && op.Kind == unkai.Set
	op.UnlessDeleted = f.unlessDeleted
	op.ReadExpiry = f.readExpiry
	op.Vivify, op.VivifyExpiry = f.vivify, f.vivifyExpiry
}

func metaSetKind(f *metaFlags) (unkai.Kind, bool) {
	if !f.hasMode {
		return unkai.Set, true
	}
	switch f.mode {
	case 'S', 's':
		return unkai.Set, true
	case 'E', 'e':
		return unkai.Add, true
	case 'R', 'r':
		return unkai.Replace, true
	case 'A', 'a':
		return unkai.Append, true
	case 'P', 'p':
		return unkai.Prepend, true
	}
	return 0, false
}
