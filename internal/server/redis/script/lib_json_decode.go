package script

import (
	"encoding/json"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// This file implements cjson.decode. It accepts the same texts as encoding/json, except for invalid UTF-8 and
// unpaired surrogates, which that package would replace. FuzzJSON compares the two.

// jsonValueInstructions is the cost of decoding one value or field name.
const jsonValueInstructions = 4

// jsonDecoder builds Lua values directly from the source. A string without escapes shares the source's memory.
type jsonDecoder struct {
	m                *machine
	source           string
	position         int
	hasLoneSurrogate bool
}

func jsonDecode(m *machine, args arguments) {
	source := string(args.text(0))
	m.chargeMemory(len(source)) // Covers the strings with escapes, and bounds the bytes that an execution decodes
	if !utf8.ValidString(source) {
		// Such JSON is well formed but unsupported. Unlike fail, refuse ends the script even within pcall.
		if json.Valid(m.copyToBytes(text(source))) {
			refuse("JSON that is not UTF-8")
		}
		m.fail("invalid JSON: the text is not UTF-8")
	}
	d := jsonDecoder{m: m, source: source}
	m.push(d.decode(0))
	d.skipSpace()
	if d.position < len(source) {
		m.fail("invalid JSON: text follows the value")
	}
	if d.hasLoneSurrogate {
		m.fail("invalid JSON: an escape is half of a UTF-16 surrogate pair")
	}
}

// fail throws a syntax error. It reads the source again with encoding/json, which supplies the description.
func (d *jsonDecoder) fail() {
	const decoderBytes = 1024
	d.m.chargeMemory(decoderBytes + 5*len(d.source)) // The decoder's growing buffer and its tokens
	decoder := json.NewDecoder(strings.NewReader(d.source))
	decoder.UseNumber()
	var err error
	for err == nil {
		d.m.chargeInstructions(slowInstructions)
		_, err = decoder.Token()
	}
	d.m.fail("invalid JSON: " + err.Error())
}

// peek returns the next byte. At the end it returns 0, which is invalid everywhere in JSON.
func (d *jsonDecoder) peek() byte {
	if d.position < len(d.source) {
		return d.source[d.position]
	}
	return 0
}

// accept consumes the next byte if it is c.
func (d *jsonDecoder) accept(c byte) bool {
	if d.peek() != c {
		return false
	}
	d.position++
	return true
}

func (d *jsonDecoder) expect(literal string) {
	if !strings.HasPrefix(d.source[d.position:], literal) {
		d.fail()
	}
	d.position += len(literal)
}

func (d *jsonDecoder) skipSpace() {
	for c := d.peek(); c <= ' ' && isJSONSpace(c); c = d.peek() {
		d.position++
	}
}

func isJSONSpace(c byte) bool { return c == ' ' || c == '\n' || c == '\r' || c == '\t' }

func (d *jsonDecoder) decode(depth int) value {
	checkNesting(depth)
	d.m.chargeInstructions(jsonValueInstructions)
	d.skipSpace()
	switch d.peek() {
	case '"':
		return d.decodeString().toValue()
	case '{':
		return d.decodeObject(depth + 1).toValue()
	case '[':
		return d.decodeArray(depth + 1).toValue()
	case 't':
		d.expect("true")
		return boolean(true).toValue()
	case 'f':
		d.expect("false")
		return boolean(false).toValue()
	case 'n':
		d.expect("null")
		return jsonNull
	}
	return d.decodeNumber().toValue()
}

// hasMore consumes what precedes a member of an array or object, or else the closing bracket.
func (d *jsonDecoder) hasMore(isFirst bool, closing byte) bool {
	d.skipSpace()
	if d.accept(closing) {
		return false
	}
	if !isFirst && !d.accept(',') {
		d.fail()
	}
	return true
}

// decodeArray collects the elements on the stack, so that the table is allocated at its final size.
func (d *jsonDecoder) decodeArray(depth int) *table {
	m := d.m
	base := len(m.stack)
	d.position++
	for d.hasMore(len(m.stack) == base, ']') {
		m.push(d.decode(depth))
	}
	t := m.newTable()
	t.setElements(m, m.stack[base:])
	m.resize(base)
	return t
}

func (d *jsonDecoder) decodeObject(depth int) *table {
	m := d.m
	base := len(m.stack)
	d.position++
	for d.hasMore(len(m.stack) == base, '}') {
		d.skipSpace()
		if d.peek() != '"' {
			d.fail()
		}
		m.chargeInstructions(jsonValueInstructions)
		m.push(d.decodeString().toValue())
		d.skipSpace()
		if !d.accept(':') {
			d.fail()
		}
		m.push(d.decode(depth))
	}
	t := m.newTableWithFields(m.stack[base:])
	m.resize(base)
	return t
}

func (d *jsonDecoder) decodeNumber() number {
	start := d.position
	d.accept('-')
	if !d.accept('0') {
		d.expectDigits()
	}
	if d.accept('.') {
		d.expectDigits()
	}
	if d.accept('e') || d.accept('E') {
		if !d.accept('+') {
			d.accept('-')
		}
		d.expectDigits()
	}
	n, _ := d.m.parseNumber(text(d.source[start:d.position])) // Every JSON number is a Lua number.
	return n
}

func (d *jsonDecoder) expectDigits() {
	count := countDigits(d.source[d.position:])
	if count == 0 {
		d.fail()
	}
	d.position += count
}

// readPlain consumes the bytes of a string up to its end or its next escape.
func (d *jsonDecoder) readPlain() string {
	rest := d.source[d.position:]
	length := 0
	for length < len(rest) && isPlainInJSON(rest[length]) {
		length++
	}
	d.position += length
	return rest[:length]
}

func isPlainInJSON(c byte) bool { return c >= ' ' && c != '"' && c != '\\' }

func (d *jsonDecoder) decodeString() text {
	d.position++
	plain := d.readPlain()
	if d.accept('"') {
		return text(plain)
	}
	var scratch [128]byte // Most strings fit, and then need only their final allocation
	decoded := append(scratch[:0], plain...)
	for !d.accept('"') {
		decoded = utf8.AppendRune(decoded, d.decodeEscape())
		decoded = append(decoded, d.readPlain()...)
	}
	return text(decoded)
}

// The characters that JSON escapes with a letter or with themselves, and the byte after the backslash for each.
const (
	jsonEscaped       = "\"\\/\b\f\n\r\t"
	jsonEscapeLetters = `"\/bfnrt`
)

func (d *jsonDecoder) decodeEscape() rune {
	if !d.accept('\\') {
		d.fail()
	}
	if i := strings.IndexByte(jsonEscapeLetters, d.peek()); i >= 0 {
		d.position++
		return rune(jsonEscaped[i])
	}
	d.expect("u")
	first := d.decodeCodeUnit()
	if !utf16.IsSurrogate(first) {
		return first
	}
	decoded := utf8.RuneError
	if strings.HasPrefix(d.source[d.position:], `\u`) {
		d.position += len(`\u`)
		decoded = utf16.DecodeRune(first, d.decodeCodeUnit())
	}
	d.hasLoneSurrogate = d.hasLoneSurrogate || decoded == utf8.RuneError
	return decoded
}

func (d *jsonDecoder) decodeCodeUnit() rune {
	const digits = 4
	end := d.position + digits
	if end > len(d.source) {
		d.fail()
	}
	unit, err := strconv.ParseUint(d.source[d.position:end], 16, 16)
	if err != nil {
		d.fail()
	}
	d.position = end
	return rune(unit)
}
