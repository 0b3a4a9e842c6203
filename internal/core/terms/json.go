package terms

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"math/bits"
	"unicode/utf16"
	"unicode/utf8"
)

// This file finds the values of one field in a JSON document, without building the document in memory.
// Writes use it to extract index terms (Path.AppendTerms), and queries to check a value
// (Condition.Matches).
//
// Every replica scans each indexed write. A scanner on jsontext.Decoder takes 3 times as long for the value of
// BenchmarkAppend, and allocates. jsontext.AppendUnquote would also replace invalid UTF-8, and so change stored terms.

// MaxDepth is how deeply objects and arrays may be nested. An index cannot read a deeper value.
// The limit bounds the scanner's recursion.
const MaxDepth = 1000

// span is the byte range of a scalar in the input.
type span struct{ from, to int }

// scanner validates JSON and collects up to maxMatches scalars (booleans, numbers and strings) at the end
// of a path. Each scan method starts at the first byte of its element and advances pos past it. It
// returns false if the element is invalid.
type scanner struct {
	src        []byte
	pos        int
	maxMatches int
	numMatches int
	inline     [8]span // the first matches, stored without allocating
	overflow   []span  // the remaining matches
}

// byteOrderMark is the UTF-8 byte order mark, which some writers put before JSON.
var byteOrderMark = []byte("\ufeff")

// newScanner returns a scanner that skips a leading byte order mark.
func newScanner(json []byte, maxMatches int) scanner {
	return scanner{src: bytes.TrimPrefix(json, byteOrderMark), maxMatches: maxMatches}
}

// findMatches collects the scalars at p. It reads the whole input and returns false if any part of
// it is invalid JSON.
func (s *scanner) findMatches(p Path) bool {
	s.skipSpace()
	if !s.scanValue(p, true /* onPath */, 0 /* depth */) {
		return false
	}
	s.skipSpace()
	return s.pos == len(s.src)
}

func (s *scanner) addMatch(f span) {
	if s.numMatches == s.maxMatches {
		return
	}
	if s.numMatches < len(s.inline) {
		s.inline[s.numMatches] = f
	} else {
		s.overflow = append(s.overflow, f)
	}
	s.numMatches++
}

// matchAt returns the source text of match i.
func (s *scanner) matchAt(i int) []byte {
	f := s.inline[min(i, len(s.inline)-1)]
	if i >= len(s.inline) {
		f = s.overflow[i-len(s.inline)]
	}
	return s.src[f.from:f.to]
}

func (s *scanner) skipSpace() {
	for s.pos < len(s.src) {
		switch s.src[s.pos] {
		case ' ', '\t', '\r', '\n':
			s.pos++
		default:
			return
		}
	}
}

// consumeToken skips whitespace, and consumes the next byte if it is c.
func (s *scanner) consumeToken(c byte) bool {
	s.skipSpace()
	if s.pos == len(s.src) || s.src[s.pos] != c {
		return false
	}
	s.pos++
	return true
}

// scanValue scans one value. If onPath is set, rest is the remaining path inside that value.
func (s *scanner) scanValue(rest Path, onPath bool, depth int) (ok bool) {
	if s.pos == len(s.src) || depth > MaxDepth {
		return false
	}
	from := s.pos
	switch s.src[s.pos] {
	case '{':
		return s.scanObject(rest, onPath, depth)
	case '[':
		return s.scanArray(rest, onPath, depth)
	case 'n':
		return s.scanKeyword("null")
	case 't':
		ok = s.scanKeyword("true")
	case 'f':
		ok = s.scanKeyword("false")
	case '"':
		ok = s.scanString()
	default:
		ok = s.scanNumber()
	}
	if ok && onPath && len(rest) == 0 {
		s.addMatch(span{from, s.pos})
	}
	return ok
}

func (s *scanner) scanObject(rest Path, onPath bool, depth int) bool {
	s.pos++
	if s.consumeToken('}') {
		return true
	}
	for {
		s.skipSpace()
		from := s.pos
		if s.pos == len(s.src) || s.src[s.pos] != '"' || !s.scanString() {
			return false
		}
		keyMatches := onPath && len(rest) > 0 && equalsKey(s.src[from:s.pos], rest[0])
		if !s.consumeToken(':') {
			return false
		}
		s.skipSpace()
		inner := rest
		if keyMatches {
			inner = rest[1:]
		}
		if !s.scanValue(inner, keyMatches, depth+1) {
			return false
		}
		if !s.consumeToken(',') {
			return s.consumeToken('}')
		}
	}
}

// scanArray applies the same remaining path to each element, so one path can match several values.
func (s *scanner) scanArray(rest Path, onPath bool, depth int) bool {
	s.pos++
	if s.consumeToken(']') {
		return true
	}
	for {
		s.skipSpace()
		if !s.scanValue(rest, onPath, depth+1) {
			return false
		}
		if !s.consumeToken(',') {
			return s.consumeToken(']')
		}
	}
}

func (s *scanner) scanKeyword(w string) bool {
	if len(s.src)-s.pos < len(w) || string(s.src[s.pos:s.pos+len(w)]) != w {
		return false
	}
	s.pos += len(w)
	return true
}

func (s *scanner) scanDigits() bool {
	from := s.pos
	for s.pos < len(s.src) && s.src[s.pos]-'0' <= 9 {
		s.pos++
	}
	return s.pos > from
}

// consumeEither consumes the next byte if it is a or b.
func (s *scanner) consumeEither(a, b byte) bool {
	if s.pos == len(s.src) || (s.src[s.pos] != a && s.src[s.pos] != b) {
		return false
	}
	s.pos++
	return true
}

func (s *scanner) scanNumber() bool {
	s.consumeEither('-', '-')
	if !s.consumeEither('0', '0') && !s.scanDigits() {
		return false
	}
	if s.consumeEither('.', '.') && !s.scanDigits() {
		return false
	}
	if s.consumeEither('e', 'E') {
		s.consumeEither('+', '-')
		return s.scanDigits()
	}
	return true
}

func (s *scanner) scanString() bool {
	for s.pos++; ; s.pos++ {
		s.skipPlainText()
		if s.pos == len(s.src) || s.src[s.pos] < ' ' {
			return false
		}
		if s.src[s.pos] == '"' {
			s.pos++
			return true
		}
		if s.src[s.pos] != '\\' {
			continue
		}
		s.pos++
		if s.pos == len(s.src) {
			return false
		}
		switch s.src[s.pos] {
		case '"', '\\', '/', 'b', 'f', 'n', 'r', 't':
		case 'u':
			if _, ok := parseHex4(s.src[s.pos+1:]); !ok {
				return false
			}
			s.pos += 4
		default:
			return false
		}
	}
}

// skipPlainText advances eight bytes at a time up to a quote, backslash or control character.
func (s *scanner) skipPlainText() {
	const ones, highs = 0x0101010101010101, 0x8080808080808080
	for ; len(s.src)-s.pos >= 8; s.pos += 8 {
		w := binary.LittleEndian.Uint64(s.src[s.pos:])
		quote, slash := w^(ones*'"'), w^(ones*'\\')
		// A subtraction sets the high bit of a byte that is below ' ', or that the XOR has made 0.
		special := ((w - ones*' ') | (quote - ones) | (slash - ones)) & highs
		special &^= w // bytes above 127 are ordinary text
		if special != 0 {
			s.pos += bits.TrailingZeros64(special) / 8
			return
		}
	}
}

func parseHex4(b []byte) (r rune, ok bool) {
	if len(b) < 4 {
		return 0, false
	}
	var code [2]byte
	if _, err := hex.Decode(code[:], b[:4]); err != nil {
		return 0, false
	}
	return rune(code[0])<<8 | rune(code[1]), true
}

// equalsKey reports whether a valid JSON string, with its quotes, decodes to key.
func equalsKey(quoted []byte, key string) bool {
	inner := quoted[1 : len(quoted)-1]
	if string(inner) == key {
		return bytes.IndexByte(inner, '\\') < 0 // An escape decodes to fewer bytes
	}
	var buf [64]byte
	return len(inner) > len(key) && string(unquote(inner, buf[:0])) == key
}

var escapes = [256]byte{'"': '"', '\\': '\\', '/': '/', 'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t'}

// unquote decodes the escapes in inner into buf. It returns inner itself if there are none. inner
// must be a valid JSON string without its quotes: a truncated escape can cause a panic.
func unquote(inner, buf []byte) []byte {
	if bytes.IndexByte(inner, '\\') < 0 {
		return inner
	}
	for i := 0; i < len(inner); i++ {
		if inner[i] != '\\' {
			buf = append(buf, inner[i])
			continue
		}
		i++
		if inner[i] != 'u' {
			buf = append(buf, escapes[inner[i]])
			continue
		}
		r, _ := parseHex4(inner[i+1:])
		i += 4
		if utf16.IsSurrogate(r) { // the second half of the pair should follow as another \uXXXX
			low := rune(0)
			if len(inner) > i+6 && inner[i+1] == '\\' && inner[i+2] == 'u' {
				low, _ = parseHex4(inner[i+3:])
			}
			r = utf16.DecodeRune(r, low)
			if r != utf8.RuneError {
				i += 6
			}
		}
		buf = utf8.AppendRune(buf, r)
	}
	return buf
}
