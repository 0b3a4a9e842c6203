package memcache

import (
	"bytes"
	"math"

	"unkai"
	"unkai/internal/core/terms"
)

// Several values at once are how a backup brings back a key that had them: ms with the flag V has,
// in its data block, for each a line with its length, flags and expiry, and the value. Terms that a
// client gave with it stand before it, and their length at the end of the line.
const (
	maxSeveral = 16 << 20 // bytes of them, with their lines
	badSeveral = "CLIENT_ERROR bad values: each has a line before it, LENGTH FLAGS EXPIRY"
	badTerms   = badSeveral + " TERMS" // by this restore sees that they are kept
)

// severalItems reads them, as they are kept; what is wrong is text for the client.
func (c *conn) severalItems(block []byte) (all []unkai.Item, wrong string) {
	now, bad, most := c.s.cfg.Now(), badSeveral, 3
	if c.s.SupportsTerms() {
		bad, most = badTerms, 4
	}
	for len(block) > 0 {
		line, rest, _ := bytes.Cut(block, []byte("\r\n"))
		var f [maxFields][]byte
		n := fields(line, &f)
		if n < 3 || n > most || len(all) > unkai.MaxBeside {
			return nil, bad
		}
		length, ok1 := parseUint(f[0])
		flags, ok2 := parseUint(f[1])
		expiry, ok3 := parseExpiry(f[2], now)
		given := uint64(0)
		if n == 4 {
			var ok bool
			if given, ok = parseUint(f[3]); !ok || given > length {
				return nil, bad
			}
		}
		if !ok1 || !ok2 || !ok3 || flags > math.MaxUint32 || length+2 > uint64(len(rest)) || length > maxSeveral || string(rest[length:length+2]) != "\r\n" {
			return nil, bad
		}
		if length-given > uint64(c.s.cfg.MaxValueLen) {
			return nil, tooLarge
		}
		value := rest[given:length:length]
		if given > 0 || terms.HasMagicPrefix(value) {
			text, err := terms.ParseExplicit([]string{string(rest[:given])})
			if err != nil {
				return nil, "CLIENT_ERROR bad terms: " + oneLine(err.Error())
			}
			value = append(terms.AppendExplicit(nil, text), value...)
		}
		all = append(all, unkai.Item{Value: value, Flags: uint32(flags), Expiry: expiry})
		block = rest[length+2:]
	}
	if len(all) == 0 {
		return nil, bad
	}
	return all, ""
}
