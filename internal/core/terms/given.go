package terms

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// What a client says that a value can be found by is kept before the value, so that all who keep and
// copy values need not know of it:
//
//	16  mark   2  length of the terms   terms, as they were given: user=joe, article=17   value
//
// A value that happens to begin with the mark is kept behind one, too.
var mark = [16]byte{0x1c, 0x81, 0xb7, 0xb9, 0x7f, 0x86, 0xdf, 0xa7, 0xaf, 0x46, 0x40, 0xb9, 0x87, 0x00, 0x89, 0x0b}

const headLen = len(mark) + 2

// MaxExplicitLen is how many bytes the terms have that are given with a value.
const MaxExplicitLen = 8 << 10

// HasMagicPrefix reports whether a value begins as one does that is kept behind terms.
func HasMagicPrefix(value []byte) bool {
	return len(value) >= headLen && [len(mark)]byte(value) == mark
}

// SplitRawValue parts what is kept into the terms that were given, and the value.
func SplitRawValue(kept []byte) (given, value []byte) {
	if !HasMagicPrefix(kept) {
		return nil, kept
	}
	n := int(binary.LittleEndian.Uint16(kept[len(mark):]))
	if n > len(kept)-headLen {
		return nil, kept
	}
	return kept[headLen : headLen+n], kept[headLen+n:]
}

// AppendExplicit appends what a value is kept behind.
func AppendExplicit(dst, given []byte) []byte {
	return append(binary.LittleEndian.AppendUint16(append(dst, mark[:]...), uint16(len(given))), given...)
}

// ParseExplicit checks terms such as user=joe, article=17, city="Paris, Texas", in one line or more. A
// value means what it does in JSON if it is a number, true, false or in quotes, and else it is a text.
func ParseExplicit(lines []string) (given []byte, err error) {
	given = []byte(strings.Trim(strings.Join(lines, ", "), " \t,"))
	switch {
	case len(given) > MaxExplicitLen:
		return nil, fmt.Errorf("too long (%d bytes): the limit is %d", len(given), MaxExplicitLen)
	case !utf8.Valid(given):
		return nil, errors.New(`not valid UTF-8; use a quoted JSON escape instead, such as "S\u00e3o Paulo" for São Paulo`)
	case bytes.ContainsFunc(given, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }):
		return nil, errors.New(`control characters are not allowed; use a quoted JSON escape instead, such as "\n"`)
	}
	n := 0
	for rest := given; len(rest) > 0; n++ {
		var one pair
		if one, rest, err = cutPair(rest); err != nil {
			return nil, err
		}
		if _, err = ParsePath(string(one.field)); err != nil {
			return nil, err
		}
	}
	if n > MaxTerms {
		return nil, fmt.Errorf("too many terms (%d): the limit is %d", n, MaxTerms)
	}
	return given, nil
}

// pair is a term as it was given.
type pair struct{ field, value []byte }

// cutPair takes the first of some terms, and leaves the others.
func cutPair(text []byte) (one pair, rest []byte, err error) {
	at := bytes.IndexAny(text, "=,")
	if at < 0 || text[at] == ',' {
		if at < 0 {
			at = len(text)
		}
		return one, nil, fmt.Errorf("invalid term %q: use FIELD=VALUE, and quote a value that contains a comma", text[:at])
	}
	one.field, rest = bytes.Trim(text[:at], " \t"), bytes.TrimLeft(text[at+1:], " \t")
	if len(rest) == 0 || rest[0] != '"' {
		one.value, rest, _ = bytes.Cut(rest, []byte(","))
		one.value = bytes.TrimRight(one.value, " \t")
		return one, bytes.TrimLeft(rest, " \t,"), nil
	}
	s := scanner{b: rest}
	if !s.text() {
		return one, nil, fmt.Errorf(`%s: invalid quoted value: close the quotes, and write \" for a quote and \\ for a backslash`, one.field)
	}
	one.value, rest = rest[:s.at], bytes.TrimLeft(rest[s.at:], " \t")
	if len(rest) > 0 && rest[0] != ',' {
		return one, nil, fmt.Errorf("%s: unexpected text after the closing quote; separate terms with a comma", one.field)
	}
	return one, bytes.TrimLeft(rest, " \t,"), nil
}

// given passes the scalars of a field to yield, until that is true.
func (p Path) given(terms []byte, yield func(*scalar) bool) bool {
	for len(terms) > 0 {
		one, rest, err := cutPair(terms)
		if err != nil { // nobody has checked them
			return false
		}
		if terms = rest; !p.is(one.field) {
			continue
		}
		if s, _ := written(one.value); yield(&s) {
			return true
		}
	}
	return false
}

// is reports whether a field of that name is where the path leads.
func (p Path) is(field []byte) bool {
	if len(p) == 0 {
		return string(field) == RootField
	}
	for i, key := range p {
		if i > 0 {
			if len(field) == 0 || field[0] != '.' {
				return false
			}
			field = field[1:]
		}
		if len(field) < len(key) || string(field[:len(key)]) != key {
			return false
		}
		field = field[len(key):]
	}
	return len(field) == 0
}

// written is what a value stands for that somebody has written without thinking of JSON.
func written(b []byte) (s scalar, isJSON bool) {
	if j := (scanner{b: b, most: 1}); j.find(nil) && j.n == 1 && j.room[0] == (span{0, len(b)}) {
		return read(b, nil), true
	}
	return scalar{kind: isText, text: b}, false
}
