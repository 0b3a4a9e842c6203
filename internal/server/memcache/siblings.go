package memcache

import (
	"bytes"
	"math"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
)

// Siblings are the conflicting versions of an always-writable key.
// A restore uses ms with the V flag to write a key that has siblings. For each value, the data
// block has a line "LENGTH FLAGS EXPIRY" followed by the value. Client-supplied index terms precede
// the value, and their length is a fourth token on the line. LENGTH includes them. The line of a stale value
// ends with X.
const (
	maxSiblingsBlockLen = kv.MaxValueLen // Bytes, including the header lines
	badSiblings         = "CLIENT_ERROR bad values: each has a line before it, LENGTH FLAGS EXPIRY TERMS"
)

// parseSiblings parses the data block of ms with the V flag into items with raw values. If the block is invalid,
// errText is the error reply.
func (c *conn) parseSiblings(block []byte) (items []kv.Item, errText string) {
	base := c.s.TTLBase()
	for len(block) > 0 {
		line, rest, _ := bytes.Cut(block, []byte("\r\n"))
		line, isStale := bytes.CutSuffix(line, []byte(" X"))
		f, n := splitFields(line)
		if n < 3 || n > 4 || len(items) > kv.MaxBeside {
			return nil, badSiblings
		}
		length, lengthOK := parseUint(f[0])
		flags, flagsOK := parseUint(f[1])
		expiry, expiryOK := c.parseExpiry(f[2], base)
		termsLen := uint64(0)
		if n == 4 {
			var ok bool
			termsLen, ok = parseUint(f[3])
			if !ok || termsLen > length {
				return nil, badSiblings
			}
		}
		isValidLine := lengthOK && flagsOK && expiryOK && flags <= math.MaxUint32
		if !isValidLine || !startsWithValue(rest, length) {
			return nil, badSiblings
		}
		if length-termsLen > uint64(c.s.cfg.MaxValueLen) {
			return nil, tooLarge
		}
		value := rest[termsLen:length:length]
		if termsLen > 0 || terms.HasMagicPrefix(value) { // Such a value would be mistaken for one with terms
			text, err := terms.ParseExplicit([]string{string(rest[:termsLen])})
			if err != nil {
				return nil, "CLIENT_ERROR bad terms: " + oneLine(err.Error())
			}
			value = append(terms.AppendExplicit(nil, text), value...)
		}
		items = append(items, kv.Item{Value: value, Flags: uint32(flags), Expiry: expiry, Stale: isStale})
		block = rest[length+2:]
	}
	if len(items) == 0 {
		return nil, badSiblings
	}
	return items, ""
}

// startsWithValue reports whether data starts with a value of the given length and CRLF.
func startsWithValue(data []byte, length uint64) bool {
	if length > maxSiblingsBlockLen || length+2 > uint64(len(data)) {
		return false
	}
	return string(data[length:length+2]) == "\r\n"
}

// setSiblings makes op store the items from parseSiblings. op.Kind must be set.
// op.Beside holds the siblings after the first. op.Kept marks the value as raw: it includes its index terms.
// op.Restored marks a counter's value as a total from a backup, to which later increments on other nodes are added.
func setSiblings(op *kv.Op, items []kv.Item) {
	op.Value = items[0].Value
	op.Flags = items[0].Flags
	op.Expiry = items[0].Expiry
	op.Stale = items[0].Stale
	op.Beside = items[1:]
	if op.Kind == kv.Append || op.Kind == kv.Prepend { // The item keeps its existing index terms
		_, op.Value = terms.SplitRawValue(op.Value)
	} else {
		op.Kept, op.Restored = true, true
	}
}
