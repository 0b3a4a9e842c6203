package script

import (
	"math"
	"slices"
	"strings"
)

// stringLibrary is Lua 5.1's "string" table. The init function in lib_base.go fills it with
// stringFunctions. pattern.go matches patterns, and lib_format.go implements string.format.
var stringLibrary = new(table)

var stringFunctions = map[string]functionBody{
	"byte":    stringByte,
	"char":    stringChar,
	"dump":    refuseCall("string.dump"),
	"find":    stringFind,
	"format":  stringFormat,
	"gfind":   stringGmatch,
	"gmatch":  stringGmatch,
	"gsub":    stringGsub,
	"len":     func(m *machine, args arguments) { m.push(number(len(args.text(0))).toValue()) },
	"lower":   transformBytes(func(b []byte) { flipCase(b, 'A', 'Z') }),
	"match":   stringMatch,
	"rep":     stringRep,
	"reverse": transformBytes(slices.Reverse[[]byte]),
	"sub": func(m *machine, args arguments) {
		m.push(args.text(0).slice(args.integer(1), args.integerOr(2, -1)).toValue())
	},
	"upper": transformBytes(func(b []byte) { flipCase(b, 'a', 'z') }),
}

// resolve converts a position that may count from the end to one that counts from 1.
func (s text) resolve(position int) int {
	if position < 0 {
		return position + len(s) + 1
	}
	return position
}

// beforeNUL returns the part that a function of the C library sees.
func (s text) beforeNUL() text {
	before, _, _ := strings.Cut(string(s), "\x00")
	return text(before)
}

// slice implements string.sub. The result shares the memory of s.
func (s text) slice(first, last int) text {
	first = max(s.resolve(first), 1)
	last = min(s.resolve(last), len(s))
	if first > last {
		return ""
	}
	return s[first-1 : last]
}

func transformBytes(transform func([]byte)) functionBody {
	return func(m *machine, args arguments) {
		b := m.copyToBytes(args.text(0))
		transform(b)
		m.push(m.copyToText(b).toValue())
	}
}

const caseBit = 'a' - 'A'

func flipCase(b []byte, first, last byte) {
	for i, c := range b {
		if first <= c && c <= last {
			b[i] ^= caseBit
		}
	}
}

func stringByte(m *machine, args arguments) {
	first := args.integerOr(1, 1)
	s := args.text(0).slice(first, args.integerOr(2, first))
	for i := range len(s) {
		m.push(number(s[i]).toValue())
	}
}

func stringChar(m *machine, args arguments) {
	b := make([]byte, len(args.values))
	for i := range b {
		code := args.integer(i)
		if code < 0 || code > math.MaxUint8 {
			args.fail(i, "invalid value")
		}
		b[i] = byte(code)
	}
	m.push(m.copyToText(b).toValue())
}

func stringRep(m *machine, args arguments) {
	s := args.text(0)
	count := max(args.integer(1), 0)
	// chargeMemory aborts the script with a panic if its allocations would exceed maxMemory.
	m.chargeMemory(int(min(int64(len(s))*int64(count), maxMemory+1)))
	m.push(text(strings.Repeat(string(s), count)).toValue())
}

// startOffset returns the offset at which string.find or string.match starts.
func startOffset(s text, args arguments) int {
	return min(max(s.resolve(args.integerOr(2, 1))-1, 0), len(s))
}

func stringFind(m *machine, args arguments) {
	p := newMatcher(args)
	if isTrue(args.at(3)) || !strings.ContainsAny(string(p.pattern), "^$*+?.([%-") {
		// newMatcher cuts the pattern at a NUL byte, but a plain search uses all of it.
		p.pattern = args.text(1)
		p.plain = true
	}
	if !p.search(startOffset(p.subject, args)) {
		m.push(nilValue)
		return
	}
	m.pushAll(number(p.start+1).toValue(), number(p.end).toValue())
	if len(p.captures) > 0 {
		p.pushCaptures()
	}
}

func stringMatch(m *machine, args arguments) {
	if p := newMatcher(args); p.search(startOffset(p.subject, args)) {
		p.pushCaptures()
	} else {
		m.push(nilValue)
	}
}

func stringGmatch(m *machine, args arguments) {
	p := newMatcher(args)
	p.anchored = false // In Lua 5.1, a ^ at the start of gmatch's pattern is an ordinary character
	offset := 0
	m.chargeMemory(objectBytes)
	m.push((&function{body: func(*machine, arguments) {
		if p.search(offset) {
			offset = p.nextOffset()
			p.pushCaptures()
		}
	}}).toValue())
}

func stringGsub(m *machine, args arguments) {
	p := newMatcher(args)
	switch args.at(2).kind() {
	case kindText, kindNumber, kindTable, kindFunction:
	default:
		args.fail(2, "string/function/table expected")
	}
	p.simplifyLiteral()
	limit := args.integerOr(3, math.MaxInt)
	if p.anchored {
		limit = min(limit, 1)
	}
	out := textBuilder{m: m}
	copied := 0
	count := 0
	for offset := 0; count < limit && p.search(offset); offset = p.nextOffset() {
		out.write(p.subject[copied:p.start])
		p.writeReplacement(&out, args)
		copied = p.end
		count++
	}
	out.write(p.subject[copied:])
	m.pushAll(out.text().toValue(), number(count).toValue())
}

func (p *matcher) writeReplacement(out *textBuilder, args arguments) {
	m := p.m
	var replacement value
	switch source := args.at(2); source.kind() {
	case kindTable:
		replacement = m.index(source, "" /* origin */, p.capture(0))
	case kindFunction:
		base := len(m.stack)
		p.pushCaptures()
		m.call(source, "" /* origin */, base)
		replacement = m.popFirst(base)
	default:
		p.expandTemplate(out, args.text(2))
		return
	}
	if !isTrue(replacement) {
		replacement = p.subject[p.start:p.end].toValue()
	}
	s, ok := m.toText(replacement)
	if !ok {
		m.fail("invalid replacement value (a " + typeOf(replacement) + ")")
	}
	out.write(s)
}

func (p *matcher) expandTemplate(out *textBuilder, template text) {
	for {
		literal, rest, found := strings.Cut(string(template), "%")
		out.write(text(literal))
		switch {
		case !found:
			return
		case rest == "": // Lua copies the terminator of its string
			out.write("\x00")
			return
		case rest[0] == '0':
			out.write(p.subject[p.start:p.end])
		case isDigit(rest[0]):
			s, _ := p.m.toText(p.capture(int(rest[0] - '1'))) // A capture is a string or a number.
			out.write(s)
		default:
			out.write(text(rest[:1]))
		}
		template = text(rest[1:])
	}
}
