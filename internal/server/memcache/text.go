package memcache

import (
	"math"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// The error replies have memcached's wording.
const (
	badFormat = "CLIENT_ERROR bad command line format"
	badChunk  = "CLIENT_ERROR bad data chunk"
	badExpiry = "CLIENT_ERROR invalid exptime argument"
	badDelta  = "CLIENT_ERROR invalid numeric delta argument"
	badDelete = "CLIENT_ERROR bad command line format.  Usage: delete <key> [noreply]"
)

// parseCommand parses a text or meta command whose line is complete. lineLen includes the line
// terminator. If the command's data block is incomplete, it consumes nothing and returns false. The
// caller runs deferred, if not nil, after the earlier requests have their replies.
func (c *conn) parseCommand(line []byte, lineLen int) (deferred func(), complete bool) {
	name, rest := nextToken(line)
	if c.login != loginDone {
		if deferred, outcome := c.parseTextLogin(name, rest, lineLen); outcome != notLogin {
			return deferred, outcome == loginHandled
		}
	}
	switch string(name) {
	case "get":
		c.parseGet(formatValues, rest, lineLen, false, 0)
		return nil, true
	case "gets":
		c.parseGet(formatValuesCAS, rest, lineLen, false, 0)
		return nil, true
	case "gat", "gats":
		c.parseGetAndTouch(string(name) == "gats", rest, lineLen)
		return nil, true
	case "set":
		return nil, c.parseStorage(kv.Set, false, rest, lineLen)
	case "add":
		return nil, c.parseStorage(kv.Add, false, rest, lineLen)
	case "replace":
		return nil, c.parseStorage(kv.Replace, false, rest, lineLen)
	case "append":
		return nil, c.parseStorage(kv.Append, false, rest, lineLen)
	case "prepend":
		return nil, c.parseStorage(kv.Prepend, false, rest, lineLen)
	case "cas":
		return nil, c.parseStorage(kv.Set, true, rest, lineLen)
	case "ms":
		return nil, c.parseMetaSet(rest, lineLen)
	case "list":
		return c.parseList(rest, lineLen)
	}
	c.Consume(lineLen)
	switch string(name) {
	case "incr":
		c.parseArithmetic(kv.Increment, rest)
	case "decr":
		c.parseArithmetic(kv.Decrement, rest)
	case "delete":
		c.parseDelete(rest)
	case "touch":
		c.parseTouch(rest)
	case "mg":
		c.parseMetaGet(rest)
	case "md":
		c.parseMetaDelete(rest)
	case "ma":
		c.parseMetaArithmetic(rest)
	case "me":
		c.parseMetaDebug(rest)
	case "mn":
		c.addLineReply("MN")
	case "version":
		c.addLineReply("VERSION " + protocolVersion)
	case "verbosity":
		c.parseVerbosity(rest)
	case "quit":
		c.Quit = true
	case "flush_all":
		return c.parseFlushAll(rest), true
	case "stats":
		section := string(rest)
		return func() { c.handleStats(section) }, true
	case "lru_crawler":
		return c.parseLRUCrawler(rest), true
	case "extensions":
		return c.parseExtensions(rest), true
	case "routes":
		return c.parseRoutes(rest), true
	case "config":
		return c.parseConfig(rest), true
	case "shutdown":
		c.addLineReply("ERROR: shutdown not enabled")
	default:
		otherProtocol := detectProtocolByLine(name, rest)
		switch {
		case otherProtocol != "":
			c.rejectProtocol(otherProtocol)
		case resemblesStorageCommand(line):
			c.rejectAndClose("ERROR")
		default:
			c.addLineReply("ERROR")
		}
	}
	return nil, true
}

// addOp adds an operation to the last request. It is a get until the caller sets its Kind.
func (c *conn) addOp(key []byte) *kv.Op {
	op := c.Batch.Add()
	op.Key = key
	c.requests[len(c.requests)-1].numOps++
	return op
}

// addRequest starts a request. The caller adds its operations with addOp.
func (c *conn) addRequest(f format, quiet bool) *request {
	c.requests = append(c.requests, request{})
	req := &c.requests[len(c.requests)-1]
	req.format = f
	req.quiet = quiet
	req.firstOp = len(c.Batch.Ops)
	return req
}

func isNoreply(token []byte) bool { return string(token) == "noreply" }

// parseStorage parses set, add, replace, append, prepend and cas, whose arguments are
// "KEY FLAGS EXPTIME LENGTH [CAS_UNIQUE] [noreply]". It returns false if the data block is incomplete.
func (c *conn) parseStorage(kind kv.Kind, cas bool, rest []byte, lineLen int) bool {
	f, n := splitFields(rest)
	want := 4
	if cas {
		want = 5
	}
	if n != want && n != want+1 {
		c.rejectAndClose("ERROR")
		return true
	}
	quiet := isNoreply(f[n-1])
	unlessQuiet := func(text string) string {
		if quiet {
			return ""
		}
		return text
	}
	flags, flagsOK := parseUint(f[1])
	seconds, expiryOK := parseInt(f[2])
	length, lengthOK := parseUint(f[3])
	unique, uniqueOK := uint64(0), true
	if cas {
		unique, uniqueOK = parseUint(f[4])
	}
	mayBeShifted := n > want && !quiet && containsNumber(f[want]) // By a space in the key
	if !lengthOK || length > maxDeclaredLen || mayBeShifted {     // The data block cannot be skipped; see framing.go
		c.rejectAndClose(unlessQuiet(badFormat))
		return true
	}
	hasValidNumbers := flagsOK && expiryOK && uniqueOK && flags <= math.MaxUint32
	if len(f[0]) > c.s.cfg.MaxKeyLen || !hasValidNumbers {
		c.rejectValue(lineLen, int(length), unlessQuiet(badFormat))
		return true
	}
	if length > uint64(c.s.cfg.MaxValueLen) {
		c.Counts[frontend.StoreTooLarge]++
		c.rejectValue(lineLen, int(length), "")
		// Unlike rejectValue, this adds a request even with noreply. removeOldValue adds its delete to that request.
		c.addLineReply(unlessQuiet(tooLarge))
		if kind == kv.Set && !cas {
			// In a cache namespace, readers then miss instead of getting an outdated value. Other keys are kept.
			c.removeOldValue(f[0])
		}
		return true
	}
	value, terminated, complete := c.peekDataBlock(lineLen, int(length), unlessQuiet(noMemory))
	if !complete {
		return false
	}
	c.Consume(lineLen + int(length) + 2)
	if !terminated {
		c.rejectAndClose(unlessQuiet(badChunk))
		return true
	}
	c.addRequest(formatStored, quiet)
	op := c.addOp(f[0])
	op.Kind = kind
	op.Value = value
	op.Flags = uint32(flags)
	op.Expiry = c.expiryTime(seconds)
	op.Compare, op.CAS = cas, unique
	return true
}

// maxDeclaredLen is the largest value length that memcached can parse.
const maxDeclaredLen = 1<<31 - 3

// parseArithmetic parses the arguments of incr and decr: "KEY DELTA [noreply]".
func (c *conn) parseArithmetic(kind kv.Kind, rest []byte) {
	f, n := splitFields(rest)
	if n != 2 && n != 3 {
		c.addLineReply("ERROR")
		return
	}
	quiet := isNoreply(f[n-1])
	delta, ok := parseUint(f[1])
	switch {
	case len(f[0]) > c.s.cfg.MaxKeyLen:
		c.replyUnlessQuiet(quiet, badFormat)
	case !ok:
		c.replyUnlessQuiet(quiet, badDelta)
	default:
		c.addRequest(formatNumber, quiet)
		op := c.addOp(f[0])
		op.Kind, op.Delta = kind, delta
	}
}

func (c *conn) replyUnlessQuiet(quiet bool, text string) {
	if !quiet {
		c.addLineReply(text)
	}
}

// parseDelete parses "KEY [0] [noreply]".
func (c *conn) parseDelete(rest []byte) {
	f, n := splitFields(rest)
	if n < 1 || n > 3 {
		c.addLineReply("ERROR")
		return
	}
	// The first token is the key, even if it is "noreply".
	quiet := n > 1 && isNoreply(f[n-1])
	numArgs := 1             // The key
	if string(f[1]) == "0" { // memcached accepts a time of 0 from old clients
		numArgs++
	}
	if quiet {
		numArgs++
	}
	if n != numArgs {
		c.replyUnlessQuiet(quiet, badDelete)
		return
	}
	if len(f[0]) > c.s.cfg.MaxKeyLen {
		c.replyUnlessQuiet(quiet, badFormat)
		return
	}
	c.addRequest(formatDeleted, quiet)
	c.addOp(f[0]).Kind = kv.Delete
}

// parseTouch parses "KEY EXPTIME [noreply]".
func (c *conn) parseTouch(rest []byte) {
	f, n := splitFields(rest)
	if n != 2 && n != 3 {
		c.addLineReply("ERROR")
		return
	}
	quiet := isNoreply(f[n-1])
	seconds, ok := parseInt(f[1])
	switch {
	case len(f[0]) > c.s.cfg.MaxKeyLen:
		c.replyUnlessQuiet(quiet, badFormat)
	case !ok:
		c.replyUnlessQuiet(quiet, badExpiry)
	default:
		c.addRequest(formatTouched, quiet)
		op := c.addOp(f[0])
		op.Kind, op.Expiry = kv.Touch, c.expiryTime(seconds)
	}
}

// parseVerbosity accepts and ignores the verbosity command. The log has its own level.
func (c *conn) parseVerbosity(rest []byte) {
	f, n := splitFields(rest)
	if n == 0 || n > 2 {
		c.addLineReply("ERROR")
		return
	}
	quiet := isNoreply(f[n-1])
	if _, ok := parseUint(f[0]); !ok && (!quiet || n > 1) { // "verbosity noreply" needs no level
		c.replyUnlessQuiet(quiet, badFormat)
		return
	}
	c.replyUnlessQuiet(quiet, "OK")
}
