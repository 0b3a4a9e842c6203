package memcache

import (
	"encoding/base64"
	"math"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// A meta command (mg, ms, md, ma or me) consists of its name, a key and flags. A flag is one letter, which an
// argument may follow. This file parses the commands, and meta_reply.go appends their replies. The flags U and X
// require an extended connection, and so does V on mg.

const (
	// These limits and error texts follow memcached's.
	maxMetaFlags = 17
	maxOpaqueLen = 32

	badFlag      = "CLIENT_ERROR invalid flag"
	badMetaFlags = "CLIENT_ERROR invalid or duplicate flag"
	badMetaToken = "CLIENT_ERROR bad token in command line format"
	badMetaKey   = "CLIENT_ERROR error decoding key"
	badOpaque    = "CLIENT_ERROR opaque token too long"
	tooManyFlags = "CLIENT_ERROR options flags are too long"
)

// metaFlags holds the flags of a meta command that affect the operation. appendMetaFlags parses the
// flags again for those that select fields of the reply.
//
// The order of some flags matters. A T after N also sets the expiration time of a created item. An R after T compares
// the new expiration time, and an R before T the old one.
type metaFlags struct {
	value         bool // v: return the value
	size          bool // s: return the size
	quiet         bool // q: omit the usual reply
	noBump        bool // u: do not count this as an access
	base64        bool // b: the key is in base64
	invalidate    bool // I: mark the item as stale
	drop          bool // x: remove only the value
	siblings      bool // V: the data block holds all siblings; see siblings.go
	unlessDeleted bool // U: do not add a key that was deleted since a loss of data
	hasMode       bool // M
	hasCAS        bool // C
	hasExpiry     bool // T
	hasReadExpiry bool // X
	vivify        bool // N: create a missing item
	lastVivify    bool // N is present, and no T follows it
	lastRecache   bool // R is present, and no T follows it

	mode        byte   // M: the variant of ms or ma
	cas         uint64 // C: the CAS unique to compare
	newCAS      uint64 // E: the CAS unique to store
	delta       uint64 // D: what ma adds or subtracts
	initial     uint64 // J: the value of a counter that ma creates
	clientFlags uint64 // F: fits in 32 bits

	// These are times in Unix milliseconds.
	expiry       int64 // T: the new expiration time
	vivifyExpiry int64 // N: the expiration time of a created item
	recache      int64 // R: the client wins the right to recache an item that expires earlier
	readExpiry   int64 // X: the expiration time that the client has read
}

// parseMetaFlags parses the flags of a meta command. errText is the reply to invalid flags.
func (c *conn) parseMetaFlags(flags []byte) (f metaFlags, errText string) {
	f.delta = 1
	var seen [4]uint32 // One bit for each ASCII character
	base := c.s.TTLBase()
	if len(flags) > 2*maxMetaFlags { // Each flag needs at least two bytes, so a short line is not counted
		if _, n := splitFields(flags); n > maxMetaFlags {
			return f, tooManyFlags
		}
	}
	for {
		var token []byte
		token, flags = nextToken(flags)
		if len(token) == 0 {
			return f, ""
		}
		b, arg := token[0], token[1:]
		isExtension := b == 'U' || b == 'X'
		if b >= 127 || (isExtension && !c.extended) {
			return f, badFlag
		}
		if seen[b/32]&(1<<(b%32)) != 0 {
			return f, "CLIENT_ERROR duplicate flag"
		}
		seen[b/32] |= 1 << (b % 32)
		ok, badArg := true, badMetaToken
		switch b {
		case 'O':
			if len(token) > maxOpaqueLen {
				return f, badOpaque
			}
		case 'k', 't', 'c', 'f', 'l', 'h': // They affect only the reply
		case 'P', 'L': // Hints for proxies, which are ignored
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
			f.vivifyExpiry, ok = c.parseExpiry(arg, base)
		case 'T':
			f.hasExpiry = true
			f.lastVivify = false
			f.lastRecache = false
			f.expiry, ok = c.parseExpiry(arg, base)
		case 'R':
			f.lastRecache = true
			f.recache, ok = c.parseExpiry(arg, c.s.cfg.Now()) // A threshold for the remaining TTL
		case 'U':
			f.unlessDeleted = true
		case 'X':
			f.hasReadExpiry = true
			f.readExpiry, ok = c.parseExpiry(arg, base)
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
			badArg = "CLIENT_ERROR invalid numeric delta value"
		case 'J':
			f.initial, ok = parseUint(arg)
			badArg = "CLIENT_ERROR invalid numeric initial value"
		case 'M':
			if len(arg) != 1 {
				return f, "CLIENT_ERROR incorrect length for M token"
			}
			f.mode, f.hasMode = arg[0], true
		default:
			return f, badFlag
		}
		if !ok {
			return f, badArg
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
	start := len(c.decodedKeys)
	var err error
	c.decodedKeys, err = base64.StdEncoding.AppendDecode(c.decodedKeys, token)
	if err != nil || len(c.decodedKeys) == start || len(c.decodedKeys)-start > c.s.cfg.MaxKeyLen {
		c.decodedKeys = c.decodedKeys[:start]
		return nil, badMetaKey
	}
	return c.decodedKeys[start:len(c.decodedKeys):len(c.decodedKeys)], ""
}

// parseMetaCommon parses the key and flags of a meta command and adds its operation to the batch.
// On invalid input it adds an error reply and returns nil. If flagsErrText is set, it replaces most
// of the specific error replies.
func (c *conn) parseMetaCommon(fm format, rest []byte, flagsErrText string) (*kv.Op, metaFlags) {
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
	// Of the commands that are parsed here, only mg accepts V, and only on an extended connection.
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
	req.flagTokens = flags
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
	op.Kind = kv.Delete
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
	op.Kind = kv.Increment
	switch {
	case !f.hasMode, f.mode == 'I', f.mode == 'i', f.mode == '+':
	case f.mode == 'D', f.mode == 'd', f.mode == '-':
		op.Kind = kv.Decrement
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

// rejectLastRequest replaces the request that parseMetaCommon has just added with an error reply.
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
	c.addRequest(formatMetaDebug, false /* quiet */).key = name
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
	if errText != "" && containsNumber(flags) { // A space in the key may have shifted the real length
		c.rejectAndClose(errText)
		return true
	}
	decodedLen := len(c.decodedKeys)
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
		if kind == kv.Set && !f.hasCAS {
			// This deletes the key only in a cache namespace, where readers must not get an outdated value.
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
		c.decodedKeys = c.decodedKeys[:decodedLen] // The next attempt decodes the key again
		return false
	}
	c.Consume(lineLen + int(length) + 2)
	if !terminated {
		c.rejectAndClose(badChunk)
		return true
	}
	var items []kv.Item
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
func (f *metaFlags) applyToSet(op *kv.Op) {
	op.Flags = uint32(f.clientFlags)
	op.Expiry = f.expiry
	op.Compare = f.hasCAS && op.Kind != kv.Add
	op.CAS = f.cas
	op.NewCAS = f.newCAS
	op.Invalidate = f.invalidate
	// A touch does not change the CAS unique. X keeps a compare-and-swap from undoing one.
	op.DetectTouch = f.hasReadExpiry && f.hasCAS && op.Kind == kv.Set
	op.UnlessDeleted = f.unlessDeleted
	op.ReadExpiry = f.readExpiry
	op.Vivify, op.VivifyExpiry = f.vivify, f.vivifyExpiry
}

// metaSetKind returns the operation that the M flag of ms selects, or false if the mode is unknown.
func metaSetKind(f *metaFlags) (kv.Kind, bool) {
	if !f.hasMode {
		return kv.Set, true
	}
	switch f.mode {
	case 'S', 's':
		return kv.Set, true
	case 'E', 'e':
		return kv.Add, true
	case 'R', 'r':
		return kv.Replace, true
	case 'A', 'a':
		return kv.Append, true
	case 'P', 'p':
		return kv.Prepend, true
	}
	return 0, false
}
