package terms

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"unicode/utf16"
	"unicode/utf8"
)

// MaxDepth is how deeply objects and arrays may be nested. An index cannot read a deeper value.
const MaxDepth = 1000

// span is where a scalar stands in a text.
type span struct{ from, to int }

// scanner finds the scalars at the end of a path, up to most of them.
type scanner struct {
	b    []byte
	at   int
	most int
	n    int
	room [8]span // the first ones
	more []span  // the others
}

// ByteOrderMark is what some writers put before JSON.
var ByteOrderMark = []byte("\ufeff")

// scan begins behind that.
func scan(json []byte, most int) scanner {
	return scanner{b: bytes.TrimPrefix(json, ByteOrderMark), most: most}
}

// find is false for what is no JSON, wherever the mistake is: so it reads all of the text. Of what
// it does not look for it keeps nothing.
func (s *scanner) find(p Path) bool {
	s.space()
	if !s.value(p, true, 0) {
		return false
	}
	s.space()
	return s.at == len(s.b)
}

func (s *scanner) take(f span) {
	if s.n == s.most {
		return
	}
	if s.n < len(s.room) {
		s.room[s.n] = f
	} else {
		s.more = append(s.more, f)
	}
	s.n++
}

// found is one of the n scalars, as it stands there.
func (s *scanner) found(i int) []byte {
	f := s.room[min(i, len(s.room)-1)]
	if i >= len(s.room) {
		f = s.more[i-len(s.room)]
	}
	return s.b[f.from:f.to]
}

func (s *scanner) space() {
	for s.at < len(s.b) {
		switch s.b[s.at] {
		case ' ', '\t', '\r', '\n':
			s.at++
		default:
			return
		}
	}
}

// next takes a byte, and the spaces before it, if it is the next one.
func (s *scanner) next(c byte) bool {
	s.space()
	if s.at == len(s.b) || s.b[s.at] != c {
		return false
	}
	s.at++
	return true
}

// value reads one. If it is wanted, the rest of the path begins in it.
func (s *scanner) value(rest Path, wanted bool, depth int) (ok bool) {
	if s.at == len(s.b) || depth > MaxDepth {
		return false
	}
	from := s.at
	switch s.b[s.at] {
	case '{':
		return s.object(rest, wanted, depth)
	case '[':
		return s.list(rest, wanted, depth)
	case 'n':
		return s.word("null")
	case 't':
		ok = s.word("true")
	case 'f':
		ok = s.word("false")
	case '"':
		ok = s.text()
	default:
		ok = s.number()
	}
	if ok && wanted && len(rest) == 0 {
		s.take(span{from, s.at})
	}
	return ok
}

func (s *scanner) object(rest Path, wanted bool, depth int) bool {
	s.at++
	if s.next('}') {
		return true
	}
	for {
		s.space()
		from := s.at
		if s.at == len(s.b) || s.b[s.at] != '"' || !s.text() {
			return false
		}
		here := wanted && len(rest) > 0 && is(s.b[from:s.at], rest[0])
		if !s.next(':') {
			return false
		}
		s.space()
		inner := rest
		if here {
			inner = rest[1:]
		}
		if !s.value(inner, here, depth+1) {
			return false
		}
		if !s.next(',') {
			return s.next('}')
		}
	}
}

func (s *scanner) list(rest Path, wanted bool, depth int) bool {
	s.at++
	if s.next(']') {
		return true
	}
	for {
		s.space()
		if !s.value(rest, wanted, depth+1) {
			return false
		}
		if !s.next(',') {
			return s.next(']')
		}
	}
}

func (s *scanner) word(w string) bool {
	if len(s.b)-s.at < len(w) || string(s.b[s.at:s.at+len(w)]) != w {
		return false
	}
	s.at += len(w)
	return true
}

func (s *scanner) digits() bool {
	from := s.at
	for s.at < len(s.b) && s.b[s.at]-'0' <= 9 {
		s.at++
	}
	return s.at > from
}

// has takes a byte if it is one of these.
func (s *scanner) has(a, b byte) bool {
	if s.at == len(s.b) || s.b[s.at] != a && s.b[s.at] != b {
		return false
	}
	s.at++
	return true
}

func (s *scanner) number() bool {
	s.has('-', '-')
	if !s.has('0', '0') && !s.digits() {
		return false
	}
	if s.has('.', '.') && !s.digits() {
		return false
	}
	if s.has('e', 'E') {
		s.has('+', '-')
		return s.digits()
	}
	return true
}

// text reads one in quotes.
func (s *scanner) text() bool {
	for s.at++; ; s.at++ {
		s.plain()
		if s.at == len(s.b) || s.b[s.at] < ' ' {
			return false
		}
		if s.b[s.at] == '"' {
			s.at++
			return true
		}
		if s.b[s.at] != '\\' {
			continue
		}
		if s.at++; s.at == len(s.b) {
			return false
		}
		switch s.b[s.at] {
		case '"', '\\', '/', 'b', 'f', 'n', 'r', 't':
		case 'u':
			if _, ok := hex(s.b[s.at+1:]); !ok {
				return false
			}
			s.at += 4
		default:
			return false
		}
	}
}

// plain goes on as long as eight bytes together are nothing but text: no quote, no backslash and no
// control character.
func (s *scanner) plain() {
	const ones, highs = 0x0101010101010101, 0x8080808080808080
	for ; len(s.b)-s.at >= 8; s.at += 8 {
		w := binary.LittleEndian.Uint64(s.b[s.at:])
		quote, slash := w^(ones*'"'), w^(ones*'\\')
		special := ((w - ones*' ') | (quote - ones) | (slash - ones)) & highs
		if special &^= w; special != 0 { // bytes above 127 are text
			s.at += bits.TrailingZeros64(special) / 8
			return
		}
	}
}

// hex reads four digits.
func hex(b []byte) (r rune, ok bool) {
	if len(b) < 4 {
		return 0, false
	}
	for _, c := range b[:4] {
		switch {
		case c-'0' <= 9:
			c -= '0'
		case c|0x20 >= 'a' && c|0x20 <= 'f':
			c = c | 0x20 - 'a' + 10
		default:
			return 0, false
		}
		r = r<<4 | rune(c)
	}
	return r, true
}

// is reports whether a text in quotes, which was read before, is that key.
func is(quoted []byte, key string) bool {
	inner := quoted[1 : len(quoted)-1]
	if string(inner) == key {
		return true
	}
	var buf [64]byte
	return len(inner) > len(key) && string(unquote(inner, buf[:0])) == key
}

var escapes = [256]byte{'"': '"', '\\': '\\', '/': '/', 'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t'}

// unquote is a text without its escapes; it is the text itself if there are none, or else in buf.
func unquote(inner, buf []byte) []byte {
	plain := true
	for i := 0; i < len(inner); i++ {
		c := inner[i]
		if c != '\\' {
			if !plain {
				buf = append(buf, c)
			}
			continue
		}
		if plain {
			plain, buf = false, append(buf, inner[:i]...)
		}
		if i++; inner[i] != 'u' {
			buf = append(buf, escapes[inner[i]])
			continue
		}
		r, _ := hex(inner[i+1:])
		if i += 4; utf16.IsSurrogate(r) {
			low := rune(0)
			if len(inner) > i+6 && inner[i+1] == '\\' && inner[i+2] == 'u' {
				low, _ = hex(inner[i+3:])
			}
			if r = utf16.DecodeRune(r, low); r != utf8.RuneError {
				i += 6
			}
		}
		buf = utf8.AppendRune(buf, r)
	}
	if plain {
		return inner
	}
	return buf
}
