package memcache

import (
	"bytes"
	"math"

	"unkai"
	"unkai/internal/core/terms"
)

// A restore uses ms with the V flag to write a key that has siblings. For each value, the data
// block has a line "LENGTH FLAGS EXPIRY" followed by the value. Client-supplied index terms precede
// the value, and their length is a fourth token on the line.
const (
	maxSiblingsBlockLen = unkai.MaxValueLen // Bytes, including the header lines
	badSiblings         = "CLIENT_ERROR bad values: each has a line before it, LENGTH FLAGS EXPIRY"
	badTerms            = badSiblings + " TERMS" // Restore detects support for index terms by this text
)

// parseSiblings parses the data block of ms with the V flag into items with raw values (index terms
// included). If the block is invalid, errText is the error reply.
func (c *conn) parseSiblings(block []byte) (items []unkai.Item, errText string) {
	now, syntaxErr, maxTokens := c.s.cfg.Now(), badSiblings, 3
	if c.s.SupportsTerms() {
		syntaxErr, maxTokens = badTerms, 4
	}
	for len(block) > 0 {
		line, rest, _ := bytes.Cut(block, []byte("\r\n"))
		var f [maxFields][]byte
		n := splitFields(line, &f)
		if n < 3 || n > maxTokens || len(items) > unkai.MaxBeside {
			return nil, syntaxErr
		}
		length, ok1 := parseUint(f[0])
		flags, ok2 := parseUint(f[1])
		expiry, ok3 := c.parseExpiry(f[2], now)
		termsLen := uint64(0)
		if n == 4 {
			var ok bool
			if termsLen, ok = parseUint(f[3]); !ok || termsLen > length {
				return nil, syntaxErr
			}
		}
		if !ok1 || !ok2 || !ok3 || flags > math.MaxUint32 || length+2 > uint64(len(rest)) || length > maxSiblingsBlockLen || string(rest[length:length+2]) != "\r\n" {
			return nil, syntaxErr
		}
		if length-termsLen > uint64(c.s.cfg.MaxValueLen) {
			return nil, tooLarge
		}
		value := rest[termsLen:length:length]
		if termsLen > 0 || terms.HasMagicPrefix(value) {
			text, err := terms.ParseExplicit([]string{string(rest[:termsLen])})
			if err != nil {
				return nil, "CLIENT_ERROR bad terms: " + oneLine(err.Error())
			}
			value = append(terms.AppendExplicit(nil, text), value...)
		}
		items = append(items, unkai.Item{Value: value, Flags: uint32(flags), Expiry: expiry})
		block = rest[length+2:]
	}
	if len(items) == 0 {
		return nil, syntaxErr
	}
	return items, ""
}
