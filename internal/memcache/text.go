package memcache

import (
	"errors"
	"math"

	"unkai"
	"unkai/internal/core/access"
)

const (
	badFormat = "CLIENT_ERROR bad command line format"
	badChunk  = "CLIENT_ERROR bad data chunk"
	badExpiry = "CLIENT_ERROR invalid exptime argument"
	badDelta  = "CLIENT_ERROR invalid numeric delta argument"
	badDelete = "CLIENT_ERROR bad command line format.  Usage: delete <key> [noreply]"
)

// command parses one request, whose line of lineLen bytes (its end included) is
// there. It reports false, and has done nothing, when the data block that
// belongs to it is not.
func (c *conn) command(line []byte, lineLen int) (special func(), complete bool) {
	name, rest := nextToken(line)
	if c.door != doorOpen {
		if special, complete, mine := c.introduce(name, rest, lineLen); mine {
			return special, complete
		}
	}
	switch string(name) {
	case "get":
		c.keys(values, rest, lineLen, false, 0)
		return nil, true
	case "gets":
		c.keys(valuesWithCAS, rest, lineLen, false, 0)
		return nil, true
	case "gat", "gats":
		c.getAndTouch(string(name) == "gats", rest, lineLen)
		return nil, true
	case "set":
		return nil, c.update(unkai.Set, false, rest, lineLen)
	case "add":
		return nil, c.update(unkai.Add, false, rest, lineLen)
	case "replace":
		return nil, c.update(unkai.Replace, false, rest, lineLen)
	case "append":
		return nil, c.update(unkai.Append, false, rest, lineLen)
	case "prepend":
		return nil, c.update(unkai.Prepend, false, rest, lineLen)
	case "cas":
		return nil, c.update(unkai.Set, true, rest, lineLen)
	case "ms":
		return nil, c.metaSet(rest, lineLen)
	}
	c.r += lineLen
	switch string(name) {
	case "incr":
		c.arithmetic(unkai.Increment, rest)
	case "decr":
		c.arithmetic(unkai.Decrement, rest)
	case "delete":
		c.remove(rest)
	case "touch":
		c.touch(rest)
	case "mg":
		c.metaGet(rest)
	case "md":
		c.metaDelete(rest)
	case "ma":
		c.metaArithmetic(rest)
	case "me":
		c.metaDebug(rest)
	case "mn":
		c.say("MN")
	case "version":
		c.say("VERSION " + c.s.textVersion())
	case "verbosity":
		c.verbosity(rest)
	case "quit":
		c.quit = true
	case "flush_all":
		return c.flushAll(rest), true
	case "stats":
		section := string(rest)
		return func() { c.stats(section) }, true
	case "lru_crawler":
		return c.crawl(rest), true
	case "shutdown":
		c.say("ERROR: shutdown not enabled")
	default:
		if protocol := foreignLine(name, rest); protocol != "" {
			c.hangUp(protocol)
		} else {
			c.say("ERROR")
		}
	}
	return nil, true
}

// add puts an operation of the present request into the batch.
func (c *conn) add(key []byte) *unkai.Op {
	op := c.batch.Add()
	op.Key = key
	c.requests[len(c.requests)-1].ops++
	return op
}

// begin starts a request whose operations follow.
func (c *conn) begin(f format, quiet bool) *request {
	c.requests = append(c.requests, request{})
	q := &c.requests[len(c.requests)-1]
	q.format, q.quiet, q.first = f, quiet, len(c.batch.Ops)
	return q
}

func isNoreply(token []byte) bool { return string(token) == "noreply" }

// update parses the commands that store a value.
func (c *conn) update(kind unkai.Kind, cas bool, rest []byte, lineLen int) bool {
	var f [maxFields][]byte
	n := fields(rest, &f)
	want := 4
	if cas {
		want = 5
	}
	if n != want && n != want+1 {
		c.r += lineLen
		c.say("ERROR")
		return true
	}
	quiet := isNoreply(f[n-1])
	complain := func(text string) string {
		if quiet {
			return ""
		}
		return text
	}
	flags, ok1 := parseUint(f[1])
	seconds, ok2 := parseInt(f[2])
	length, ok3 := parseUint(f[3])
	unique, ok4 := uint64(0), true
	if cas {
		unique, ok4 = parseUint(f[4])
	}
	if !ok3 || length > maxDeclared {
		c.r += lineLen
		c.say(complain(badFormat))
		return true
	}
	if len(f[0]) > c.s.cfg.MaxKeyLen || !ok1 || !ok2 || !ok4 || flags > math.MaxUint32 {
		c.refuseValue(lineLen, int(length), complain(badFormat))
		return true
	}
	if length > uint64(c.s.cfg.MaxValueLen) {
		c.count[storeTooLarge]++
		c.refuseValue(lineLen, int(length), complain(tooLarge))
		return true
	}
	value, ended, ok := c.body(lineLen, int(length), complain(noMemory))
	if !ok {
		return false
	}
	c.r += lineLen + int(length) + 2
	if !ended {
		c.say(complain(badChunk))
		return true
	}
	c.begin(stored, quiet)
	op := c.add(f[0])
	op.Kind, op.Value, op.Flags, op.Expiry = kind, value, uint32(flags), c.expiry(seconds)
	op.Compare, op.CAS = cas, unique
	return true
}

// maxDeclared is the largest length of a value that memcached can read.
const maxDeclared = 1<<31 - 3

func (c *conn) arithmetic(kind unkai.Kind, rest []byte) {
	var f [maxFields][]byte
	n := fields(rest, &f)
	if n != 2 && n != 3 {
		c.say("ERROR")
		return
	}
	quiet := isNoreply(f[n-1])
	delta, ok := parseUint(f[1])
	switch {
	case len(f[0]) > c.s.cfg.MaxKeyLen:
		c.complain(quiet, badFormat)
	case !ok:
		c.complain(quiet, badDelta)
	default:
		c.begin(number, quiet)
		op := c.add(f[0])
		op.Kind, op.Delta = kind, delta
	}
}

// complain says what is wrong, unless the client wants no replies.
func (c *conn) complain(quiet bool, text string) {
	if !quiet {
		c.say(text)
	}
}

func (c *conn) remove(rest []byte) {
	var f [maxFields][]byte
	n := fields(rest, &f)
	if n < 1 || n > 3 {
		c.say("ERROR")
		return
	}
	quiet := isNoreply(f[n-1])
	if n > 1 {
		zero := string(f[1]) == "0"
		if n == 2 && !zero && !quiet || n == 3 && (!zero || !quiet) {
			c.complain(quiet, badDelete)
			return
		}
	}
	if len(f[0]) > c.s.cfg.MaxKeyLen {
		c.complain(quiet, badFormat)
		return
	}
	c.begin(deleted, quiet)
	c.add(f[0]).Kind = unkai.Delete
}

func (c *conn) touch(rest []byte) {
	var f [maxFields][]byte
	n := fields(rest, &f)
	if n != 2 && n != 3 {
		c.say("ERROR")
		return
	}
	quiet := isNoreply(f[n-1])
	seconds, ok := parseInt(f[1])
	switch {
	case len(f[0]) > c.s.cfg.MaxKeyLen:
		c.complain(quiet, badFormat)
	case !ok:
		c.complain(quiet, badExpiry)
	default:
		c.begin(touched, quiet)
		op := c.add(f[0])
		op.Kind, op.Expiry = unkai.Touch, c.expiry(seconds)
	}
}

// verbosity is taken and does nothing: logs have a level of their own.
func (c *conn) verbosity(rest []byte) {
	var f [maxFields][]byte
	n := fields(rest, &f)
	if n == 0 || n > 2 {
		c.say("ERROR")
		return
	}
	quiet := isNoreply(f[n-1])
	if _, ok := parseUint(f[0]); !ok && (!quiet || n > 1) {
		c.complain(quiet, badFormat)
		return
	}
	c.complain(quiet, "OK")
}

func (c *conn) flushAll(rest []byte) func() {
	var f [maxFields][]byte
	n := fields(rest, &f)
	if n > 2 {
		c.say("ERROR")
		return nil
	}
	quiet := n > 0 && isNoreply(f[n-1])
	var at int64 // immediately, whatever the clock of the node that flushes says
	if n == 2 || n == 1 && !quiet {
		seconds, ok := parseInt(f[0])
		if !ok {
			c.complain(quiet, badExpiry)
			return nil
		}
		if seconds > 0 {
			at = c.expiry(seconds)
		}
	}
	return func() { c.flushItems(&request{quiet: quiet, text: "OK"}, at) }
}

// flushItems makes everything absent at a moment, and answers the request that asks for it.
func (c *conn) flushItems(q *request, at int64) {
	c.count[cmdFlush]++
	if c.grant != nil && !c.grant.AllowsAllKeys(access.Write) {
		c.fail(q, nil, c.denied("write all keys"))
		return
	}
	if err := c.s.cfg.FlushAll(at); err != nil {
		res := unkai.Result{Status: unkai.InDoubt, Err: err}
		if none := (NotAppliedError{}); errors.As(err, &none) {
			res = unkai.Result{Status: unkai.Failed, Err: none.Err}
		} else {
			c.s.cfg.Log.Error("flush_all failed", "err", err,
				"hint", "run 'unkai status' to check that a majority of the managers is reachable, then repeat the command")
		}
		c.fail(q, nil, &res)
		return
	}
	if !q.quiet {
		c.endReply(q)
	}
}
