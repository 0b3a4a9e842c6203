package terms

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// magicPrefix starts a raw value that has explicit terms. The terms are stored in front of the value, so storage
// and replication need not know of them:
//
//	magic prefix (16 bytes) | length of terms (2 bytes) | terms as supplied | value
//
// A value that happens to start with the magic prefix also gets this header.
var magicPrefix = [16]byte{
	0x1c, 0x81, 0xb7, 0xb9, 0x7f, 0x86, 0xdf, 0xa7, 0xaf, 0x46, 0x40, 0xb9, 0x87, 0x00, 0x89, 0x0b,
}

const headerLen = len(magicPrefix) + 2

// MaxExplicitLen is the maximum length in bytes of a value's explicit terms.
// The length must fit into the header's two bytes. ParseExplicit rejects longer terms.
const MaxExplicitLen = 8 << 10

const _ = uint64(1<<16 - 1 - MaxExplicitLen)

// HasMagicPrefix reports whether value starts like a raw value with explicit terms.
func HasMagicPrefix(value []byte) bool {
	return len(value) >= headerLen && [len(magicPrefix)]byte(value) == magicPrefix
}

// SplitRawValue splits a raw value into its explicit terms and the client's value.
func SplitRawValue(rawValue []byte) (explicit, value []byte) {
	if !HasMagicPrefix(rawValue) {
		return nil, rawValue
	}
	n := int(binary.LittleEndian.Uint16(rawValue[len(magicPrefix):]))
	if n > len(rawValue)-headerLen {
		return nil, rawValue
	}
	return rawValue[headerLen : headerLen+n], rawValue[headerLen+n:]
}

// AppendExplicit appends the header and the explicit terms that precede a value.
func AppendExplicit(dst, explicit []byte) []byte {
	dst = append(dst, magicPrefix[:]...)
	dst = binary.LittleEndian.AppendUint16(dst, uint16(len(explicit)))
	return append(dst, explicit...)
}

// ParseExplicit validates and joins lines of terms such as user=joe, article=17, city="Paris,
// Texas". A number, true, false or a quoted string has its JSON meaning. Any other value is a
// string.
func ParseExplicit(lines []string) (explicit []byte, err error) {
	explicit = []byte(strings.Trim(strings.Join(lines, ", "), " \t,"))
	switch {
	case len(explicit) > MaxExplicitLen:
		return nil, fmt.Errorf("too long (%d bytes): the limit is %d", len(explicit), MaxExplicitLen)
	case !utf8.Valid(explicit):
		return nil, errors.New(
			`not valid UTF-8; use a quoted JSON escape instead, such as "S\u00e3o Paulo" for São Paulo`)
	case bytes.ContainsFunc(explicit, func(r rune) bool { return (r < ' ' && r != '\t') || r == 0x7f }):
		return nil, errors.New(`control characters are not allowed; use a quoted JSON escape instead, such as "\n"`)
	}
	n := 0
	for rest := explicit; len(rest) > 0; n++ {
		var term explicitTerm
		if term, rest, err = cutTerm(rest); err != nil {
			return nil, err
		}
		if _, err = ParsePath(string(term.field)); err != nil {
			return nil, err
		}
	}
	if n > MaxTerms {
		return nil, fmt.Errorf("too many terms (%d): the limit is %d", n, MaxTerms)
	}
	return explicit, nil
}

// explicitTerm is one FIELD=VALUE pair as the client wrote it.
type explicitTerm struct{ field, value []byte }

// cutTerm splits the first term off a comma-separated list.
func cutTerm(text []byte) (term explicitTerm, rest []byte, err error) {
	at := bytes.IndexAny(text, "=,")
	if at < 0 || text[at] == ',' {
		if at < 0 {
			at = len(text)
		}
		return term, nil, fmt.Errorf("invalid term %q: use FIELD=VALUE, and quote a value that contains a comma",
			text[:at])
	}
	term.field = bytes.Trim(text[:at], " \t")
	rest = bytes.TrimLeft(text[at+1:], " \t")
	if len(rest) == 0 || rest[0] != '"' {
		term.value, rest, _ = bytes.Cut(rest, []byte(","))
		term.value = bytes.TrimRight(term.value, " \t")
		return term, bytes.TrimLeft(rest, " \t,"), nil
	}
	s := scanner{src: rest}
	if !s.scanString() {
		return term, nil, fmt.Errorf(`%s: invalid quoted value: close the quotes, and write \" for a quote and \\ for a backslash`,
			term.field)
	}
	term.value = rest[:s.pos]
	rest = bytes.TrimLeft(rest[s.pos:], " \t")
	if len(rest) > 0 && rest[0] != ',' {
		return term, nil, fmt.Errorf("%s: unexpected text after the closing quote; separate terms with a comma",
			term.field)
	}
	return term, bytes.TrimLeft(rest, " \t,"), nil
}

// visitExplicit calls visit for each explicit term of p's field until visit returns true, and
// reports whether it did.
func (p Path) visitExplicit(terms []byte, visit func(*scalar) bool) bool {
	if len(terms) == 0 {
		return false
	}
	field := cmp.Or(strings.Join(p, "."), RootField)
	for len(terms) > 0 {
		term, rest, err := cutTerm(terms)
		if err != nil { // the terms were never validated
			return false
		}
		terms = rest
		if string(term.field) != field {
			continue
		}
		if s, _ := parseLiteral(term.value); visit(&s) {
			return true
		}
	}
	return false
}

// parseLiteral returns the JSON meaning of b if all of b is one JSON scalar, and otherwise b as a string.
func parseLiteral(b []byte) (s scalar, isJSON bool) {
	j := scanner{src: b, maxMatches: 1}
	if j.findMatches(nil) && j.numMatches == 1 && j.inline[0] == (span{0, len(b)}) {
		return parseScalar(b, nil), true
	}
	return scalar{kind: kindString, text: b}, false
}
